//! Announcements of WAL replay: a replaying node takes no part in gossip yet, but it is not dead.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use piccolo_gossip::Member;
use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;

use super::{Node, NodeAction};

/// Time between two announcements of a node that replays its WAL.
const ANNOUNCE_EVERY: Duration = Duration::from_millis(500);

/// Time for which an announcement counts: some are lost, and joining takes a moment.
const ANNOUNCEMENT_TTL: Duration = Duration::from_secs(5);

/// Which nodes are replaying their WAL.
#[derive(Debug, Default)]
pub(super) struct WalReplayAnnouncements {
    /// When this node next announces its own replay.
    announce_at: Moment,
    /// Until when the last announcement of a member counts, by its former id.
    peers_replaying_until: BTreeMap<NodeId, Moment>,
}

impl Node {
    /// Replaces [`Self::advance`] while this node replays its WAL. It only announces the replay
    /// periodically, and postpones the warning that no cluster was found.
    pub fn advance_replay(&mut self, now: Moment) {
        self.warning_state.restart_no_cluster_timer(now);
        if now >= self.wal_replay_announcements.announce_at && !self.leave.is_finished {
            self.wal_replay_announcements.announce_at = now + ANNOUNCE_EVERY;
            self.gossip.announce_replay(now);
            self.drain_gossip_actions(now);
        }
    }

    /// Replaces [`Self::receive`] while this node replays its WAL.
    pub fn receive_during_replay(&mut self, now: Moment, from: SocketAddr, datagram: &[u8]) {
        self.gossip.receive_during_replay(now, from, datagram);
        self.drain_gossip_actions(now);
    }

    /// Counts the member with id `former` as replaying for `ANNOUNCEMENT_TTL`, and logs it if that
    /// is new.
    pub(super) fn on_replay_announcement(&mut self, now: Moment, former: NodeId) {
        self.wal_replay_announcements.peers_replaying_until.retain(|_, until| now < *until);
        if self
            .wal_replay_announcements
            .peers_replaying_until
            .insert(former, now + ANNOUNCEMENT_TTL)
            .is_none()
        {
            let name = self.members().find(|member| member.id == former).map(|of| &of.name);
            let text = name.map(|name| format!("{name} was restarted, and replays its WAL"));
            self.actions.extend(text.map(NodeAction::Say));
        }
    }

    /// Whether a member was restarted, and joins once it has replayed its WAL.
    pub fn is_replaying(&self, member: &Member) -> bool {
        let until = self.wal_replay_announcements.peers_replaying_until.get(&member.id);
        until.is_some_and(|until| self.last_tick < *until) && !self.has_recent_reply(member.id)
    }
}
