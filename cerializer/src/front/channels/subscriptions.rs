//! The topics of all clients, and their state on the shared connection. No I/O.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use piccolo_client::pubsub::{Incoming, Topic};
use tokio::sync::Notify;

use super::backlog::{Backlog, TopicId};
use crate::front::errors::problem_from_pubsub_error;
use crate::http::channel::Format;
use crate::http::problem::{Kind, Problem};
use crate::resp::Commands;

/// Identifies one of the HTTP clients that share the Pub/Sub connection.
pub(super) type ClientId = u64;

/// The subscriptions that clients need, and the commands that establish them.
#[derive(Debug, Default)]
pub(super) struct Subscriptions {
    pub(super) backlog: Backlog,
    /// Rises with each lost connection. A client that sees it change may have missed messages.
    pub(super) lost_connection_count: u64,
    /// Why the latest attempt to connect has failed, if it has.
    pub(super) connect_problem: Option<Problem>,
    /// The commands that are still to be written.
    pub(super) unsent: Commands,
    topics: BTreeMap<Topic, TopicState>,
    /// For each unanswered command, the topic that it subscribes to, if any. `None` without a
    /// connection.
    unanswered: Option<VecDeque<Option<(Topic, TopicId)>>>,
    last_topic_id: TopicId,
}

/// One channel or pattern that HTTP clients are subscribed to.
#[derive(Debug)]
struct TopicState {
    /// The backlog has its events in each [`Format`] under this id and the following ones.
    id: TopicId,
    status: Status,
    /// The subscribed clients, each with its format and the handle that wakes its task.
    clients: BTreeMap<ClientId, (Format, Rc<Notify>)>,
}

/// The state of the SUBSCRIBE or PSUBSCRIBE command for one topic.
#[derive(PartialEq, Debug)]
enum Status {
    /// Still to be sent: the topic is new, the connection is down, or an attempt must be repeated.
    Unsent,
    Unconfirmed,
    Confirmed,
    Refused(Problem),
}

impl Subscriptions {
    /// Whether no client is subscribed to any topic.
    pub(super) fn is_empty(&self) -> bool {
        self.topics.is_empty()
    }

    pub(super) fn has_unanswered_commands(&self) -> bool {
        self.unanswered.as_ref().is_some_and(|unanswered| !unanswered.is_empty())
    }

    /// Adds a client to `topic`, and subscribes to the topic if necessary. `wakeup` is notified of
    /// the topic's messages and of changes to its status.
    pub(super) fn join(
        &mut self,
        topic: &Topic,
        client: ClientId,
        format: Format,
        wakeup: Rc<Notify>,
    ) -> TopicId {
        let state = self.topics.entry(topic.clone()).or_insert_with(|| {
            self.last_topic_id += Format::ALL.len() as u64;
            for format in Format::ALL {
                self.backlog.add_topic(self.last_topic_id + format as u64);
            }
            TopicState { id: self.last_topic_id, status: Status::Unsent, clients: BTreeMap::new() }
        });
        state.clients.insert(client, (format, wakeup));
        let id = state.id + format as u64;
        if matches!(state.status, Status::Unsent | Status::Refused(_)) {
            state.status = Status::Unsent;
            self.subscribe(topic);
        }
        id
    }

    /// Removes a client from `topic`, and unsubscribes if it was the last.
    pub(super) fn leave(&mut self, topic: &Topic, client: ClientId) {
        let Some(state) = self.topics.get_mut(topic) else { return };
        state.clients.remove(&client);
        if state.clients.is_empty() {
            for format in Format::ALL {
                self.backlog.remove_topic(state.id + format as u64);
            }
            self.topics.remove(topic);
            self.send(&topic.unsubscribe_command(), None);
        }
    }

    /// Whether the node has confirmed `topic` on the current connection. Fails if it has refused.
    pub(super) fn is_confirmed(&self, topic: &Topic) -> Result<bool, Problem> {
        match self.topics.get(topic).map(|state| &state.status) {
            Some(Status::Refused(problem)) => Err(problem.clone()),
            status => Ok(status == Some(&Status::Confirmed)),
        }
    }

    /// Starts on a new connection to a node: clears the last error, and subscribes to every topic.
    pub(super) fn on_connected(&mut self) {
        (self.unanswered, self.connect_problem) = (Some(VecDeque::new()), None);
        self.subscribe_unsent_topics();
    }

    /// Records why no node could be reached, and wakes all clients so that they see it.
    pub(super) fn on_connect_failed(&mut self, problem: Problem) {
        self.connect_problem = Some(problem);
        self.wake_all();
    }

    /// Counts a lost connection, drops its commands, marks all topics unsent, and wakes clients.
    pub(super) fn on_disconnected(&mut self) {
        self.lost_connection_count += 1;
        (self.unanswered, self.unsent) = (None, Commands::default());
        self.topics.values_mut().for_each(|state| state.status = Status::Unsent);
        self.wake_all();
    }

    /// Periodic work: repeats the subscriptions that have failed temporarily, and pings the node
    /// unless it already owes a reply.
    pub(super) fn on_tick(&mut self) {
        self.subscribe_unsent_topics();
        if !self.has_unanswered_commands() {
            self.send(&[b"PING"], None);
        }
    }

