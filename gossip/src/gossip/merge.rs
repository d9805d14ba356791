//! Merging of membership updates, and refutation of updates about this node. Every change of a
//! member's state goes through [`Gossip::apply_update`].

use std::cmp::Ordering;

use piccolo_schema::features::STORES_VOTES;
use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;

use super::Gossip;
use crate::action::{Event, Fatal};
use crate::member::{Member, State};
use crate::protocol::message::Body;
use crate::succession::{StartOrder, Succession};

/// How an update arrived.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum UpdateSource {
    /// By gossip: piggybacked, or in a gossip round.
    Gossip,
    /// As part of another member's table, in anti-entropy or a welcome. It may be stale: after a
    /// partition each side lists the other as dead, and that must not kill members that the
    /// receiver knows to be alive.
    Table,
}

impl Gossip {
    /// Applies the updates that override the table's entries. An update about this node is refuted
    /// if it is wrong, or stops this node if it was removed or superseded.
    pub(super) fn merge(
        &mut self,
        now: Moment,
        sender: NodeId,
        updates: Vec<Member>,
        source: UpdateSource,
    ) {
        for update in updates {
            if self.is_leave_of_non_member(sender, &update) {
                self.name_checks.end(update.id);
                self.stats.claims_ignored += 1;
            } else if self.is_own_name(&update.name) {
                self.merge_update_about_us(now, &update);
            } else {
                self.merge_update(now, sender, update, source);
            }
        }
    }

    /// Whether this is the leave message of a non-member whose name belongs to a live member at
    /// another address. Another member may have admitted the sender, or none did. Either way the
    /// name's holder is unaffected.
    fn is_leave_of_non_member(&self, sender: NodeId, update: &Member) -> bool {
        update.state == State::Left
            && update.id == sender
            && self.table.get(&update.name).is_some_and(|known| {
                known.id != update.id && known.state.is_live() && known.peer != update.peer
            })
    }

    /// Applies an update about another member if it is new or takes precedence; an equal one only
    /// adds its accusers. A table's report of a live member's death is verified instead of applied.
    fn merge_update(
        &mut self,
        now: Moment,
        sender: NodeId,
        mut update: Member,
        source: UpdateSource,
    ) {
        self.share_stores_votes(&mut update);
        let Some(known) = self.table.get(&update.name) else {
            return self.add_member(now, sender, update);
        };
        match Succession::of(&update, known) {
            Succession::ByPrecedence => {}
            Succession::Replaces { generation } => return self.replace(now, update, generation),
            Succession::Reserved if self.is_reservation_outdated(now, known, &update) => {
                return self.apply_update(now, update);
            }
            Succession::Reserved | Succession::Conflicting => return,
        }
        match update.cmp_precedence(known) {
            Ordering::Less => return,
            Ordering::Equal => {
                return self.confirm_suspicion(now, &update.name, &update.accusers, sender);
            }
            Ordering::Greater => {}
        }
        let is_live = known.id == update.id && known.state.is_live();
        if source == UpdateSource::Table && update.state == State::Dead && is_live {
            // The others no longer probe that member, so nothing else would confirm a suspicion.
            if known.state == State::Suspect && known.incarnation == update.incarnation {
                self.confirm_suspicion(now, &update.name, &[sender], sender);
            }
            return self.verify_reported_death(update);
        }
        let accusers = std::mem::take(&mut update.accusers);
        self.add_accusers(&mut update, &accusers);
        let name = update.name.clone();
        self.apply_update(now, update);
        self.retransmits.mark_known_to(&name, sender);
    }

    /// Gives both an update and the entry of the same instance the bit `STORES_VOTES` if either has
    /// it. An instance never loses it, but a removal or a roster may be based on an earlier update.
    fn share_stores_votes(&mut self, update: &mut Member) {
        if let Some(known) = self.table.with_id(update.id)
            && known.stores_votes() != update.stores_votes()
        {
            update.features |= STORES_VOTES;
            self.table.put(Member { features: known.features | STORES_VOTES, ..known.clone() });
        }
    }

    /// Applies an update about a name's next instance, and tells it if its generation was raised.
    fn replace(&mut self, now: Moment, update: Member, generation: u64) {
        let is_raised = generation != update.generation;
        let update = Member { generation, ..update };
        self.apply_update(now, update.clone());
        if is_raised {
            self.send(update.peer, update.id, Body::Gossip, vec![update]);
        }
    }

