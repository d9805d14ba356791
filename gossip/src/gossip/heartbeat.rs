//! Transport of the lease heartbeats. The caller decides when to send them and what an epoch means.
//! Heartbeats carry no membership updates, and change no member's state.
//!
//! Members normally get the short form, which can hold a reply and a request at once. It contains
//! no ids: one number that both ends can compute identifies sender, receiver and cluster. A member
//! that does not reply gets the long form, because another node may have its address by now and
//! must be able to see that the heartbeat is not for it.

use std::net::SocketAddr;

use piccolo_schema::ids::{ClusterId, NodeId};

use super::Gossip;
use crate::action::Event;
use crate::protocol::clock::ClockReading;
use crate::protocol::message::{Body, HeartbeatMessage, HeartbeatQuery, HeartbeatReply, Message};
use crate::protocol::reject::Reject;
use crate::protocol::report::Report;

impl Gossip {
    /// Sends a heartbeat to a member. The reply to a request arrives as
    /// [`Event::Supported`].
    pub fn send_heartbeat(&mut self, to: SocketAddr, id: NodeId, beat: HeartbeatMessage) {
        self.send_heartbeat_reply(to, id, beat, None, false);
    }

    /// Sends only the long form to this address. For simulations, where that form is too rare.
    pub fn force_long_heartbeats(&mut self, to: SocketAddr) {
        self.long_heartbeats_to = Some(to);
    }

    /// As [`Self::send_heartbeat`], with a clock reading and the length of the grant in the reply.
    pub fn send_heartbeat_reply(
        &mut self,
        to: SocketAddr,
        id: NodeId,
        beat: HeartbeatMessage,
        clock: Option<ClockReading>,
        is_grant_long: bool,
    ) {
        let reads_short = self.table.with_id(id).is_some() && self.long_heartbeats_to != Some(to);
        if reads_short && beat.question.is_none_or(|question| question.asks) {
            let pair_tag = sender_receiver_cluster_tag(self.id, id, self.cluster);
            let has_report = beat.question.is_some_and(|question| question.has_report);
            let report = has_report.then(|| Box::new(self.own_status_report));
            let beat = Box::new(beat);
            let body = Body::ShortHeartbeat { pair_tag, beat, clock, report, is_grant_long };
            self.send(to, id, body, Vec::new());
            return;
        }
        if let Some(HeartbeatReply { sent, epoch }) = beat.answer {
            let body = Body::LongHeartbeatReply { sent, epoch, clock, is_grant_long };
            self.send(to, id, body, Vec::new());
        }
        if let Some(HeartbeatQuery { sent, asks: requests_lease, .. }) = beat.question {
            self.send(
                to,
                id,
                Body::LongHeartbeat {
                    sent,
                    requests_lease,
                    report: Box::new(self.own_status_report),
                },
                Vec::new(),
            );
        }
    }

    /// Takes the clock reading that came with an [`Event::Supported`] by this member. Call it
    /// before the next [`Self::receive`].
    pub fn take_reply_clock(&mut self, by: NodeId) -> Option<ClockReading> {
        self.last_reply_clock.take_if(|(sender, _)| *sender == by).map(|(_, clock)| clock)
    }

    /// Whether the grant of an [`Event::Supported`] by this member is a long one. Call it before
    /// the next [`Self::receive`].
    pub fn is_reply_grant_long(&self, by: NodeId) -> bool {
        self.last_long_grant == Some(by)
    }

    /// Sets this node's status, which heartbeat requests carry.
    pub fn set_report(&mut self, report: &Report) {
        self.own_status_report = *report;
    }

    /// Takes the report that came with an [`Event::Heartbeat`] from this member. Call it
    /// before the next [`Self::receive`].
    pub fn take_request_report(&mut self, from: NodeId) -> Option<Report> {
        self.last_request_report.take_if(|(sender, _)| *sender == from).map(|(_, report)| report)
    }

    /// Turns a member's heartbeat into events for the caller.
    pub(super) fn handle_heartbeat(
        &mut self,
        (address, from): (SocketAddr, NodeId),
        beat: HeartbeatMessage,
    ) {
        // The reply first: it may make a request of our own unnecessary.
        if let Some(HeartbeatReply { sent, epoch }) = beat.answer {
            self.emit(Event::Supported { by: from, sent, epoch });
        }
        if let Some(question) = beat.question {
            self.emit(Event::Heartbeat { from, address, question });
        }
    }

