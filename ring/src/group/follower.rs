//! The follower's side of replication: accepting a leader and applying its changes.

use piccolo_schema::ids::{NodeId, Version};
use piccolo_schema::slot_message::{Change, ChangeKind, Changes, DiskInfo};

use super::lease::AcknowledgedLeader;
use super::{DiskMode, Effect, Group, LeaseGrants, Role};

impl Group {
    /// Handles Raft's `AppendEntries`: applies the changes only if they continue from this
    /// replica's last version. The caller acknowledges with the position either way. Also accepts
    /// `from` as leader, and advances the commit version as far as this replica is known to match.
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
        self.accept_leader(from, out);
        let mut predecessor = prev;
        let shares_records = self.may_share_records(&changes);
        for change in changes {
            // Skip duplicates, and changes that follow a gap.
            let version = change.version;
            let is_well_formed = version.term <= self.term;
            if predecessor == self.last
                && version > self.last
                && is_well_formed
                && !self.entries_discarded
            {
                self.keep_in_backlog(&change, shares_records);
                self.apply(change, out);
            }
            predecessor = version;
        }
        if self.last.term == self.term && self.last >= committed {
            self.on_caught_up();
        }
        let committed = committed.min(self.last);
        if committed > self.committed && (self.last.term == self.term || predecessor == self.last) {
            self.advance_commit(committed);
        }
    }

    /// Acknowledges an append, before which this replica was at `held`. A requested fsync is
    /// acknowledged too; under `always`, new changes only then.
    #[inline]
    pub(super) fn acknowledge_append(
        &mut self,
        from: NodeId,
        held: Version,
        info: DiskInfo,
        grants: &dyn LeaseGrants,
        out: &mut Vec<Effect>,
    ) {
        let is_deferred =
            self.disk.is_some_and(|it| it.mode == DiskMode::Always) && self.last > held;
        if is_deferred || info == DiskInfo::FsyncRequest {
            self.fsync_changes();
        }
        if !is_deferred {
            self.send_ack(from, grants, out);
        }
    }

    /// Takes `from` as the leader of the current term, whose lease may now rely on this replica. A
    /// candidate becomes a follower. Emits `Follows` if the leader is new.
    pub(super) fn accept_leader(&mut self, from: NodeId, out: &mut Vec<Effect>) {
        let same = self.acknowledged_leader.filter(|acknowledged| acknowledged.leader == from);
        let epoch = same.map_or(0, |acknowledged| acknowledged.epoch);
        self.acknowledged_leader =
            Some(AcknowledgedLeader { leader: from, term: self.term, epoch });
        self.resigned = None;
        if self.leader() == from {
            return;
        }
        match &mut self.role {
            Role::Follower { leader, .. } => *leader = from,
            Role::Candidate(_) => {
                self.role = Role::Follower { leader: from, staged_snapshot: None }
            }
            Role::Leader(_) | Role::Creator(_) => return,
        }
        out.push(Effect::Follows);
    }

    /// Makes the change this follower's last. Records are emitted as `Apply`; a config takes effect
    /// at once, before it is committed.
    fn apply(&mut self, change: Change, out: &mut Vec<Effect>) {
        self.advance_last_version(change.version);
        match change.kind {
            ChangeKind::Empty => {}
            ChangeKind::Data(records) => out.push(Effect::Apply(change.version, records)),
            ChangeKind::Config(config) => self.advance_config(config, change.version),
        }
    }

    /// Discards the entries because a change to them cannot be decoded, and requests a snapshot.
    /// The replica does not campaign until the snapshot is complete. It remembers that it `held`
    /// everything up to that version, and votes for no candidate that is behind it. Does nothing
    /// unless this replica is a follower that knows its leader.
    pub fn discard_entries(&mut self, held: Version, out: &mut Vec<Effect>) {
        if matches!(self.role, Role::Follower { leader, .. } if leader.is_some()) {
            if !self.entries_discarded {
                self.last = held.min(self.last);
            }
            self.entries_discarded = true;
            if let Some(disk) = &mut self.disk {
                disk.durable = Version::ZERO;
            }
            self.follower_backlog = None;
            out.push(Effect::Void);
            self.refuse_snapshot(out);
        }
    }
}