    /// Handles another member's table that lists a live member as dead. Such an entry often dates
    /// from a partition, in which each side declared the whole other side dead. So the update is
    /// not disseminated: the member is probed next, and is sent the update so that it can refute.
    fn verify_reported_death(&mut self, update: Member) {
        self.detector.probes.prioritize_target(&update.name);
        self.send(update.peer, update.id, Body::Gossip, vec![update]);
    }

    /// Adds a member with an unknown name, unless it has left: nodes forget such a member at
    /// different times, and would otherwise teach it to each other forever. Also ignores the member
    /// if the table is full.
    fn add_member(&mut self, now: Moment, sender: NodeId, update: Member) {
        if update.may_be_forgotten() {
            return;
        }
        if !self.table.has_room_for_member(self.config.members_max) {
            self.stats.claims_ignored += 1;
            return;
        }
        let name = update.name.clone();
        self.apply_update(now, update);
        self.retransmits.mark_known_to(&name, sender);
    }

    /// Handles an update about this node's name, and refutes it if it is wrong. Stops this node if
    /// it was removed, or if a newer instance elsewhere has taken its name.
    fn merge_update_about_us(&mut self, now: Moment, update: &Member) {
        let me = self.me();
        if me.said == State::Left {
            return;
        }
        if update.id == me.id {
            match update.cmp_precedence(me) {
                Ordering::Greater if update.state == State::Left => {
                    self.stop_with_fatal(Fatal::Removed);
                }
                // The member that admitted this node has raised its generation.
                Ordering::Greater if update.generation > me.generation => {
                    self.refute(now, update.generation, update.incarnation);
                }
                Ordering::Greater => {
                    self.stats.refutations += 1;
                    self.detector.health.degrade(1);
                    self.refute(now, update.generation, update.incarnation);
                }
                // Already refuted, but the sender has missed the refutation.
                Ordering::Less => self.requeue_own_update(now),
                Ordering::Equal => {}
            }
        } else if update.cmp_instance(me) == Ordering::Greater {
            self.handle_outranking_instance(now, update);
        } else {
            self.requeue_own_update(now);
        }
    }

    /// Handles another instance of this node's name that has a higher generation: raises ours above
    /// it, stops this node, or leaves the decision to the members.
    fn handle_outranking_instance(&mut self, now: Moment, other: &Member) {
        let me = self.me();
        let (is_joining, is_live) = (me.said == State::Joining, other.state.is_live());
        let has_taken_over = other.takeovers() > me.takeovers();
        let keeps_name = match StartOrder::of(me.id, other.id).filter(|_| me.stores_votes()) {
            Some(StartOrder::Conflicting) => return,
            Some(StartOrder::Later | StartOrder::Unknown) => true,
            None if other.is_durable_voter() => {
                if !has_taken_over || is_joining && (!is_live || other.peer == me.peer) {
                    return;
                }
                false
            }
            None if me.stores_votes() && !has_taken_over => true,
            // No other node can have our address, and none can have joined and died since we
            // joined. So this is an earlier instance with a faster clock or with takeovers, unknown
            // to the member that admitted us.
            None => {
                let is_new = self.last_round_table_digest.is_some()
                    || is_joining && me.start_time() > other.start_time();
                other.peer == me.peer || is_new && !is_live
            }
        };
        if keeps_name {
            self.refute(now, other.generation.saturating_add(1), 0);
        } else {
            self.stop_with_fatal(Fatal::Superseded { by: other.peer });
        }
    }

    /// Reissues our own entry with a generation and incarnation that override the given ones.
    fn refute(&mut self, now: Moment, generation: u64, incarnation: u32) {
        let mut update = self.me().clone();
        update.generation = update.generation.max(generation);
        update.incarnation = update.incarnation.max(incarnation).saturating_add(1);
        self.apply_update(now, update);
    }

    /// Announces `update` as our own entry, in the given state and with the next incarnation.
    pub(super) fn announce_update(&mut self, now: Moment, mut update: Member, said: State) {
        update.incarnation = update.incarnation.saturating_add(1);
        (update.said, update.state) = (said, said);
        self.apply_update(now, update);
    }

