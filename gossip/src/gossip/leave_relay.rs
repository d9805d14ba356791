//! Transport of an operator's leave requests and their answers. The caller authorizes, repeats and
//! answers them. A node that has left still sends and receives them, to report the outcome.

use piccolo_schema::ids::NodeId;

use super::Gossip;
use crate::protocol::leave::LeaveMessage;
use crate::protocol::message::{Body, Message};
use crate::protocol::reject::Reject;

impl Gossip {
    /// Sends `message` to a member.
    pub fn send_leave_message(&mut self, to: NodeId, message: LeaveMessage) {
        if let Some(member) = self.table.with_id(to) {
            self.send(member.peer, to, Body::Leave(message), Vec::new());
        }
    }

    /// Takes a message, and its sender. Call it before the next [`Self::receive`].
    pub fn take_leave_message(&mut self) -> Option<(NodeId, LeaveMessage)> {
        self.last_leave_message.take()
    }

    /// Keeps `leave` for the caller, if a listed member has addressed it to this instance.
    pub(super) fn receive_leave_message(
        &mut self,
        message: &Message,
        leave: &LeaveMessage,
    ) -> Result<(), Reject> {
        if message.to != self.id {
            return Err(Reject::NotForUs { to: message.to });
        }
        if message.cluster != self.cluster || self.table.with_id(message.from).is_none() {
            return Err(Reject::NoCluster);
        }
        self.last_leave_message = Some((message.from, leave.clone()));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use piccolo_schema::ids::ClusterId;
    use piccolo_schema::time::Moment;

    use super::*;
    use crate::gossip::merge::UpdateSource;
    use crate::gossip::tests::single_node_cluster;
    use crate::member::tests::member;
    use crate::protocol::credentials::Credentials;
    use crate::protocol::leave::LeaveAnswer;

    fn answer() -> LeaveMessage {
        LeaveMessage::Answer(LeaveAnswer::default())
    }

    #[test]
    fn a_node_that_has_left_hears_only_its_members() {
        let (mut gossip, known, now) = (single_node_cluster("me"), member("x", 9), Moment(1));
        gossip.merge(now, known.id, vec![known.clone()], UpdateSource::Gossip);
        gossip.finish_leave(now);
        let valid = Message {
            cluster: gossip.cluster(),
            from: known.id,
            from_name: known.name,
            to: gossip.id,
            updates: Vec::new(),
            body: Body::Leave(answer()),
            credentials: Credentials::default(),
        };
        for (message, is_heard) in [
            (Message { cluster: ClusterId(7), ..valid.clone() }, false),
            (Message { from: NodeId(10), ..valid.clone() }, false),
            (Message { to: NodeId::NONE, ..valid.clone() }, false),
            (valid, true),
        ] {
            assert_eq!(gossip.dispatch(now, known.peer, message).is_ok(), is_heard);
            assert_eq!(gossip.take_leave_message(), is_heard.then(|| (known.id, answer())));
        }
    }
}
