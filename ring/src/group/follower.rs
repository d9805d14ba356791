//! The follower's side: changes and snapshots in, where it stands out.

use piccolo_schema::ids::{NodeId, Version};
use piccolo_schema::slot_message::{Body, Change, ChangeKind, Changes, Config};

use super::placeholder::Reservation;
use super::support::Acknowledged;
use super::{Effect, Group, Lane, Role};

impl Group {
    /// Changes from the leader of this term: applied iff they continue from what this replica
    /// holds. Either way the answer is where it stands.
    pub(super) fn receive_append(
        &mut self,
        from: NodeId,
        prev: Version,
        committed: Version,
        changes: Changes,
        out: &mut Vec<Effect>,
    ) {
        if self.is_leader() {
            debug_assert!(false, "two leaders of {:?} in {:?}", self.slot, self.term);
            return;
        }
        self.obey(from, out);
        let mut at = prev;
        for change in changes {
            // What is held already came twice; what is further on has a gap before it.
            let version = change.version;
            let is_well_formed = version.term <= self.term;
            if at == self.last && version > self.last && is_well_formed && !self.void {
                self.apply(change, out);
            }
            at = version;
        }
        let committed = committed.min(self.last);
        if committed > self.committed && (self.last.term == self.term || at == self.last) {
            self.advance_commit(committed);
        }
    }

    /// Takes `from` as the leader of the current term.
    fn obey(&mut self, from: NodeId, out: &mut Vec<Effect>) {
        let same = self.acknowledged.filter(|acknowledged| acknowledged.leader == from);
        let epoch = same.map_or(0, |acknowledged| acknowledged.epoch);
        self.acknowledged = Some(Acknowledged { leader: from, term: self.term, epoch });
        self.resigned = None;
        if self.leader() == from {
            return;
        }
        match &mut self.role {
            Role::Follower { leader, .. } => *leader = from,
            Role::Candidate(_) => self.role = Role::Follower { leader: from, aside: None },
            Role::Leader(_) => return,
        }
        out.push(Effect::Follows);
    }

    fn apply(&mut self, change: Change, out: &mut Vec<Effect>) {
        self.keep_in_backlog(&change);
        self.advance_last(change.version);
        match change.kind {
            ChangeKind::Empty => {}
            ChangeKind::Data(records) => out.push(Effect::Apply(change.version, records)),
            ChangeKind::Config(config) => self.advance_config(config, change.version),
        }
    }

    /// A snapshot begins. Returns false if it may not: the sender sees another ring, by which a
    /// replica that holds nothing yet might have to go on at once.
    pub(super) fn receive_open(
        &mut self,
        from: NodeId,
        snapshot: u64,
        same_ring: bool,
        out: &mut Vec<Effect>,
    ) -> bool {
        let held = self.last > Version::ZERO;
        if self.is_leader() || !(same_ring || held) {
            return self.is_leader();
        }
        self.obey(from, out);
        if let Role::Follower { aside, .. } = &mut self.role {
            *aside = Some(snapshot);
            out.push(Effect::BeginAside);
        }
        true
    }

    /// Whether this is the snapshot being built. A partial one was discarded with its leader.
    pub(super) fn builds(&self, snapshot: u64) -> bool {
        matches!(self.role, Role::Follower { aside: Some(own), .. } if own == snapshot)
    }

    pub(super) fn receive_close(
        &mut self,
        last: Version,
        committed: Version,
        config: Config,
        out: &mut Vec<Effect>,
    ) {
        // A late snapshot never takes a replica behind what it acknowledged in this term.
        let is_current = self.last.term < self.term || last >= self.last;
        let is_well_formed = last.term <= self.term;
        if is_current && is_well_formed {
            if let Role::Follower { aside, .. } = &mut self.role {
                *aside = None;
            }
            self.last = last;
            self.committed = committed.min(last);
            self.config_at = last;
            self.config = config;
            self.reservation = Reservation::Replicated;
            (self.void, self.never_held) = (false, false);
            self.follower_backlog = None;
            out.push(Effect::InstallAside);
        } else {
            self.drop_aside(out);
        }
    }

    /// Gives the entries up, since a change to them cannot be read here: the leader is to send the
    /// slot again. Until that is whole this replica does not stand. It knows that it `held`
    /// everything up to that version, and votes for nobody who is behind.
    pub fn give_up(&mut self, held: Version, out: &mut Vec<Effect>) {
        if matches!(self.role, Role::Follower { leader, .. } if leader.is_some()) {
            if !self.void {
                self.last = held.min(self.last);
            }
            self.void = true;
            self.follower_backlog = None;
            out.push(Effect::Void);
            self.refuse_snapshot(out);
        }
    }

    /// Gives back what was built of a snapshot, since a piece of it cannot be read here, and says
    /// so to the leader. What was held before stays.
    pub fn refuse_snapshot(&mut self, out: &mut Vec<Effect>) {
        self.drop_aside(out);
        if let Role::Follower { leader, .. } = self.role
            && leader.is_some()
        {
            self.send(leader, Lane::Ordinary, Body::NOT_HELD, out);
        }
    }

    /// A snapshot under way ends here, and what was built of it is given back.
    pub(super) fn drop_aside(&mut self, out: &mut Vec<Effect>) {
        if let Role::Follower { aside, .. } = &mut self.role
            && aside.take().is_some()
        {
            out.push(Effect::DropAside);
        }
    }
}
