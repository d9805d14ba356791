//! What other replicas say, by term: who is behind is told so, who is ahead is believed.

use piccolo_schema::ids::{Era, NodeId, Term};
use piccolo_schema::slot_message::{Body, SlotMessage};

use super::progress::Standing;
use super::{ANY_RING, Effect, Group, Lane, Support, release};

impl Group {
    /// Takes in a message of another replica. `ring` is the digest of this node's ring: a
    /// snapshot begins only if both ends see the same; `support` is this node's. A message that
    /// this replica cannot use leaves it unchanged but for the term.
    pub fn receive(
        &mut self,
        from: NodeId,
        message: SlotMessage,
        ring: u64,
        support: &dyn Support,
        out: &mut Vec<Effect>,
    ) {
        let SlotMessage { era, term, body, .. } = message;
        self.heard_in(from, era, term);
        // Who would vote disturbs nobody who leads, whatever term it has heard of.
        match body {
            Body::Inquire(term) if era == self.era => {
                return self.receive_inquiry(from, term, out);
            }
            Body::Released(term) if era == self.era => return self.receive_release(from, term),
            _ => {}
        }
        if (era, term) < (self.era, self.term) {
            return self.receive_old(from, &body, support, out);
        }
        if era > self.era {
            self.enter(era, term, out);
        } else if term > self.term && !matches!(body, Body::Dismiss(_)) {
            if self.is_leader() {
                out.push(Effect::Deposed);
            }
            self.follow(term, NodeId::NONE, out);
        }
        match body {
            Body::Append { prev, committed, changes } => {
                self.receive_append(from, prev, committed, changes, out);
                self.answer(from, support, out);
            }
            Body::Ack { last, member, epoch, config } => {
                self.receive_ack(from, member.then_some(Standing { last, epoch, config }), out);
            }
            Body::Open { snapshot, ring: theirs } => {
                let agreed = theirs == ring || theirs == ANY_RING;
                if !self.receive_open(from, snapshot, agreed, out) {
                    self.send(from, Lane::Ordinary, Body::NOT_HELD, out);
                }
            }
            Body::Piece { snapshot, records } => {
                if self.builds(snapshot) {
                    out.push(Effect::AddAside(records));
                }
            }
            Body::Close { snapshot, last, committed, config } => {
                if self.builds(snapshot) {
                    self.receive_close(last, committed, config, out);
                    self.answer(from, support, out);
                }
            }
            Body::Stand(last) => self.receive_stand(from, term, last, support, out),
            Body::Canvass { pre, last, given_up } => {
                self.receive_canvass(from, pre, last, given_up, support, out);
            }
            Body::Vote { pre } => self.receive_vote(from, pre, support, out),
            Body::Inquire(_) | Body::Released(_) => {}
            Body::Dismiss(version) => {
                if version >= self.config.version && !self.is_leader() {
                    out.push(Effect::Drop);
                }
            }
        }
    }

    /// Something said in a reign that is over: whoever leads by it is told so. What a leader of
    /// this reign needs to hear is an answer's content, so answers are not answered.
    fn receive_old(
        &mut self,
        from: NodeId,
        body: &Body,
        support: &dyn Support,
        out: &mut Vec<Effect>,
    ) {
        match body {
            Body::Append { .. } | Body::Open { .. } | Body::Close { .. } => {
                self.answer(from, support, out);
            }
            // Somebody who missed the change of reign asks where he stands, or wants to lead.
            Body::Ack { member: true, .. } | Body::Canvass { .. } if self.is_leader() => {
                self.tell_role(from, out);
            }
            // A stand may be said twice; a new leader has answered by its first append.
            Body::Stand(_) | Body::Canvass { .. } if !self.is_leader() => {
                self.answer(from, support, out);
            }
            _ => {}
        }
    }

    /// A higher era: whatever this replica held is void, and it starts anew.
    fn enter(&mut self, era: Era, term: Term, out: &mut Vec<Effect>) {
        if self.is_leader() {
            out.push(Effect::Deposed);
        }
        out.push(Effect::Void);
        self.advance_era(era, term);
    }

    /// What a node without a replica makes of a message: a fresh replica that takes it in, or
    /// the answer to the sender, if any. `before` is the era and term of the replica that this node
    /// had when it was dropped, if it had one: what it forgot with it, it must not undo. Who leads
    /// by less is told so, and begins nothing here.
    ///
    /// # Errors
    ///
    /// The message is none that begins a replica; the effect, if any, is the answer.
    pub fn answer_unheld(
        me: NodeId,
        from: NodeId,
        message: &SlotMessage,
        before: Option<(Era, Term)>,
    ) -> Result<Self, Option<Box<Effect>>> {
        let SlotMessage { slot, ref body, .. } = *message;
        let said = (message.era, message.term);
        let (era, term) = before.map_or(said, |before| before.max(said));
        match body {
            Body::Open { .. } if said == (era, term) => Ok(Self::learn(me, from, slot, era, term)),
            Body::Append { .. } | Body::Open { .. } | Body::Close { .. } => {
                let message = SlotMessage { slot, era, term, body: Body::NOT_HELD };
                Err(Some(Box::new(Effect::Send { to: from, lane: Lane::Ordinary, message })))
            }
            _ => Err(release::released(message, from, before)),
        }
    }
}
