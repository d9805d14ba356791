//! The messages by which a node passes `piccolo leave NAME` on to the named member.

use piccolo_schema::gossip_capnp::{leave_answer, leave_request};
use piccolo_schema::ids::NodeId;
use ring::hmac;

use super::reject::Malformed;

/// A longer reason is cut, so that an answer fits the smallest datagram.
const REASON_BYTES_MAX: usize = 400;

/// A request, or its answer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LeaveMessage {
    /// From the node that an operator has asked.
    Request(LeaveRequest),
    /// From the member that the operator has named.
    Answer(LeaveAnswer),
}

/// What an operator wants of a member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LeaveAction {
    /// Only the progress.
    Query = 0,
    /// The progress. The member also delays its exit until it has sent the outcome.
    Watch = 1,
    /// Start to leave.
    Start = 2,
    /// Stay a member.
    Cancel = 3,
    /// Start to leave, with migrations that do not yield to clients.
    StartUrgent = 4,
}

/// The sender repeats it until it gets an answer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LeaveRequest {
    /// Random, and echoed in the answer.
    pub number: u64,
    /// What to do.
    pub action: LeaveAction,
    /// A start or a cancellation counts only if this equals the receiver's count of them. So a
    /// late or recorded one has no effect.
    pub change_count: u64,
    /// Proves that the sender has an admin token. Empty if it has none.
    pub proof: Vec<u8>,
}

/// What has become of a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum LeaveResult {
    /// It was handled.
    #[default]
    Done,
    /// Its `change_count` is not that of the answer.
    Stale,
    /// Its proof does not satisfy the member.
    Denied,
}

/// The state of a member after a request.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct LeaveAnswer {
    /// As in the request.
    pub number: u64,
    /// What has become of the request.
    pub result: LeaveResult,
    /// How many starts and cancellations this instance has handled.
    pub change_count: u64,
    /// Whether it is leaving or stopping. If not, the other fields are empty.
    pub is_leaving: bool,
    /// Slots that it has yet to hand over.
    pub slots_left: u32,
    /// Slots of which it has the only replica.
    pub slots_without_other_replica: u32,
    /// Whether the cluster expects it to restart.
    pub stays_member: bool,
    /// Whether this state is final.
    pub is_finished: bool,
    /// What an operator has to fix.
    pub blocked_because: Option<String>,
}

impl LeaveAction {
    /// Whether it starts or cancels a leave.
    pub const fn is_change(self) -> bool {
        matches!(self, Self::Start | Self::StartUrgent | Self::Cancel)
    }
}

impl LeaveRequest {
    /// Sets the proof to an HMAC with `token`, which is valid only for this request to `receiver`.
    pub fn sign(&mut self, token: &str, receiver: NodeId) {
        self.proof = hmac::sign(&key(token), &self.signed_bytes(receiver)).as_ref().to_vec();
    }

    /// Whether the proof was made with `token`. Compares in constant time.
    pub fn is_signed_with(&self, token: &str, receiver: NodeId) -> bool {
        hmac::verify(&key(token), &self.signed_bytes(receiver), &self.proof).is_ok()
    }

    fn signed_bytes(&self, receiver: NodeId) -> Vec<u8> {
        let numbers = [self.number, self.action as u64, self.change_count].map(u64::to_le_bytes);
        [b"piccolo leave", &receiver.0.to_le_bytes()[..], numbers.as_flattened()].concat()
    }

    pub(super) fn write(&self, mut to: leave_request::Builder<'_>) {
        to.set_number(self.number);
        to.set_action(match self.action {
            LeaveAction::Query => leave_request::Action::Query,
            LeaveAction::Watch => leave_request::Action::Watch,
            LeaveAction::Start => leave_request::Action::Start,
            LeaveAction::Cancel => leave_request::Action::Cancel,
            LeaveAction::StartUrgent => leave_request::Action::StartUrgent,
        });
        to.set_change_count(self.change_count);
        to.set_proof(&self.proof);
    }

    pub(super) fn read(from: leave_request::Reader<'_>) -> Result<Self, Malformed> {
        Ok(Self {
            number: from.get_number(),
            action: match from.get_action()? {
                leave_request::Action::Query => LeaveAction::Query,
                leave_request::Action::Watch => LeaveAction::Watch,
                leave_request::Action::Start => LeaveAction::Start,
                leave_request::Action::Cancel => LeaveAction::Cancel,
                leave_request::Action::StartUrgent => LeaveAction::StartUrgent,
            },
            change_count: from.get_change_count(),
            proof: from.get_proof()?.to_vec(),
        })
    }
}

impl LeaveAnswer {
    pub(super) fn write(&self, mut to: leave_answer::Builder<'_>) {
        to.set_number(self.number);
        to.set_outcome(match self.result {
            LeaveResult::Done => leave_answer::Outcome::Done,
            LeaveResult::Stale => leave_answer::Outcome::Stale,
            LeaveResult::Denied => leave_answer::Outcome::Denied,
        });
        to.set_change_count(self.change_count);
        to.set_leaving(self.is_leaving);
        to.set_slots_left(self.slots_left);
        to.set_slots_without_other_replica(self.slots_without_other_replica);
        to.set_stays_member(self.stays_member);
        to.set_finished(self.is_finished);
        if let Some(reason) = &self.blocked_because {
            to.set_blocked_because(&reason[..reason.floor_char_boundary(REASON_BYTES_MAX)]);
        }
    }

    pub(super) fn read(from: leave_answer::Reader<'_>) -> Result<Self, Malformed> {
        let reason = from.get_blocked_because()?.to_str().map_err(|_| Malformed::Encoding)?;
        Ok(Self {
            number: from.get_number(),
            result: match from.get_outcome()? {
                leave_answer::Outcome::Done => LeaveResult::Done,
                leave_answer::Outcome::Stale => LeaveResult::Stale,
                leave_answer::Outcome::Denied => LeaveResult::Denied,
            },
            change_count: from.get_change_count(),
            is_leaving: from.get_leaving(),
            slots_left: from.get_slots_left(),
            slots_without_other_replica: from.get_slots_without_other_replica(),
            stays_member: from.get_stays_member(),
            is_finished: from.get_finished(),
            // An operator's terminal shows it.
            blocked_because: (!reason.is_empty()).then(|| reason.replace(char::is_control, " ")),
        })
    }
}

fn key(token: &str) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, token.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proof_holds_only_for_its_token_receiver_and_request() {
        let (token, receiver) = ("0123456789abcdef", NodeId(7));
        let mut request =
            LeaveRequest { number: 1, action: LeaveAction::Query, change_count: 2, proof: vec![] };
        assert!(!request.is_signed_with(token, receiver));
        request.sign(token, receiver);
        assert!(request.is_signed_with(token, receiver));
        assert!(!request.is_signed_with("0123456789abcdeF", receiver));
        assert!(!request.is_signed_with(token, NodeId(8)));
        for changed in [
            LeaveRequest { number: 2, ..request.clone() },
            LeaveRequest { action: LeaveAction::Start, ..request.clone() },
            LeaveRequest { change_count: 3, ..request.clone() },
        ] {
            assert!(!changed.is_signed_with(token, receiver), "{changed:?}");
        }
    }
}