    /// Fills in the ids and the sender's name, which a short heartbeat omits.
    ///
    /// # Errors
    ///
    /// The sender is not a known member, or the heartbeat is not for this instance.
    pub(super) fn resolve_short_heartbeat(&self, message: Message) -> Result<Message, Reject> {
        let Body::ShortHeartbeat { pair_tag: tag, .. } = message.body else { return Ok(message) };
        let id_prefix = tag ^ sender_receiver_cluster_tag(NodeId::NONE, self.id, self.cluster);
        let from = self.table.with_id_prefix(id_prefix).ok_or(Reject::Nameless)?;
        let (from, from_name) = (from.id, from.name.clone());
        Ok(Message { cluster: self.cluster, from, from_name, to: self.id, ..message })
    }
}

/// Identifies sender, receiver and cluster. Ids are random, so collisions are negligible.
const fn sender_receiver_cluster_tag(from: NodeId, to: NodeId, cluster: ClusterId) -> u64 {
    id_prefix(from.0) ^ id_prefix(to.0).rotate_left(21) ^ id_prefix(cluster.0).rotate_left(42)
}

/// The upper 64 bits of an id.
const fn id_prefix(id: u128) -> u64 {
    (id >> 64) as u64
}

#[cfg(test)]
mod tests {
    use piccolo_schema::time::{Moment, UnixMillis};

    use super::*;
    use crate::action::Action;
    use crate::gossip::merge::UpdateSource;
    use crate::gossip::tests::single_node_cluster;
    use crate::member::tests::member;
    use crate::protocol::report::tests::full_report;
    use crate::table::Table;

    const US: NodeId = NodeId(0xa << 120 | 1);
    const OTHER: NodeId = NodeId(0xb << 120 | 1);

    fn question(has_report: bool) -> HeartbeatQuery {
        HeartbeatQuery { sent: Moment(86_400_000_000), asks: true, has_report }
    }

    /// Two members of one cluster, of which the second has these features.
    fn two_members(is_long: bool) -> [Gossip; 2] {
        let (mut us, mut other) = (single_node_cluster("us"), single_node_cluster("other"));
        (us.id, other.id) = (US, OTHER);
        us.long_heartbeats_to = is_long.then(|| member("us", 1).peer);
        us.merge(Moment(1), OTHER, vec![member("other", OTHER.0)], UpdateSource::Gossip);
        other.merge(Moment(1), US, vec![member("us", US.0)], UpdateSource::Gossip);
        [us, other].map(|mut gossip| {
            while gossip.next_action().is_some() {}
            gossip
        })
    }

    fn datagrams(gossip: &mut Gossip) -> Vec<Vec<u8>> {
        let actions = std::iter::from_fn(|| gossip.next_action());
        let sent = actions.filter_map(|action| match action {
            Action::Send { datagram, .. } => Some(datagram),
            _ => None,
        });
        sent.collect()
    }

    fn deliver(gossip: &mut Gossip, datagrams: &[Vec<u8>]) -> Vec<Event> {
        let from = member("us", 1).peer;
        for datagram in datagrams {
            assert_eq!(gossip.receive(Moment(2), from, datagram), Ok(()));
        }
        let actions = std::iter::from_fn(|| gossip.next_action());
        let events = actions.filter_map(|action| match action {
            Action::Event(event) => Some(event),
            _ => None,
        });
        events.collect()
    }

    #[test]
    fn one_short_heartbeat_gives_the_same_events_as_two_long_ones() {
        let address = member("us", 1).peer;
        let answer = HeartbeatReply { sent: Moment(7000), epoch: 3 };
        for (is_long_form, count) in [(false, 1), (true, 2)] {
            let [mut us, mut other] = two_members(is_long_form);
            us.set_report(&full_report());
            let question = question(true);
            us.send_heartbeat(
                address,
                OTHER,
                HeartbeatMessage { question: Some(question), answer: Some(answer) },
            );
            let sent = datagrams(&mut us);
            assert_eq!(sent.len(), count);
            let HeartbeatReply { sent: asked, epoch } = answer;
            let events = [
                Event::Supported { by: US, sent: asked, epoch },
                Event::Heartbeat { from: US, address, question },
            ];
            assert_eq!(deliver(&mut other, &sent), events);
            assert_eq!(other.take_request_report(US), Some(full_report()));
        }
    }

