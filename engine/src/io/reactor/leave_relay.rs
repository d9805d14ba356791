//! The reactor's part in `piccolo leave NAME`: it carries the admin port's requests to other
//! members, and authorizes and answers the requests that they pass on.

use std::time::Duration;

use piccolo_gossip::{LeaveAction, LeaveAnswer, LeaveMessage, LeaveRequest, LeaveResult};
use piccolo_program::audit::{record, record_refusal};
use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;

use super::Reactor;
use crate::admin::Token;
use crate::io::admin_token::AdminToken;

/// How long a node that has left stays after a poll for another member's leave. It exceeds the
/// command line's longest interval between polls.
const RELAY_LINGER: Duration = Duration::from_secs(4);

/// The state of the leave requests between this node and others.
#[derive(Debug, Default)]
pub(super) struct LeaveRelay {
    /// The starts and cancellations that other members have passed on.
    change_count: u64,
    /// Until then, a command may need this node to follow another member's leave.
    needed_until: Moment,
}

impl LeaveRelay {
    pub(super) fn is_needed(&self, now: Moment) -> bool {
        now < self.needed_until
    }

    /// Decides whether to handle `request`, and counts it if it is a change.
    ///
    /// Anyone can forge gossip that has no cluster key, so a node with a token then needs proof of
    /// that token. With a key, it trusts a member that has checked a token of its own.
    fn admit(
        &mut self,
        request: &LeaveRequest,
        me: NodeId,
        token: Option<&Token>,
        has_cluster_key: bool,
    ) -> LeaveResult {
        let is_proven = |token: &Token| {
            has_cluster_key && !request.proof.is_empty()
                || token.accepted().any(|secret| request.is_signed_with(secret, me))
        };
        if !token.is_none_or(is_proven) {
            return LeaveResult::Denied;
        }
        if request.action.is_change() {
            if request.change_count != self.change_count {
                return LeaveResult::Stale;
            }
            self.change_count += 1;
        }
        LeaveResult::Done
    }
}

impl Reactor {
    pub(super) fn leave_urgently(&mut self, now: Moment) {
        // A stop for a restart must not become a leave.
        if !self.node.leaving() {
            self.leave(now);
        }
        self.node.make_leave_urgent();
    }

    pub(super) fn send_leave_message(&mut self, now: Moment, to: NodeId, message: LeaveMessage) {
        if matches!(&message, LeaveMessage::Request(it) if it.action == LeaveAction::Watch) {
            self.leave_relay.needed_until = now + RELAY_LINGER;
        }
        self.node.send_leave_message(now, to, message);
    }

    pub(super) fn on_leave_message(&mut self, now: Moment, from: NodeId, message: LeaveMessage) {
        match message {
            LeaveMessage::Answer(answer) => self.admin_requests.on_leave_answer(from, answer),
            LeaveMessage::Request(request) => {
                let answer = self.handle_leave_request(now, from, &request);
                self.send_leave_message(now, from, LeaveMessage::Answer(answer));
            }
        }
    }

    fn handle_leave_request(
        &mut self,
        now: Moment,
        from: NodeId,
        request: &LeaveRequest,
    ) -> LeaveAnswer {
        let token = self.admin_token.as_ref().and_then(AdminToken::current);
        let has_key = !self.keys.fingerprints().is_empty();
        let result = self.leave_relay.admit(request, self.node.me(), token.as_ref(), has_key);
        let sender = self.node.members().find(|member| member.id == from);
        let (name, peer) =
            sender.map(|it| (it.name.clone(), it.peer.to_string())).unwrap_or_default();
        let user: &[u8] = if token.is_some() { b"admin-token" } else { b"" };
        let audit = |event| record(event, user, &peer, format!("through {name}").as_bytes());
        let answer = LeaveAnswer { number: request.number, result, ..LeaveAnswer::default() };
        match (result, request.action) {
            (LeaveResult::Denied, _) => {
                let detail = format!("no proof of the token: leave through {name}");
                record_refusal("admin-auth-failed", b"", &peer, detail.as_bytes());
                return answer;
            }
            // A stop for a restart must not become a leave.
            (LeaveResult::Done, LeaveAction::Start) if !self.node.leaving() => {
                audit("leave");
                self.leave(now);
            }
            (LeaveResult::Done, LeaveAction::StartUrgent) => {
                audit("leave");
                self.leave_urgently(now);
            }
            (LeaveResult::Done, LeaveAction::Cancel) if self.node.leaving() => {
                audit("leave-cancel");
                self.node.cancel_leave(now);
            }
            _ => {}
        }
        if result == LeaveResult::Done && request.action.is_change() {
            // The next poll may come to this node's own admin port.
            self.publish_status(now);
        }
        let departure = self.node.departure().unwrap_or_default();
        if request.action == LeaveAction::Watch {
            self.status_publisher.view.set_departure_watched(!departure.finished);
        }
        LeaveAnswer {
            change_count: self.leave_relay.change_count,
            is_leaving: self.node.leaving(),
            slots_left: departure.slots_left,
            slots_without_other_replica: departure.slots_without_other_replica,
            stays_member: departure.stays_member,
            is_finished: departure.finished,
            blocked_because: departure.blocked_because,
            ..answer
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ME: NodeId = NodeId(7);

    fn request(action: LeaveAction, change_count: u64, token: Option<&str>) -> LeaveRequest {
        let mut request = LeaveRequest { number: 1, action, change_count, proof: Vec::new() };
        token.inspect(|token| request.sign(token, ME));
        request
    }

    #[test]
    fn a_node_with_a_token_needs_proof_of_it_or_a_cluster_key() {
        let token = Token::parse(b"the-current-token\nthe-previous-token").unwrap();
        for (given, has_key, expected) in [
            (None, false, LeaveResult::Denied),
            (None, true, LeaveResult::Denied),
            (Some("another-long-token"), false, LeaveResult::Denied),
            (Some("another-long-token"), true, LeaveResult::Done),
            (Some("the-current-token"), false, LeaveResult::Done),
            (Some("the-previous-token"), false, LeaveResult::Done),
        ] {
            let start = request(LeaveAction::Start, 0, given);
            let admit = |token| LeaveRelay::default().admit(&start, ME, token, has_key);
            assert_eq!([admit(Some(&token)), admit(None)], [expected, LeaveResult::Done]);
        }
    }

    #[test]
    fn a_start_that_arrives_again_after_a_cancellation_has_no_effect() {
        let mut relay = LeaveRelay::default();
        let mut admit = |action, count| relay.admit(&request(action, count, None), ME, None, false);
        assert_eq!(admit(LeaveAction::Start, 0), LeaveResult::Done);
        assert_eq!(admit(LeaveAction::Cancel, 1), LeaveResult::Done);
        assert_eq!(admit(LeaveAction::Start, 0), LeaveResult::Stale);
        assert_eq!(admit(LeaveAction::Query, 0), LeaveResult::Done);
    }
}
