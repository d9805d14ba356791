//! Snapshots: the leader sends one in chunks to each follower that needs it, and the follower
//! stages the chunks and then installs them.

use piccolo_schema::ids::{NodeId, Version};
use piccolo_schema::slot_message::{Body, Config, Records};

use super::placeholder::VoteReservation;
use super::progress::{Cursor, Stage};
use super::{Effect, Group, Lane, Role};

// The leader's side.
impl Group {
    /// The followers that need a snapshot.
    pub fn followers_needing_snapshot(&self) -> impl Iterator<Item = NodeId> + '_ {
        let followers = match &self.role {
            Role::Leader(leader_state) => &leader_state.followers[..],
            Role::Follower { .. } | Role::Candidate(_) | Role::Creator(_) => &[],
        };
        let lacking = followers.iter().filter(|p| p.stage == Stage::Lacks).map(|p| p.node);
        lacking.filter(|node| !self.withholds_changes_from(*node))
    }

    /// Whether this leader of replicas with disks cannot commit before a voter gets a snapshot.
    #[inline]
    pub fn needs_snapshot_to_commit(&self) -> bool {
        let follows =
            |node: &&NodeId| self.progress(**node).is_some_and(|it| it.stage == Stage::Follows);
        self.followers_needing_snapshot().any(|node| self.config.has_voter(node))
            && self.has_disks()
            && 1 + self.config.voters.iter().filter(follows).count() < self.config.majority()
    }

    /// The snapshots in progress, as (node, snapshot id, cursor).
    pub fn snapshots(&self) -> impl Iterator<Item = (NodeId, u64, Cursor)> + '_ {
        let followers = match &self.role {
            Role::Leader(leader_state) => &leader_state.followers[..],
            Role::Follower { .. } | Role::Candidate(_) | Role::Creator(_) => &[],
        };
        followers.iter().filter_map(|progress| match progress.stage {
            Stage::Snapshot { snapshot, cursor } => Some((progress.node, snapshot, cursor)),
            Stage::Asked | Stage::Lacks | Stage::Follows => None,
        })
    }

    /// Marks `node`, whose messages are being dropped, as needing a new snapshot if one is in
    /// progress. The snapshot would have holes, so it must restart. Lost changes need no handling:
    /// the follower detects the gap.
    pub fn abort_snapshot(&mut self, node: NodeId) {
        let Role::Leader(leader_state) = &mut self.role else { return };
        if let Some(progress) = leader_state.progress_mut(node)
            && matches!(progress.stage, Stage::Snapshot { .. })
        {
            progress.stage = Stage::Lacks;
        }
    }

    /// Starts a snapshot for a follower that needs one. The id `snapshot` must be new. Moves the
    /// follower to the bulk link. Does nothing unless this replica leads and `node` is its
    /// follower.
    pub fn open_snapshot(&mut self, node: NodeId, snapshot: u64, ring: u64, out: &mut Vec<Effect>) {
        let Role::Leader(leader_state) = &mut self.role else { return };
        let Some(progress) = leader_state.progress_mut(node) else { return };
        progress.stage = Stage::Snapshot { snapshot, cursor: Cursor::START };
        progress.lane = Lane::Bulk;
        self.send(node, Lane::Bulk, Body::Open { snapshot, ring }, out);
    }

    /// Sends the entries from the cursor up to `next`, the new cursor. `None` completes the
    /// snapshot with its end marker, and the follower gets every change from then on. Does nothing
    /// unless a snapshot to `node` is in progress.
    pub fn send_snapshot_chunk(
        &mut self,
        node: NodeId,
        records: Records,
        next: Option<Cursor>,
        out: &mut Vec<Effect>,
    ) {
        let (last, committed) = (self.last, self.committed);
        let Role::Leader(leader_state) = &mut self.role else { return };
        let Some(progress) = leader_state.progress_mut(node) else { return };
        let Stage::Snapshot { snapshot, cursor } = &mut progress.stage else { return };
        let snapshot = *snapshot;
        if let Some(next) = next {
            *cursor = next;
        } else {
            progress.stage = Stage::Follows;
            (progress.acked, progress.sent) = (Version::ZERO, last);
            progress.unacked_snapshot = last;
            // Give the follower one more tick to install the snapshot before it is probed.
            progress.has_advanced_since_tick = true;
        }
        if !records.is_empty() {
            self.send(node, Lane::Bulk, Body::Piece { snapshot, records }, out);
        }
        if next.is_none() {
            let config = self.config.clone();
            let body = Body::Close { snapshot, last, committed, config };
            self.send(node, Lane::Bulk, body, out);
        }
    }
}

// The follower's side.
impl Group {
    /// Accepts `from` as leader and starts staging its snapshot; a leader ignores it and returns
    /// true. Returns false if this replica is empty and the sender has a different ring: under the
    /// local ring, the slot might have to migrate on at once.
    pub(super) fn receive_snapshot_start(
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
        self.accept_leader(from, out);
        if let Role::Follower { staged_snapshot, .. } = &mut self.role {
            *staged_snapshot = Some(snapshot);
            out.push(Effect::BeginAside);
        }
        true
    }

    /// Whether `snapshot` is the one being staged. A partial snapshot is discarded when the leader
    /// changes.
    pub fn is_staging(&self, snapshot: u64) -> bool {
        matches!(self.role, Role::Follower { staged_snapshot: Some(own), .. } if own == snapshot)
    }

    /// Installs the staged snapshot: adopts its versions and config, and clears the backlog and the
    /// vote reservation. Drops it instead if it would undo a change of this term, or ends in a
    /// future term.
    pub(super) fn receive_snapshot_end(
        &mut self,
        last: Version,
        committed: Version,
        config: Config,
        out: &mut Vec<Effect>,
    ) {
        // A delayed snapshot must not undo what this replica acknowledged in this term.
        let is_current = self.last.term < self.term || last >= self.last;
        let is_well_formed = last.term <= self.term;
        if is_current && is_well_formed {
            if let Role::Follower { staged_snapshot, .. } = &mut self.role {
                *staged_snapshot = None;
            }
            self.last = last;
            self.committed = committed.min(last);
            self.config_at = last;
            self.config = config;
            self.vote_reservation = VoteReservation::Replicated;
            (self.entries_discarded, self.is_new_to_slot) = (false, false);
            self.follower_backlog = None;
            self.on_caught_up();
            out.push(Effect::InstallAside);
        } else {
            self.drop_staged_snapshot(out);
        }
    }

    /// Frees the staged snapshot because a chunk cannot be decoded, and notifies the leader. The
    /// existing entries stay.
    pub fn refuse_snapshot(&mut self, out: &mut Vec<Effect>) {
        self.drop_staged_snapshot(out);
        if let Role::Follower { leader, .. } = self.role
            && leader.is_some()
        {
            self.send(leader, Lane::Ordinary, Body::NOT_HELD, out);
        }
    }

    /// Frees the staged snapshot, if there is one.
    pub(super) fn drop_staged_snapshot(&mut self, out: &mut Vec<Effect>) {
        if let Role::Follower { staged_snapshot, .. } = &mut self.role
            && staged_snapshot.take().is_some()
        {
            out.push(Effect::DropAside);
        }
    }
}
