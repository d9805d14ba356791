//! P1 to P3. Every message has a unique number, which rises in the order of sending.

use std::collections::{BTreeMap, BTreeSet};

use std::time::Duration;

use piccolo_schema::time::Moment;

use super::{Fate, Findings};

/// A sender waits at least this long for an answer before it skips a node.
const SKIP_TIME_MIN: Duration = Duration::from_millis(100);

/// One PUBLISH.
#[derive(Clone, Debug, Default)]
pub(crate) struct Message {
    pub(crate) channel: &'static str,
    /// The publisher's connection.
    pub(crate) connection: u64,
    /// It is part of a script or a transaction.
    pub(crate) is_atomic: bool,
    /// The list to which its number is pushed before it is published.
    pub(crate) log: Option<&'static str>,
    /// A subscriber did not find it in that list.
    pub(crate) was_early: bool,
    pub(crate) fate: Fate,
    pub(crate) sent_at: Moment,
    pub(crate) acknowledged_at: Option<Moment>,
}

/// One confirmed subscription to a channel or pattern.
#[derive(Debug)]
struct Subscription {
    name: &'static str,
    confirmed_at: Moment,
    /// When the client sent UNSUBSCRIBE.
    ended_at: Moment,
    /// When it was last seen in force, after a healed cluster had had time to report all losses.
    settled_at: Moment,
    received: BTreeSet<usize>,
}

/// One connection with subscriptions.
#[derive(Debug, Default)]
struct Subscriber {
    subscriptions: Vec<Subscription>,
    /// In the order of arrival.
    received: Vec<usize>,
    /// When it was last seen open in a healed cluster. It has missed no message until then.
    open_at: Moment,
}

/// The history of all messages.
#[derive(Debug, Default)]
pub(crate) struct Messages {
    pub(crate) sent: Vec<Message>,
    subscribers: BTreeMap<u64, Subscriber>,
}

impl Messages {
    pub(crate) fn on_subscribed(&mut self, connection: u64, name: &'static str, now: Moment) {
        let (ended_at, settled_at, received) = (Moment::NEVER, now, BTreeSet::new());
        let subscription = Subscription { name, confirmed_at: now, ended_at, settled_at, received };
        self.subscribers.entry(connection).or_default().subscriptions.push(subscription);
    }

    /// The names to which a connection is subscribed, the oldest first.
    pub(crate) fn names(&self, connection: u64) -> Vec<&'static str> {
        let all = self.subscribers.get(&connection).into_iter().flat_map(|it| &it.subscriptions);
        all.filter(|it| it.ended_at == Moment::NEVER).map(|it| it.name).collect()
    }

    pub(crate) fn on_unsubscribing(&mut self, connection: u64, name: &str, now: Moment) {
        if let Some(subscription) = self.latest(connection, name) {
            subscription.ended_at = now;
        }
    }

    /// Records a message that a connection got by its subscription to `name`.
    pub(crate) fn on_received(
        &mut self,
        (connection, name): (u64, &str),
        number: usize,
        findings: &mut Findings,
    ) {
        findings.count("messages received", 1);
        let is_match = matches(name, self.sent[number].channel);
        let is_new = self.latest(connection, name).is_some_and(|it| it.received.insert(number));
        findings.require(is_match && is_new, || {
            format!("P1: {connection} got {number} by {name} again, or without a subscription")
        });
        self.subscribers.entry(connection).or_default().received.push(number);
    }

    pub(crate) fn on_seen_open(&mut self, connection: u64, now: Moment) {
        self.subscribers.entry(connection).or_default().open_at = now;
    }

    /// A connection is still open, although any notice of a lost message would have arrived.
    pub(crate) fn on_settled(&mut self, connection: u64, now: Moment) {
        let subscriptions = &mut self.subscribers.entry(connection).or_default().subscriptions;
        for subscription in subscriptions.iter_mut().filter(|it| it.ended_at == Moment::NEVER) {
            subscription.settled_at = now;
        }
    }

    fn latest(&mut self, connection: u64, name: &str) -> Option<&mut Subscription> {
        self.subscribers.get_mut(&connection)?.subscriptions.iter_mut().rfind(|it| it.name == name)
    }

    /// Checks every subscriber. `logged` has the position of each message in its log.
    pub(crate) fn check(&self, logged: &BTreeMap<usize, usize>, findings: &mut Findings) {
        for (connection, subscriber) in &self.subscribers {
            self.check_gaps(*connection, subscriber, findings);
            self.check_committed(*connection, subscriber, logged, findings);
            for (index, number) in subscriber.received.iter().enumerate() {
                let message = &self.sent[*number];
                findings.require(message.fate != Fate::Refused, || {
                    format!("P1: {connection} got the refused {number} {message:?}")
                });
                let is_written = logged.contains_key(number) && !message.was_early;
                findings.require(message.log.is_none() || is_written, || {
                    format!("P2: {connection} got {number} {message:?} before its write")
                });
                let mut before = subscriber.received[..index].iter();
                let overtaker = before.find(|it| self.must_precede(*number, **it, logged));
                // A message that its sender has abandoned may arrive late, just before the close.
                let is_abandoned = message.acknowledged_at.is_some_and(|at| {
                    at.since(message.sent_at) > SKIP_TIME_MIN && at > subscriber.open_at
                });
                // A slot's leader sends an atomic message, not its connection's shard.
                let is_other = |it: &usize| {
                    let other = &self.sent[*it];
                    other.connection != message.connection || other.is_atomic || message.is_atomic
                };
                if is_abandoned && overtaker.is_some_and(is_other) {
                    findings.count("P3: late messages before a close", 1);
                    continue;
                }
                findings.violations.extend(overtaker.map(|it| {
                    let other = &self.sent[*it];
                    format!("P3: {connection} got {it} {other:?} before {number} {message:?}")
                }));
            }
        }
    }

    /// P1. A subscriber that misses a message is closed before its publisher's next one.
    fn check_gaps(&self, connection: u64, subscriber: &Subscriber, findings: &mut Findings) {
        for Subscription { name, confirmed_at, ended_at, received, .. } in &subscriber.subscriptions
        {
            let plain = received.iter().filter(|it| !self.sent[**it].is_atomic);
            let last_by_publisher: BTreeMap<u64, usize> =
                plain.map(|number| (self.sent[*number].connection, *number)).collect();
            let first = self.sent.partition_point(|it| it.sent_at < *confirmed_at);
            let later = self.sent.iter().enumerate().skip(first);
            for (number, message) in later.take_while(|(_, it)| it.sent_at < *ended_at) {
                let Some(at) = message.acknowledged_at.filter(|at| at < ended_at) else { continue };
                let is_passed = !message.is_atomic
                    && last_by_publisher.get(&message.connection) >= Some(&number);
                if matches(name, message.channel) && (at < subscriber.open_at || is_passed) {
                    findings.count("P1: deliveries required", 1);
                    findings.require(received.contains(&number), || {
                        format!("P1: {connection} missed {number} {message:?} on {name}")
                    });
                }
            }
        }
    }

    /// P1 for a transaction or script whose write is committed, whatever its client was told.
    fn check_committed(
        &self,
        connection: u64,
        subscriber: &Subscriber,
        logged: &BTreeMap<usize, usize>,
        findings: &mut Findings,
    ) {
        let committed = logged.keys().map(|number| (number, &self.sent[*number]));
        for (number, message) in committed.filter(|(_, it)| it.is_atomic) {
            for Subscription { name, confirmed_at, settled_at, received, .. } in
                &subscriber.subscriptions
            {
                if matches(name, message.channel)
                    && (*confirmed_at..*settled_at).contains(&message.sent_at)
                {
                    let is_unanswered = message.acknowledged_at.is_none();
                    findings.count("P1: deliveries required without a reply", is_unanswered.into());
                    findings.require(received.contains(number), || {
                        format!("P1: {connection} missed committed {number} {message:?} on {name}")
                    });
                }
            }
        }
    }

    /// P3: whether no subscriber may get `second` before `first`.
    fn must_precede(&self, first: usize, second: usize, logged: &BTreeMap<usize, usize>) -> bool {
        let (a, b) = (&self.sent[first], &self.sent[second]);
        let is_in_order = if a.is_atomic && b.is_atomic {
            a.log == b.log && logged.get(&first) < logged.get(&second)
        } else {
            a.connection == b.connection && first < second
        };
        a.acknowledged_at.is_some_and(|at| is_in_order || at < b.sent_at)
    }
}