    /// Stores an update in the table, notifies the caller of the change, and queues the update for
    /// dissemination. The only place where a member's state changes. Also updates the probe round
    /// and the suspicion timeout, and reports a superseded instance dead.
    pub(super) fn apply_update(&mut self, now: Moment, mut update: Member) {
        if update.state != State::Suspect {
            update.accusers.clear();
        }
        let known = self.table.get(&update.name).cloned();
        let was_live = known.as_ref().is_some_and(|known| known.state.is_live());
        match (was_live, update.state.is_live()) {
            (false, true) => self.detector.probes.add_to_round(&update.name, &mut self.rng),
            (true, false) => self.detector.probes.remove_from_round(&update.name),
            _ => {}
        }
        let same = known.as_ref().filter(|known| known.id == update.id);
        update.since = same.filter(|k| k.state == update.state).map_or(now, |known| known.since);
        let was = same.map(|known| known.state);
        let event_fields = |member: &Member| (member.state, member.said, member.returns);
        let changed = same.is_none_or(|known| event_fields(known) != event_fields(&update));
        if let Some(State::Suspect | State::Dead) = was
            && update.state < State::Suspect
        {
            self.stats.suspicions_refuted += 1;
        }
        let superseded = known.filter(|known| known.id != update.id && known.state.is_live());
        if let Some(old) = superseded {
            let was = Some(old.state);
            let member = Box::new(Member { state: State::Dead, since: now, ..old });
            self.emit(Event::Changed { member, was });
        }
        self.store_and_gossip(now, &update, update.id);
        if changed {
            self.emit(Event::Changed { member: Box::new(update), was });
        }
    }

