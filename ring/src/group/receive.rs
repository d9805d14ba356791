//! Message dispatch and Raft's term rules: a sender with a stale term is told the current one, and
//! a higher term or era is adopted.

use piccolo_schema::ids::{Era, NodeId, Term};
use piccolo_schema::slot_message::{Body, DiskInfo, SlotMessage};

use super::progress::FollowerPosition;
use super::{ANY_RING, Effect, Group, Lane, LeaseGrants, lease};

impl Group {
    /// Handles a message from another replica. `ring` is the digest of this node's ring: an empty
    /// replica accepts a snapshot only if both digests match. `grants` are this node's lease
    /// grants. A message that this replica cannot use changes nothing but its term.
    pub fn receive(
        &mut self,
        from: NodeId,
        message: SlotMessage,
        ring: u64,
        grants: &dyn LeaseGrants,
        out: &mut Vec<Effect>,
    ) {
        self.receive_with_disk_info(from, message, DiskInfo::None, ring, grants, out);
    }

    /// As [`Self::receive`], for a message with its sender's [`Self::disk_info`].
    pub fn receive_with_disk_info(
        &mut self,
        from: NodeId,
        message: SlotMessage,
        info: DiskInfo,
        ring: u64,
        grants: &dyn LeaseGrants,
        out: &mut Vec<Effect>,
    ) {
        let SlotMessage { era, term, body, .. } = message;
        self.release_earlier_terms(from, era, term);
        // Release messages never change the term, so a would-be voter cannot depose a leader.
        match body {
            Body::Inquire(term) if era == self.era => {
                return self.receive_release_request(from, term, out);
            }
            Body::Released(term) if era == self.era => {
                return self.receive_lease_release(from, term);
            }
            // The config that added this learner can have a higher version than the leader's, if
            // its term ended before it was committed.
            Body::Dismiss(_)
                if era == self.era
                    && term > self.term
                    && self.config.learners.contains(&self.me) =>
            {
                return out.push(Effect::Drop);
            }
            _ => {}
        }
        if (era, term) < (self.era, self.term) {
            return self.receive_stale(from, &body, grants, out);
        }
        if era > self.era {
            self.enter_era(era, term, out);
        } else if term > self.term && !matches!(body, Body::Dismiss(_)) {
            if self.is_leader() {
                out.push(Effect::Deposed);
            }
            self.become_follower(term, NodeId::NONE, out);
        }
        self.receive_current(from, body, info, ring, grants, out);
    }

    /// Handles a message of this replica's era and term.
    #[inline]
    fn receive_current(
        &mut self,
        from: NodeId,
        body: Body,
        info: DiskInfo,
        ring: u64,
        grants: &dyn LeaseGrants,
        out: &mut Vec<Effect>,
    ) {
        match body {
            Body::Append { prev, committed, changes } => {
                let held = self.last;
                self.receive_append(from, prev, committed, changes, out);
                self.acknowledge_append(from, held, info, grants, out);
            }
            Body::Ack { last, member, epoch, config } => {
                let position = FollowerPosition {
                    last_version: last,
                    lease_epoch: epoch,
                    config_version: config,
                    disk: info,
                };
                self.receive_ack(from, member.then_some(position), out);
            }
            Body::Open { snapshot, ring: sender_ring } => {
                let same_ring = sender_ring == ring || sender_ring == ANY_RING;
                if !self.receive_snapshot_start(from, snapshot, same_ring, out) {
                    self.send(from, Lane::Ordinary, Body::NOT_HELD, out);
                }
            }
            Body::Piece { snapshot, records } => {
                if self.is_staging(snapshot) {
                    out.push(Effect::AddAside(records));
                }
            }
            Body::Close { snapshot, last, committed, config } => {
                if self.is_staging(snapshot) {
                    self.receive_snapshot_end(last, committed, config, out);
                    self.send_ack(from, grants, out);
                }
            }
            Body::Stand(last) => self.receive_timeout_now(from, last, info, grants, out),
            Body::Canvass { pre, last, given_up } => {
                self.receive_request_vote(from, pre, last, given_up, grants, out);
            }
            Body::Vote { pre } => self.receive_vote(from, pre, info, grants, out),
            Body::Inquire(_) | Body::Released(_) => {}
            Body::Dismiss(version) => {
                if version >= self.config.version && !self.is_leader() {
                    out.push(Effect::Drop);
                }
            }
        }
    }

    /// Handles a message of an earlier term or era. A stale leader gets an acknowledgement with the
    /// current term. A leader probes or dismisses a stale follower or candidate; any other replica
    /// answers a stale vote request or `TimeoutNow` with an acknowledgement. The rest is ignored.
    fn receive_stale(
        &mut self,
        from: NodeId,
        body: &Body,
        grants: &dyn LeaseGrants,
        out: &mut Vec<Effect>,
    ) {
        match body {
            Body::Append { .. } | Body::Open { .. } | Body::Close { .. } => {
                self.send_ack(from, grants, out);
            }
            // A replica that missed the new term reports its position or campaigns.
            Body::Ack { member: true, .. } | Body::Canvass { .. } if self.is_leader() => {
                self.probe_or_dismiss(from, out);
            }
            // `TimeoutNow` may be retransmitted. A new leader has already replied with its first
            // append.
            Body::Stand(_) | Body::Canvass { .. } if !self.is_leader() => {
                self.send_ack(from, grants, out);
            }
            _ => {}
        }
    }

    /// Enters a higher era, which discards everything that this replica held. Emits `Void`, after
    /// `Deposed` if it led.
    fn enter_era(&mut self, era: Era, term: Term, out: &mut Vec<Effect>) {
        if self.is_leader() {
            out.push(Effect::Deposed);
        }
        out.push(Effect::Void);
        self.advance_era(era, term);
    }

    /// Handles a message on a node without a replica of the slot. Returns a new replica that should
    /// receive the message, or else the reply, if any. `dropped_at` is the era and term of the
    /// replica that this node last dropped. A leader below that era and term is told so and gets no
    /// replica here, since it could undo what the dropped replica promised.
    ///
    /// # Errors
    ///
    /// The message does not create a replica. The effect, if any, is the reply.
    pub fn handle_without_replica(
        me: NodeId,
        from: NodeId,
        message: &SlotMessage,
        dropped_at: Option<(Era, Term)>,
    ) -> Result<Self, Option<Box<Effect>>> {
        let SlotMessage { slot, ref body, .. } = *message;
        let message_era_term = (message.era, message.term);
        let (era, term) =
            dropped_at.map_or(message_era_term, |dropped_at| dropped_at.max(message_era_term));
        match body {
            Body::Open { .. } if message_era_term == (era, term) => {
                Ok(Self::new_learner(me, from, slot, era, term))
            }
            Body::Append { .. } | Body::Open { .. } | Body::Close { .. } => {
                let message = SlotMessage { slot, era, term, body: Body::NOT_HELD };
                Err(Some(Box::new(Effect::Send { to: from, lane: Lane::Ordinary, message })))
            }
            _ => Err(lease::reply_to_release_request(message, from, dropped_at)),
        }
    }
}