/// Whether a name covers a channel. The only wildcard is a final `*`.
fn matches(name: &str, channel: &str) -> bool {
    name.strip_suffix('*').map_or(name == channel, |prefix| channel.starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Judges a subscriber that got these of two pipelined messages, of which `logged` were logged.
    fn judge(received: &[usize], stays_open: bool, logged: &[usize]) -> Findings {
        let (mut all, mut findings) = (Messages::default(), Findings::default());
        all.on_subscribed(7, "c*", Moment(1));
        let (sent_at, acknowledged_at) = (Moment(2), Some(Moment(3)));
        let log = Some("log");
        all.sent =
            vec![Message { channel: "c", log, sent_at, acknowledged_at, ..Message::default() }; 2];
        for number in received {
            all.on_received((7, "c*"), *number, &mut findings);
        }
        all.on_seen_open(7, Moment(if stays_open { 4 } else { 0 }));
        all.check(&logged.iter().copied().zip(0..).collect(), &mut findings);
        findings
    }

    #[test]
    fn a_subscriber_gets_each_message_once_or_is_closed() {
        assert!(judge(&[0, 1], true, &[0, 1]).violations.is_empty());
        assert!(judge(&[0], false, &[0, 1]).violations.is_empty());
        assert_eq!(judge(&[0], true, &[0, 1]).broken(), ["P1"]);
        assert_eq!(judge(&[1], false, &[0, 1]).broken(), ["P1"]);
        assert_eq!(judge(&[0, 1, 1], true, &[0, 1]).broken(), ["P1"]);
    }

    #[test]
    fn the_message_of_an_unanswered_transaction_is_required_once_it_has_committed() {
        let broken = |is_committed: bool, stays_open: bool| {
            let (mut all, mut findings) = (Messages::default(), Findings::default());
            all.on_subscribed(7, "c", Moment(1));
            let sent_at = Moment(2);
            all.sent =
                vec![Message { channel: "c", is_atomic: true, sent_at, ..Message::default() }];
            if stays_open {
                all.on_settled(7, Moment(3));
            }
            all.check(&is_committed.then_some((0, 0)).into_iter().collect(), &mut findings);
            findings.violations.len()
        };
        assert_eq!([broken(true, true), broken(true, false), broken(false, true)], [1, 0, 0]);
    }

    #[test]
    fn a_message_without_its_write_is_a_violation() {
        assert_eq!(judge(&[0, 1], true, &[0]).broken(), ["P2"]);
    }

    #[test]
    fn reordered_messages_are_a_violation() {
        assert_eq!(judge(&[1, 0], true, &[0, 1]).broken(), ["P3"]);
    }
}