    /// Stores an update, adjusts its suspicion, and queues it for all members but `known_to`.
    pub(super) fn store_and_gossip(&mut self, now: Moment, update: &Member, known_to: NodeId) {
        self.table.put(update.clone());
        let live_count = self.table.live_count();
        self.detector.suspicions.apply_member_update(now, update, live_count, &self.config);
        self.retransmits.add(&update.name, known_to);
        self.schedule_gossip(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::action::Action;
    use crate::gossip::leave::RemoveError;
    use crate::gossip::tests::single_node_cluster;
    use crate::member::tests::member;
    use proptest::prelude::*;

    /// Updates that correct nodes could issue about two instances of one name.
    fn updates() -> impl Strategy<Value = Vec<Member>> {
        let states = [State::Alive, State::Leaving, State::Suspect, State::Dead];
        let update = (1..3_u128, 0..4_u32, prop::sample::select(states.to_vec()));
        let update = update.prop_map(|(id, incarnation, state)| Member {
            generation: id as u64,
            incarnation,
            state,
            ..member("x", id)
        });
        prop::collection::vec(update, 1..12)
    }

    fn final_entry(updates: Vec<Member>) -> Option<Member> {
        let mut gossip = single_node_cluster("me");
        for (time, update) in updates.into_iter().enumerate() {
            gossip.merge(Moment(time as u64), NodeId(9), vec![update], UpdateSource::Gossip);
        }
        gossip.table.get("x").map(|x| Member { since: Moment(0), ..x.clone() })
    }

    proptest! {
        #[test]
        fn updates_converge_in_any_order_and_with_duplicates(
            (updates, shuffled) in updates().prop_flat_map(|updates| {
                let twice = [updates.clone(), updates.clone()].concat();
                (Just(updates), Just(twice).prop_shuffle())
            }),
        ) {
            prop_assert_eq!(final_entry(updates), final_entry(shuffled));
        }
    }

    #[test]
    fn a_gossiped_death_applies_but_one_from_a_table_does_not() {
        let dead = Member { state: State::Dead, ..member("x", 1) };
        for (source, state) in
            [(UpdateSource::Table, State::Alive), (UpdateSource::Gossip, State::Dead)]
        {
            let mut gossip = single_node_cluster("me");
            gossip.merge(Moment(1), NodeId(9), vec![member("x", 1)], UpdateSource::Gossip);
            while gossip.next_action().is_some() {}
            gossip.merge(Moment(2), NodeId(9), vec![dead.clone()], source);
            assert_eq!(gossip.table.get("x").map(|x| x.state), Some(state));
            let sent = std::iter::from_fn(|| gossip.next_action());
            let sent = sent.filter(|action| match action {
                Action::Send { to, .. } => *to == dead.peer,
                _ => false,
            });
            assert_eq!(
                sent.count(),
                usize::from(source == UpdateSource::Table),
                "the member gets a chance to refute"
            );
        }
    }

    #[test]
    fn a_death_from_a_table_confirms_a_suspicion() {
        let mut gossip = single_node_cluster("me");
        let suspect = Member { state: State::Suspect, accusers: vec![NodeId(8)], ..member("x", 1) };
        gossip.merge(Moment(1), NodeId(8), vec![suspect], UpdateSource::Gossip);
        let dead = Member { state: State::Dead, ..member("x", 1) };
        gossip.merge(Moment(2), NodeId(9), vec![dead], UpdateSource::Table);
        let x = gossip.table.get("x").unwrap();
        assert_eq!((x.state, &x.accusers[..]), (State::Suspect, &[NodeId(8), NodeId(9)][..]));
    }

    #[test]
    fn accusers_are_deduplicated_and_capped() {
        let mut gossip = single_node_cluster("me");
        gossip.merge(Moment(1), NodeId(9), vec![member("x", 1)], UpdateSource::Gossip);
        for (accusers, expected) in
            [(vec![2], 1), (vec![2, 3], 2), (vec![3, 1], 2), (vec![4, 5, 6, 7], 4)]
        {
            let accusers = accusers.into_iter().map(NodeId).collect();
            let update = Member { state: State::Suspect, accusers, ..member("x", 1) };
            gossip.merge(Moment(2), NodeId(9), vec![update], UpdateSource::Gossip);
            assert_eq!(gossip.table.get("x").map(|x| x.accusers.len()), Some(expected));
        }
    }

    #[test]
    fn a_removal_is_final_and_stops_the_removed_node() {
        let mut gossip = single_node_cluster("me");
        let removed = Member { state: State::Left, ..gossip.me().clone() };
        gossip.merge(Moment(1), NodeId(9), vec![removed], UpdateSource::Gossip);
        assert!(
            std::iter::from_fn(|| gossip.next_action())
                .any(|action| action == Action::Event(Event::Fatal(Fatal::Removed)))
        );
        let mut gossip = single_node_cluster("me");
        gossip.merge(Moment(1), NodeId(9), vec![member("x", 1)], UpdateSource::Gossip);
        assert_eq!(gossip.remove(Moment(2), "x"), Err(RemoveError::Live));
        assert_eq!(gossip.remove(Moment(2), "y"), Err(RemoveError::Unknown));
        let dead = Member { state: State::Dead, ..member("x", 1) };
        gossip.merge(Moment(2), NodeId(9), vec![dead], UpdateSource::Gossip);
        assert_eq!(gossip.remove(Moment(3), "x"), Ok(()));
        let back = Member { incarnation: 7, ..member("x", 1) };
        gossip.merge(Moment(4), NodeId(9), vec![back], UpdateSource::Gossip);
        assert_eq!(gossip.table.get("x").map(|x| x.state), Some(State::Left));
    }

    #[test]
    fn the_incarnation_rises_only_to_refute_an_overriding_update() {
        let mut gossip = single_node_cluster("me");
        let initial = gossip.me().clone();
        for (state, incarnation, expected) in
            [(State::Alive, 0, 1), (State::Suspect, 1, 2), (State::Dead, 7, 8), (State::Dead, 3, 8)]
        {
            let update = Member { incarnation, state, ..initial.clone() };
            gossip.merge(Moment(1), NodeId(9), vec![update], UpdateSource::Gossip);
            let me = gossip.me();
            assert_eq!(
                (me.incarnation, me.state, me.said),
                (expected, initial.state, initial.said)
            );
        }
    }

    #[test]
    fn no_member_is_added_if_it_left_or_the_table_is_full() {
        let mut gossip = single_node_cluster("me");
        let left = Member { state: State::Left, said: State::Left, ..member("x", 1) };
        gossip.merge(Moment(1), NodeId(9), vec![left], UpdateSource::Table);
        assert!(gossip.table.get("x").is_none());
        gossip.config.members_max = 2;
        let updates = vec![member("x", 1), member("y", 2)];
        gossip.merge(Moment(1), NodeId(9), updates, UpdateSource::Gossip);
        assert!(gossip.table.get("x").is_some() && gossip.table.get("y").is_none());
        assert_eq!(gossip.stats.claims_ignored, 1);
    }
}
