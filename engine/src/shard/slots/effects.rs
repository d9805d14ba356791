//! What replicas ask for, carried out: messages, entries, replies that waited.

use piccolo_ring::group::{Effect, Group, Support};
use piccolo_schema::ids::Version;
use piccolo_schema::link::Outcome;
use piccolo_schema::slot_message::Body;

use crate::shard::Shard;
use crate::store::SlotTable;
use crate::store::apply::apply;
use crate::store::record::{self};

impl Shard {
    /// Lets the replica at `place` do something, then runs the effects that it asks for, in order.
    pub(crate) fn with_group(
        &mut self,
        place: usize,
        act: impl FnOnce(&mut Group, &dyn Support, &mut Vec<Effect>),
    ) {
        // Kept for its memory; whoever comes here from an effect has one of its own.
        let mut effects = std::mem::take(&mut self.kept.effects);
        let mut held = Version::ZERO;
        if let Some(group) = &mut self.seats[place].group {
            let before = standing(group);
            held = group.last();
            act(group, &self.members.bonds.at(self.now.moment), &mut effects);
            if before != standing(group) {
                self.slot_count.note(self.share.slot_at(place));
            }
        }
        let mut unreadable = None;
        for effect in effects.drain(..) {
            let piece = matches!(effect, Effect::AddAside(_));
            if self.carry_out(place, effect).is_err() {
                // What comes behind would acknowledge it.
                unreadable = Some(piece);
                break;
            }
        }
        self.kept.effects = effects;
        self.look_at(place);
        if let Some(piece) = unreadable {
            self.get_again(place, piece, held);
        }
    }

    /// Does what a replica asks for by itself: none of it is to be read.
    pub(crate) fn run_effect(&mut self, place: usize, effect: Effect) {
        if self.carry_out(place, effect).is_err() {
            debug_assert!(false, "records that no replica was sent");
        }
    }

    /// Has the slot at `place` sent again, since a change to it, or a `piece` of it, cannot be
    /// read. It `held` everything up to that version.
    fn get_again(&mut self, place: usize, piece: bool, held: Version) {
        self.counters.link_faults += 1;
        self.losses.unreadable(self.slot_at(place), piece, self.now.moment);
        self.with_group(place, |group, _, out| {
            if piece { group.refuse_snapshot(out) } else { group.give_up(held, out) }
        });
    }

    fn carry_out(&mut self, place: usize, effect: Effect) -> Result<(), record::NotARecord> {
        let slot = self.slot_at(place);
        match effect {
            Effect::Send { to, lane, message } => {
                // Without an open link the message is lost: a new link asks anew. Who is silent is
                // asked again and again: nothing may pile up on the way to it.
                if matches!(message.body, Body::Vote { .. }) {
                    self.give_way(place);
                }
                let spared = self.elections.spares(to);
                if let Some(end) = self.open_link(to, lane).filter(|_| !spared) {
                    end.batch.push_slot(message);
                }
            }
            Effect::Apply(_, records) => {
                let table = &mut self.seats[place].table;
                table.change(&mut self.counters.tally, slot, |table| {
                    apply(table, self.hasher, &records, &mut self.reclaim.graves)
                })?;
            }
            Effect::BeginAside => {
                let aside = std::mem::take(&mut self.seats[place].moving().aside);
                self.reclaim.graves.push(aside);
            }
            Effect::AddAside(records) => {
                let aside = &mut self.seats[place].moving().aside;
                apply(aside, self.hasher, &records, &mut self.reclaim.graves)?;
            }
            Effect::DropAside => self.bury_aside(place),
            Effect::InstallAside => {
                let aside = std::mem::take(&mut self.seats[place].moving().aside);
                self.replace_table(place, aside);
                self.seats[place].calm();
            }
            Effect::Leads => {
                self.unsettled.insert(slot);
                if let Some(route) = self.learn_own_route(place) {
                    self.tell_route(route);
                }
            }
            Effect::Serves => {
                self.busy.insert(slot);
                self.queue.wishes.insert(slot);
            }
            Effect::Follows => {
                self.learn_own_route(place);
                self.busy.insert(slot);
            }
            Effect::Committed => self.let_go(place),
            Effect::Deposed => {
                while let Some(reply_to) = self.gates.give_up(&mut self.seats[place].gated) {
                    self.settle_outcome(reply_to, &Outcome::Unknown);
                }
                self.busy.insert(slot);
            }
            Effect::Void => {
                self.replace_table(place, SlotTable::new());
                self.bury_aside(place);
            }
            Effect::Drop => self.drop_replica(place),
        }
        Ok(())
    }

    fn drop_replica(&mut self, place: usize) {
        let slot = self.slot_at(place);
        self.bury_aside(place);
        self.replace_table(place, SlotTable::new());
        if let Some(group) = self.seats[place].group.take() {
            self.dropped.insert(slot, (group.era(), group.term()));
        }
        self.busy.insert(slot);
        self.slot_count.note(slot);
    }

