//! Heartbeats: carried for the caller, who says when, and who knows what an epoch means. They say
//! nothing of members, and change none.
//!
//! Nodes that know it are sent the short form, which may answer and ask at once. It names nobody:
//! one number stands for sender, receiver and cluster, and both ends know it. Whoever does not
//! answer is asked in the long form: it may be another by now, and has to hear who is meant.

use std::net::SocketAddr;

use piccolo_schema::features::SHORT_HEARTBEATS;
use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::time::Moment;

use crate::Report;
use crate::action::Event;
use crate::gossip::Gossip;
use crate::message::{Body, Message};
use crate::reject::Reject;

/// What one member says to another: it asks, answers, or does both at once.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Beat {
    /// Do you hear me?
    pub question: Option<Question>,
    /// You are heard.
    pub answer: Option<Answer>,
}

/// Asks a member for an answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Question {
    /// The sender's time, which comes back with the answer: in whole milliseconds, and not zero.
    pub sent: Moment,
    /// It asks for support, too: who does not answer is not asked for that.
    pub asks: bool,
    /// How the sender is; `None`: as the receiver has heard already.
    pub report: Option<Report>,
}

/// Answers a question.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Answer {
    /// When the question was sent.
    pub sent: Moment,
    /// Under which epoch the receiver is supported; zero: it is only heard.
    pub epoch: u64,
}

impl Gossip {
    /// Says something to a member. The answer to a question comes back as
    /// [`crate::Event::Supported`].
    pub fn send_beat(&mut self, to: SocketAddr, id: NodeId, beat: Beat) {
        let known = self.table.with_id(id);
        let reads_short = known.is_some_and(|member| member.features & SHORT_HEARTBEATS != 0);
        if reads_short && beat.question.is_none_or(|question| question.asks) {
            let pair = pair(self.id, id, self.cluster);
            self.send(to, id, Body::Beat { pair, beat }, Vec::new());
            return;
        }
        if let Some(Answer { sent, epoch }) = beat.answer {
            self.send(to, id, Body::Support { sent, epoch }, Vec::new());
        }
        if let Some(Question { sent, asks, .. }) = beat.question {
            self.send(to, id, Body::Heartbeat { sent, asks, report: self.report }, Vec::new());
        }
    }

    /// Says how this node is, with every heartbeat in the long form.
    pub fn set_report(&mut self, report: Report) {
        self.report = report;
    }

    /// Passes on what a member said.
    #[expect(clippy::large_types_passed_by_value, reason = "the report is kept")]
    pub(crate) fn hear_beat(&mut self, (address, from): (SocketAddr, NodeId), beat: Beat) {
        // First what may make a question of our own needless.
        if let Some(Answer { sent, epoch }) = beat.answer {
            self.event(Event::Supported { by: from, sent, epoch });
        }
        if let Some(question) = beat.question {
            self.event(Event::Heartbeat { from, address, question });
        }
    }

    /// A message with the names that its short form left out.
    ///
    /// # Errors
    ///
    /// It is not from a member that is known here to this very life of ours.
    pub(crate) fn with_names(&self, message: Message) -> Result<Message, Reject> {
        let Body::Beat { pair: said, .. } = message.body else { return Ok(message) };
        let half = said ^ pair(NodeId::NONE, self.id, self.cluster);
        let from = self.table.with_half(half).ok_or(Reject::Nameless)?;
        let (from, from_name) = (from.id, from.name.clone());
        Ok(Message { cluster: self.cluster, from, from_name, to: self.id, ..message })
    }
}

/// Stands for who speaks to whom, in which cluster. Ids are drawn: no other three have the same.
const fn pair(from: NodeId, to: NodeId, cluster: ClusterId) -> u64 {
    half(from.0) ^ half(to.0).rotate_left(21) ^ half(cluster.0).rotate_left(42)
}