    /// Stores a message, or applies a reply to its topic. Fails if another node should be tried.
    pub(super) fn on_incoming(&mut self, incoming: Incoming<'_>) -> Result<(), String> {
        if let Incoming::Message { pattern, channel, payload } = incoming {
            let topic = match pattern {
                Some(pattern) => Topic::Pattern(pattern.to_vec()),
                None => Topic::Channel(channel.to_vec()),
            };
            if let Some(state) = self.topics.get(&topic) {
                let is_used =
                    |format: &Format| state.clients.values().any(|(own, _)| own == format);
                for format in Format::ALL.into_iter().filter(is_used) {
                    self.backlog
                        .push(state.id + format as u64, format.message(pattern, channel, payload));
                }
                state.wake_clients();
            }
            return Ok(());
        }
        let command = self.unanswered.as_mut().and_then(VecDeque::pop_front);
        let Some((topic, id)) = command.ok_or("a reply without a command")? else { return Ok(()) };
        let status = match incoming {
            Incoming::Error(why) => Status::after_error(problem_from_pubsub_error(why)),
            _ => Status::Confirmed,
        };
        // The topic may have been removed and added again since the command was sent.
        if let Some(state) = self.topics.get_mut(&topic).filter(|state| state.id == id) {
            state.status = status;
            state.wake_clients();
        }
        // A node that finds no leader for any topic may be in a minority.
        match incoming {
            Incoming::Error(why) if self.topics.values().all(TopicState::is_unsent) => {
                Err(String::from_utf8_lossy(why).into_owned())
            }
            _ => Ok(()),
        }
    }

    pub(super) fn wake_all(&self) {
        self.topics.values().for_each(TopicState::wake_clients);
    }

    fn subscribe_unsent_topics(&mut self) {
        let unsent = self.topics.iter().filter(|(_, state)| state.is_unsent());
        let topics: Vec<Topic> = unsent.map(|(topic, _)| topic.clone()).collect();
        for topic in &topics {
            self.subscribe(topic);
        }
    }

    /// Queues the topic's subscribe command and marks it unconfirmed, if there is a connection.
    fn subscribe(&mut self, topic: &Topic) {
        if let Some(state) = self.topics.get_mut(topic)
            && self.unanswered.is_some()
        {
            state.status = Status::Unconfirmed;
            let id = state.id;
            self.send(&topic.subscribe_command(), Some((topic.clone(), id)));
        }
    }

    /// Queues a command, unless there is no connection.
    fn send(&mut self, command: &[&[u8]], subscribes_to: Option<(Topic, TopicId)>) {
        if let Some(unanswered) = &mut self.unanswered {
            unanswered.push_back(subscribes_to);
            self.unsent.push(command);
        }
    }
}

impl Status {
    /// The status after an error reply. A subscription that has found no leader is sent again.
    fn after_error(problem: Problem) -> Self {
        match problem.kind {
            Kind::NotServed | Kind::OutcomeUnknown => Self::Unsent,
            _ => Self::Refused(problem),
        }
    }
}

impl TopicState {
    fn is_unsent(&self) -> bool {
        self.status == Status::Unsent
    }

    fn wake_clients(&self) {
        self.clients.values().for_each(|(_, wakeup)| wakeup.notify_one());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NO_LEADER: Incoming<'_> = Incoming::Error(b"CLUSTERDOWN no leader");

    fn connected_with(names: [&str; 2]) -> (Subscriptions, [Topic; 2]) {
        let mut subscriptions = Subscriptions::default();
        subscriptions.on_connected();
        let topics = names.map(|name| Topic::Channel(name.into()));
        for topic in &topics {
            subscriptions.join(topic, 1, Format::Json, Rc::default());
        }
        (subscriptions, topics)
    }

    #[test]
    fn a_confirmation_from_before_an_unsubscribe_does_not_count() {
        let (mut subscriptions, [topic, _]) = connected_with(["a", "b"]);
        subscriptions.leave(&topic, 1);
        subscriptions.join(&topic, 2, Format::Json, Rc::default());
        for is_confirmed in [false, false, false, true] {
            subscriptions.on_incoming(Incoming::Other).unwrap();
            assert_eq!(subscriptions.is_confirmed(&topic), Ok(is_confirmed));
        }
    }

    #[test]
    fn a_topic_without_a_leader_is_repeated_and_does_not_interrupt_the_others() {
        let (mut subscriptions, topics) = connected_with(["a", "b"]);
        subscriptions.on_incoming(Incoming::Other).unwrap();
        subscriptions.on_incoming(NO_LEADER).unwrap();
        assert_eq!(
            topics.each_ref().map(|it| subscriptions.is_confirmed(it)),
            [Ok(true), Ok(false)]
        );
        subscriptions.on_tick();
        subscriptions.on_incoming(Incoming::Other).unwrap();
        assert_eq!(subscriptions.is_confirmed(&topics[1]), Ok(true));
    }

    #[test]
    fn a_node_that_finds_no_leader_for_any_topic_is_replaced() {
        let (mut subscriptions, _) = connected_with(["a", "b"]);
        assert!(subscriptions.on_incoming(NO_LEADER).is_ok());
        assert!(subscriptions.on_incoming(NO_LEADER).is_err());
    }
}