    #[test]
    fn both_forms_of_a_reply_carry_a_clock_reading() {
        let reading = ClockReading {
            cluster_time: UnixMillis(1_700_000_000_000),
            system_ahead_millis: -86_400_000,
            has_jumped: true,
            is_unchecked: true,
            is_behind_wal: true,
        };
        let answer = Some(HeartbeatReply { sent: Moment(7000), epoch: 3 });
        let beat = HeartbeatMessage { question: None, answer };
        for is_long_form in [false, true] {
            let [mut us, mut other] = two_members(is_long_form);
            for clock in [Some(reading), None] {
                us.send_heartbeat_reply(member("us", 1).peer, OTHER, beat, clock, false);
                deliver(&mut other, &datagrams(&mut us));
                assert_eq!(other.take_reply_clock(US), clock);
            }
        }
    }

    #[test]
    fn both_forms_of_a_reply_tell_the_length_of_the_grant() {
        let answer = Some(HeartbeatReply { sent: Moment(7000), epoch: 3 });
        let beat = HeartbeatMessage { question: None, answer };
        for is_long_form in [false, true] {
            let [mut us, mut other] = two_members(is_long_form);
            for is_long in [true, false] {
                us.send_heartbeat_reply(member("us", 1).peer, OTHER, beat, None, is_long);
                deliver(&mut other, &datagrams(&mut us));
                assert_eq!(other.is_reply_grant_long(US), is_long);
            }
        }
    }

    /// Another node may have the address by now, and must be able to see which node is meant.
    #[test]
    fn an_unresponsive_member_gets_the_long_form() {
        let [mut us, mut other] = two_members(false);
        let question = Some(HeartbeatQuery { asks: false, ..question(false) });
        us.send_heartbeat(member("us", 1).peer, OTHER, HeartbeatMessage { question, answer: None });
        let sent = datagrams(&mut us);
        other.cluster = ClusterId(0xd << 120);
        let from = member("us", 1).peer;
        let foreign = Err(Reject::ForeignCluster { cluster: us.cluster() });
        assert_eq!(other.receive(Moment(2), from, &sent[0]), foreign);
        assert_eq!(datagrams(&mut other).len(), 1, "it introduces itself");
    }

    /// Every pair of nodes exchanges these constantly: with 100 nodes, the budget is about 150
    /// bytes per second and peer.
    #[test]
    fn a_heartbeat_of_a_node_that_runs_for_a_day_takes_some_thirty_bytes() {
        let [mut us, _] = two_members(false);
        let (question, answer) =
            (question(false), HeartbeatReply { sent: Moment(90_000_000_000), epoch: 1 });
        for (question, answer, bytes_max) in [
            (Some(question), None, 34),
            (Some(question), Some(answer), 40),
            (None, Some(answer), 34),
        ] {
            us.send_heartbeat(member("us", 1).peer, OTHER, HeartbeatMessage { question, answer });
            let bytes = datagrams(&mut us)[0].len();
            assert!(bytes <= bytes_max, "{question:?}, {answer:?}: {bytes} bytes");
        }
    }

    #[test]
    fn a_short_heartbeat_with_a_wrong_sender_receiver_or_cluster_is_dropped() {
        let [mut us, mut other] = two_members(false);
        let beat = HeartbeatMessage { question: Some(question(false)), answer: None };
        us.send_heartbeat(member("us", 1).peer, OTHER, beat);
        let sent = datagrams(&mut us);
        let dropped = |change: &dyn Fn(&mut Gossip)| {
            let mut changed = other.clone();
            change(&mut changed);
            changed.receive(Moment(2), member("us", 1).peer, &sent[0]) == Err(Reject::Nameless)
        };
        assert!(dropped(&|other| other.id = NodeId(0xc << 120)));
        assert!(dropped(&|other| other.cluster = ClusterId(0xd << 120)));
        assert!(dropped(&|other| other.table = Table::default()));
        assert_eq!(deliver(&mut other, &sent).len(), 1, "the intended instance accepts it");
    }
}