/// The upper half of an id.
pub(crate) const fn half(id: u128) -> u64 {
    (id >> 64) as u64
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::action::Action;
    use crate::claims::Source;
    use crate::member::Member;
    use crate::member::tests::{alone, member};
    use crate::report::tests::full_report;

    const US: NodeId = NodeId(0xa << 120 | 1);
    const OTHER: NodeId = NodeId(0xb << 120 | 1);

    #[expect(clippy::large_types_passed_by_value, reason = "the report is kept")]
    fn question(report: Option<Report>) -> Question {
        Question { sent: Moment(86_400_000_000), asks: true, report }
    }

    /// Two members of one cluster, of which the second has these features.
    fn two(features: u64) -> [Gossip; 2] {
        let (mut us, mut other) = (alone("us"), alone("other"));
        (us.id, other.id) = (US, OTHER);
        let theirs = Member { features, ..member("other", OTHER.0) };
        us.merge(Moment(1), OTHER, vec![theirs], Source::News);
        other.merge(Moment(1), US, vec![member("us", US.0)], Source::News);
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

    fn heard(gossip: &mut Gossip, datagrams: &[Vec<u8>]) -> Vec<Event> {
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
    fn who_knows_the_short_form_hears_the_same_in_one_datagram_as_others_in_two() {
        let address = member("us", 1).peer;
        let answer = Answer { sent: Moment(7000), epoch: 3 };
        for (features, count) in [(SHORT_HEARTBEATS, 1), (0, 2)] {
            let [mut us, mut other] = two(features);
            us.set_report(full_report());
            let question = question(Some(full_report()));
            us.send_beat(address, OTHER, Beat { question: Some(question), answer: Some(answer) });
            let sent = datagrams(&mut us);
            assert_eq!(sent.len(), count);
            let Answer { sent: asked, epoch } = answer;
            let events = [
                Event::Supported { by: US, sent: asked, epoch },
                Event::Heartbeat { from: US, address, question },
            ];
            assert_eq!(heard(&mut other, &sent), events);
        }
    }

    /// Another node may live there now: what it hears has to tell it who is looked for.
    #[test]
    fn who_does_not_answer_is_asked_by_name() {
        let [mut us, mut other] = two(SHORT_HEARTBEATS);
        let question = Some(Question { asks: false, ..question(None) });
        us.send_beat(member("us", 1).peer, OTHER, Beat { question, answer: None });
        let sent = datagrams(&mut us);
        other.cluster = ClusterId(0xd << 120);
        let from = member("us", 1).peer;
        let foreign = Err(Reject::ForeignCluster { cluster: us.cluster() });
        assert_eq!(other.receive(Moment(2), from, &sent[0]), foreign);
        assert_eq!(datagrams(&mut other).len(), 1, "it introduces itself");
    }

    /// What all nodes say to each other all the time: a hundred of them have some 150 bytes a
    /// second for each other one.
    #[test]
    fn a_heartbeat_of_a_node_that_runs_for_a_day_takes_some_thirty_bytes() {
        let [mut us, _] = two(SHORT_HEARTBEATS);
        let (question, answer) =
            (question(None), Answer { sent: Moment(90_000_000_000), epoch: 1 });
        for (question, answer, bytes_max) in [
            (Some(question), None, 34),
            (Some(question), Some(answer), 40),
            (None, Some(answer), 34),
        ] {
            us.send_beat(member("us", 1).peer, OTHER, Beat { question, answer });
            let bytes = datagrams(&mut us)[0].len();
            assert!(bytes <= bytes_max, "{question:?}, {answer:?}: {bytes} bytes");
        }
    }

    #[test]
    fn a_short_heartbeat_to_another_life_or_cluster_or_of_a_stranger_is_dropped() {
        let [mut us, mut other] = two(SHORT_HEARTBEATS);
        let beat = Beat { question: Some(question(None)), answer: None };
        us.send_beat(member("us", 1).peer, OTHER, beat);
        let sent = datagrams(&mut us);
        let dropped = |change: &dyn Fn(&mut Gossip)| {
            let mut changed = other.clone();
            change(&mut changed);
            changed.receive(Moment(2), member("us", 1).peer, &sent[0]) == Err(Reject::Nameless)
        };
        assert!(dropped(&|other| other.id = NodeId(0xc << 120)));
        assert!(dropped(&|other| other.cluster = ClusterId(0xd << 120)));
        assert!(dropped(&|other| other.table = crate::table::Table::default()));
        assert_eq!(heard(&mut other, &sent).len(), 1, "but not to this one");
    }
}
