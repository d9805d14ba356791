//! Transport of status reports through a third member. The caller stores the reports, and decides
//! whom to ask and when to answer.

use piccolo_schema::ids::NodeId;

use super::Gossip;
use crate::protocol::message::Body;
use crate::protocol::report::Report;

impl Gossip {
    /// Asks `relay` for the report of `member`.
    pub fn request_report(&mut self, relay: NodeId, member: NodeId) {
        self.send_to_member(relay, Body::ReportRequest(member));
    }

    /// Takes the sender of a request, and the member whose report it wants. Call it before the next
    /// [`Self::receive`].
    pub fn take_report_request(&mut self) -> Option<(NodeId, NodeId)> {
        self.last_report_request.take()
    }

    /// Answers a request for the report of `member`.
    pub fn relay_report(&mut self, to: NodeId, member: NodeId, report: &Report) {
        self.send_to_member(to, Body::RelayedReport { member, report: Box::new(*report) });
    }

    /// Takes the member and the report of an answer. Call it before the next [`Self::receive`].
    pub fn take_relayed_report(&mut self) -> Option<(NodeId, Box<Report>)> {
        self.last_relayed_report.take()
    }

    fn send_to_member(&mut self, id: NodeId, body: Body) {
        if let Some(member) = self.table.with_id(id) {
            self.send(member.peer, id, body, Vec::new());
        }
    }
}
