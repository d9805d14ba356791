//! Replay protection for unknown senders. An authentic datagram may be a recording, from before
//! this instance started or from another cluster with the same key. A node id is random and used by
//! one instance only, so a datagram addressed to our id is fresh. An unknown sender that does not
//! address our id is challenged: it is sent the id, and its next datagram is accepted.

use std::net::SocketAddr;

use piccolo_schema::ids::ClusterId;
use piccolo_schema::time::Moment;

use crate::gossip::{Gossip, Phase};
use crate::protocol::auth::AuthFault;
use crate::protocol::message::Message;
use crate::protocol::reject::Reject;

impl Gossip {
    /// Checks a message's sequence number against the sender's replay window.
    ///
    /// # Errors
    ///
    /// The message is a replay, or may be one. In the latter case its sender is challenged, which
    /// costs one datagram.
    pub(crate) fn check_replay(
        &mut self,
        now: Moment,
        from: SocketAddr,
        message: &Message,
        sequence: u64,
    ) -> Result<(), Reject> {
        if message.from == self.id {
            return Err(Reject::FromOurselves);
        }
        self.authenticator
            .drop_stale_windows(self.config.members_max, |id| self.table.with_id(id).is_some());
        let fault = self.authenticator.check_replay(message.from, sequence, message.to == self.id);
        if fault == Err(AuthFault::Undated) {
            self.challenge(now, from, message);
        }
        Ok(fault?)
    }

    /// Sends an unknown sender a message that it will reply to, addressed to our id: a node without
    /// a cluster sends another join, and a member sends an ack.
    fn challenge(&mut self, now: Moment, from: SocketAddr, message: &Message) {
        let is_member = message.cluster.is_some();
        match self.phase {
            Phase::Stopped => {}
            // Meant for the previous node at our address. A reply would draw us into that cluster.
            Phase::Seeking { .. } | Phase::Creating { .. }
                if is_member && !self.concerns_us(message.to, &message.updates) => {}
            Phase::Seeking { .. } => self.send_join(from, message.from, ClusterId::NONE),
            // By the time the sender replies it may be in a cluster, which would make `--create`
            // fail.
            Phase::Creating { .. } if !is_member => {}
            Phase::Member if !is_member => self.advertise_cluster(now, from, message.from),
            // A sender that still addresses our previous instance learns of this one.
            Phase::Creating { .. } | Phase::Member => self.introduce(from, message.from),
        }
    }
}
