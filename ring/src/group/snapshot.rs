//! The leader's side of snapshots: who lacks the slot, and how far each is with getting it.

use piccolo_schema::ids::{NodeId, Version};
use piccolo_schema::slot_message::{Body, Records};

use super::progress::Stage;
use super::{Cursor, Effect, Group, Lane, Role};

impl Group {
    /// Followers that need the slot again.
    pub fn lacking(&self) -> impl Iterator<Item = NodeId> + '_ {
        let followers = match &self.role {
            Role::Leader(reign) => &reign.followers[..],
            Role::Follower { .. } | Role::Candidate(_) => &[],
        };
        followers.iter().filter(|p| p.stage == Stage::Lacks).map(|p| p.node)
    }

    /// Snapshots under way: (node, attempt, cursor).
    pub fn snapshots(&self) -> impl Iterator<Item = (NodeId, u64, Cursor)> + '_ {
        let followers = match &self.role {
            Role::Leader(reign) => &reign.followers[..],
            Role::Follower { .. } | Role::Candidate(_) => &[],
        };
        followers.iter().filter_map(|progress| match progress.stage {
            Stage::Snapshot { snapshot, cursor } => Some((progress.node, snapshot, cursor)),
            Stage::Asked | Stage::Lacks | Stage::Follows => None,
        })
    }

    /// What is said to `node` from now on does not get there: a snapshot under way would have
    /// holes, and is begun anew. What else is missed shows by itself.
    pub fn break_off(&mut self, node: NodeId) {
        let Role::Leader(reign) = &mut self.role else { return };
        if let Some(progress) = reign.find(node)
            && matches!(progress.stage, Stage::Snapshot { .. })
        {
            progress.stage = Stage::Lacks;
        }
    }

    /// Begins a snapshot for a follower that lacks the slot. `snapshot` must be new.
    pub fn open_snapshot(&mut self, node: NodeId, snapshot: u64, ring: u64, out: &mut Vec<Effect>) {
        let Role::Leader(reign) = &mut self.role else { return };
        let Some(progress) = reign.find(node) else { return };
        progress.stage = Stage::Snapshot { snapshot, cursor: Cursor::START };
        progress.lane = Lane::Bulk;
        self.send(node, Lane::Bulk, Body::Open { snapshot, ring }, out);
    }

    /// Sends the entries from the cursor to `next`, where the walk goes on; `None` ends the
    /// snapshot with its end marker, and the follower follows.
    pub fn send_piece(
        &mut self,
        node: NodeId,
        records: Records,
        next: Option<Cursor>,
        out: &mut Vec<Effect>,
    ) {
        let (last, committed) = (self.last, self.committed);
        let Role::Leader(reign) = &mut self.role else { return };
        let Some(progress) = reign.find(node) else { return };
        let Stage::Snapshot { snapshot, cursor } = &mut progress.stage else { return };
        let snapshot = *snapshot;
        if let Some(next) = next {
            *cursor = next;
        } else {
            progress.stage = Stage::Follows;
            (progress.acked, progress.sent) = (Version::ZERO, last);
            // It has a while to build what was sent before it is asked.
            progress.heard = true;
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