    fn let_go(&mut self, place: usize) {
        let group = self.seats[place].group.as_ref();
        let Some(committed) = group.map(|group| group.committed()) else { return };
        while let Some((reply_to, reply)) = self.gates.open(&mut self.seats[place].gated, committed)
        {
            self.settle_reply(reply_to, &reply);
        }
    }

    fn replace_table(&mut self, place: usize, with: SlotTable) {
        let slot = self.slot_at(place);
        let old = self.seats[place].table.replace(&mut self.counters.tally, slot, with);
        self.reclaim.graves.push(old);
    }

    /// A snapshot that will never be whole is given back.
    fn bury_aside(&mut self, place: usize) {
        self.busy.insert(self.slot_at(place));
        if let Some(moving) = &mut self.seats[place].moving {
            let aside = std::mem::take(&mut moving.aside);
            self.reclaim.graves.push(aside);
        }
    }
}

/// What decides how a slot is counted, here and in the census: each change has it counted anew.
#[inline]
fn standing(group: &Group) -> (bool, bool, bool, bool, Version) {
    let holds = group.last() > Version::ZERO;
    (group.is_leader(), group.serves(), group.is_alone(), holds, group.config_at())
}

#[cfg(test)]
mod tests {
    use piccolo_ring::group::ANY_RING;
    use piccolo_schema::ids::{Era, NodeId, Slot, Term, Version};
    use piccolo_schema::slot_message::{Change, ChangeKind, Changes as Sent, Config, SlotMessage};
    use piccolo_schema::time::Now;

    use super::*;
    use crate::shard::maintenance::losses::UNREADABLE_REST;
    use crate::shard::testing::alone;
    use crate::store::Entry;
    use crate::store::record::Record;

    const LEADER: NodeId = NodeId(2);
    const HELD: Version = Version { term: Term(1), seq: 5 };

    fn say(shard: &mut Shard, body: Body) -> (Version, u64) {
        let (slot, era, term) = (Slot::default(), Era::FIRST, HELD.term);
        shard.receive_slot(LEADER, SlotMessage { slot, era, term, body });
        let place = shard.place(slot);
        let seat = &shard.seats[place];
        (seat.group.as_ref().unwrap().last(), seat.table.len() as u64)
    }

    /// What the follower holds once a snapshot with these records has ended.
    fn send(shard: &mut Shard, snapshot: u64, records: Vec<u8>) -> (Version, u64) {
        let config = Config { version: 1, voters: vec![LEADER, NodeId(1)], learners: Vec::new() };
        say(shard, Body::Open { snapshot, ring: ANY_RING });
        say(shard, Body::Piece { snapshot, records: records.into() });
        say(shard, Body::Close { snapshot, last: HELD, committed: HELD, config })
    }

    /// It would go on with a hole, and lead with it one day.
    #[test]
    fn what_cannot_be_read_is_neither_installed_nor_acknowledged_and_comes_again() {
        let mut now = Now::default();
        let mut shard = alone(NodeId(1), now);
        let mut whole = Vec::new();
        let entry = Entry { key: b"k", value: b"v", meta: b"", expires: None, version: HELD };
        Record::Put(entry).write(&mut whole);
        let nothing = (Version::ZERO, 0);
        assert_eq!(send(&mut shard, 1, [&whole[..], b"?"].concat()), nothing);
        assert_eq!(send(&mut shard, 2, whole.clone()), nothing, "not again and again");
        now.moment = now.moment + UNREADABLE_REST;
        shard.set_now(now);
        assert_eq!(send(&mut shard, 3, whole.clone()), (HELD, 1));
        let kind = ChangeKind::Data(b"?".as_slice().into());
        let changes = Sent::from_iter([Change { version: HELD.next(), kind }]);
        let append = Body::Append { prev: HELD, committed: HELD, changes };
        assert_eq!(say(&mut shard, append), nothing);
        assert_eq!(send(&mut shard, 4, whole), (HELD, 1), "at once after a change");
        assert_eq!(shard.counters.link_faults, 2);
    }

    /// Whoever asks here would be sent on to the old one.
    #[test]
    fn a_new_leader_is_known_though_its_snapshot_has_to_wait() {
        let mut shard = alone(NodeId(1), Now::default());
        assert_eq!(send(&mut shard, 1, b"?".to_vec()), (Version::ZERO, 0));
        let (slot, next) = (Slot::default(), Term(HELD.term.0 + 1));
        let body = Body::Open { snapshot: 2, ring: ANY_RING };
        shard.receive_slot(NodeId(3), SlotMessage { slot, era: Era::FIRST, term: next, body });
        let group = shard.seats[shard.place(slot)].group.as_ref().unwrap();
        assert_eq!((group.leader(), group.term()), (NodeId(3), next));
    }
}
