//! The connections of the messaging and transaction clients, and the timing of their commands.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use piccolo_schema::time::Moment;

use super::caches::{CacheMode, CacheRequest};
use super::channels::ChannelRequest;
use super::checks::elements::{Elements, Wait};
use super::checks::messages::Messages;
use super::checks::staleness::{Cached, Counters};
use super::checks::{Fate, Findings};
use super::workers::JOBS;
use crate::network::End;
use crate::reply::{self, Value};
use crate::timeline::{Event, InstanceId, Timeline};
use crate::transactions::Pending;
use crate::world::World;

/// The number of the first messaging client in events and connections. Lower numbers are those of
/// [`World::clients`].
pub(crate) const FIRST_CLIENT: usize = 1 << 16;

/// Think times in microseconds. Races need commands in flight when a fault begins, but at other
/// times a high rate would only cost CPU.
const BURST_THINK_MICROS: (u64, u64) = (20, 2500);
const CALM_THINK_MICROS: (u64, u64) = (1000, 1_000_000);

/// What a client does.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Role {
    Producer,
    Waiter,
    Unblocker,
    /// Pushes the jobs of the workers, and starts their pops.
    Dispatcher,
    Worker,
    Publisher,
    Subscriber,
    /// Changes the keys that are cached.
    Writer,
    Cache(CacheMode),
    /// Gets the invalidations of the next client, whose mode is REDIRECT.
    RedirectTarget,
    /// Runs the workload of [`crate::transactions`].
    Transactions,
    /// Reads only the keys of transactions that have just got `UNKNOWN`.
    Reader,
    /// Sends only the commands of the audit.
    Auditor,
}

/// A command without a reply yet.
#[derive(Debug)]
pub(crate) enum Request {
    /// Its reply tells nothing.
    Other,
    ClientId,
    Push(Vec<usize>),
    Wait(Wait),
    StartWorkers,
    Channel(ChannelRequest),
    Cache(CacheRequest),
    Transaction(Pending),
    /// The audit reads its reply.
    Audit,
}

/// The state of a client that ends with its connection.
#[derive(Debug)]
pub(crate) struct Connection {
    pub(super) id: u64,
    pub(super) node: InstanceId,
    pub(crate) is_resp3: bool,
    pub(super) client_id: Option<i64>,
    pub(crate) requests: VecDeque<Request>,
    /// The client has disconnected. It still counts the replies that were written to the socket,
    /// because a node cannot know whether those arrive.
    pub(super) is_closing: bool,
    /// CLIENT UNBLOCK has named it.
    pub(super) may_be_unblocked: bool,
    /// Its invalidations are set up.
    pub(super) is_tracking: bool,
    pub(super) cache: BTreeMap<&'static str, Cached>,
    pub(super) audit_reply: Option<Value>,
    inbox: Vec<u8>,
    outbox: Vec<u8>,
}

#[derive(Debug)]
pub(super) struct Client {
    pub(super) role: Role,
    pub(super) connection: Option<Connection>,
    wake_at: Moment,
}

/// All messaging clients, and what they have seen.
#[derive(Debug, Default)]
pub(crate) struct Clients {
    pub(super) all: Vec<Client>,
    pub(super) elements: Elements,
    pub(super) messages: Messages,
    pub(super) counters: Counters,
    pub(crate) findings: Findings,
    /// The last entry that XREAD returned from each stream: its id and its element.
    pub(super) cursors: BTreeMap<&'static str, (String, usize)>,
    /// The auditors that wait on one key through the faults, with their times of arrival.
    pub(super) line: Vec<(usize, Moment)>,
    /// A cut or a pause has held up data between nodes since those auditors arrived.
    pub(crate) were_links_slow: bool,
    pub(crate) is_paused: bool,
    pub(super) uses_scripts: bool,
    database: u8,
    /// The probability that a client disconnects when it wakes.
    disconnect_chance: f64,
    burst_until: Moment,
}

impl Clients {
    /// Creates the given number of paused clients for each role.
    pub(crate) fn new(roles: &[(Role, usize)], database: u8, time: &mut Timeline) -> Self {
        let disconnect_chance = [0.0, 0.02, 0.15][time.random_below(3)];
        let mut clients = Self { is_paused: true, database, disconnect_chance, ..Self::default() };
        for &(role, count) in roles {
            clients.add(role, count);
        }
        clients
    }

    /// The connected clients that have a role.
    pub(crate) fn connected(&self, role: Role) -> Vec<usize> {
        let fits = |client: &Client| client.role == role && client.connection.is_some();
        (0..self.all.len()).filter(|index| fits(&self.all[*index])).collect()
    }

    pub(super) fn add(&mut self, role: Role, count: usize) {
        self.all.extend((0..count).map(|_| Client {
            role,
            connection: None,
            wake_at: Moment::NEVER,
        }));
    }
}

impl World {
    /// Adds the clients, paused.
    pub(crate) fn add_messaging_clients(&mut self) {
        let roles = [
            (Role::Auditor, 4),
            (Role::Producer, 3),
            (Role::Waiter, 7),
            (Role::Unblocker, 1),
            (Role::Publisher, 3),
            (Role::Subscriber, 4),
            (Role::Writer, 1),
            (Role::Cache(CacheMode::Default), 1),
            (Role::Cache(CacheMode::Broadcast), 1),
            (Role::RedirectTarget, 1),
            (Role::Cache(CacheMode::Redirect), 1),
        ];
        let uses_scripts = self.time.chance(0.5);
        let database = if self.time.chance(0.1) { 16 } else { 0 };
        self.messaging = Clients { uses_scripts, ..Clients::new(&roles, database, &mut self.time) };
    }

    /// Makes all clients send at a high rate for `span` from now.
    pub(crate) fn begin_messaging_burst(&mut self, span: Duration) {
        self.messaging.burst_until = self.time.now + span;
        (0..self.messaging.all.len()).for_each(|index| self.think(index));
    }

    fn think(&mut self, index: usize) {
        let is_burst = self.time.now < self.messaging.burst_until;
        self.wake_within(index, if is_burst { BURST_THINK_MICROS } else { CALM_THINK_MICROS });
    }

    /// Wakes a client after a random number of microseconds, unless it wakes sooner.
    pub(super) fn wake_within(&mut self, index: usize, (least, most): (u64, u64)) {
        let at = self.time.now + self.time.random_micros(least..=most);
        if at < self.messaging.all[index].wake_at {
            self.messaging.all[index].wake_at = at;
            self.time.schedule(at, Event::Client(FIRST_CLIENT + index));
        }
    }

    pub(crate) fn wake_messaging_client(&mut self, index: usize) {
        let client = &mut self.messaging.all[index];
        if client.wake_at != self.time.now {
            return;
        }
        client.wake_at = Moment::NEVER;
        let role = client.role;
        if self.messaging.is_paused || role == Role::Auditor {
            return;
        }
        self.think(index);
        let Some(connection) = &self.messaging.all[index].connection else {
            return self.connect_messaging_client(index);
        };
        // Subscribers and caches are judged only if they stay connected for a while.
        let chance = match role {
            Role::Waiter => self.messaging.disconnect_chance,
            Role::Worker if !connection.requests.is_empty() => 0.2,
            _ => self.messaging.disconnect_chance * 0.05,
        };
        if self.time.chance(chance) {
            self.disconnect(index);
        } else if connection.requests.is_empty() && !connection.is_closing {
            match role {
                Role::Producer => self.produce(index),
                Role::Waiter => self.wait(index),
                Role::Unblocker => self.unblock(index),
                Role::Publisher => self.publish(index),
                Role::Subscriber => self.change_subscriptions(index),
                Role::Writer => self.change_counter(index),
                Role::Cache(mode) => self.fill_cache(index, mode),
                Role::RedirectTarget => self.subscribe_to_invalidations(index),
                Role::Transactions => self.begin_transaction(index),
                Role::Dispatcher => self.dispatch_jobs(index),
                // During a fault, the dispatcher may wait long for its replies.
                Role::Worker if self.time.chance(0.1) => self.start_workers(&JOBS),
                Role::Auditor | Role::Worker | Role::Reader => {}
            }
            self.flush_commands(index);
            // A killed client does not wait for the replies to its pipeline.
            if self.time.chance(self.messaging.disconnect_chance * 0.05) {
                self.disconnect(index);
            }
        }
    }

    /// Connects a client to a random node, if one accepts clients.
    pub(super) fn connect_messaging_client(&mut self, index: usize) {
        let role = self.messaging.all[index].role;
        let running = self.hosts.iter().filter_map(|host| host.instance.as_ref());
        let open = running.filter(|it| !it.node.leaving() && it.stopping_since.is_none());
        let mut nodes: Vec<InstanceId> = open.map(|instance| instance.id).collect();
        if role == Role::Cache(CacheMode::Redirect) {
            let target = self.messaging.all[index - 1].connection.as_ref();
            nodes.retain(|node| target.is_some_and(|it| it.is_tracking && it.node == *node));
        }
        if nodes.is_empty() {
            return;
        }
        let workers =
            self.messaging.all.iter().filter(|it| role == Role::Worker && it.role == role);
        let shared = workers
            .filter_map(|it| Some(it.connection.as_ref()?.node))
            .find(|it| nodes.contains(it));
        let node = shared.unwrap_or_else(|| self.pick(&nodes));
        let is_resp3 = match role {
            Role::Cache(CacheMode::Default | CacheMode::Broadcast) => true,
            _ => role != Role::Auditor && self.time.chance(0.5),
        };
        self.messaging.all[index].connection = Some(Connection {
            id: self.network.open(&mut self.time, End::Client(FIRST_CLIENT + index), node.host),
            node,
            is_resp3,
            client_id: None,
            requests: VecDeque::new(),
            is_closing: false,
            may_be_unblocked: false,
            is_tracking: false,
            cache: BTreeMap::new(),
            audit_reply: None,
            inbox: Vec::new(),
            outbox: Vec::new(),
        });
        self.log_connection(index, "opens");
        if is_resp3 {
            self.send(index, "HELLO 3", Request::Other);
        }
        self.send(index, &format!("SELECT {}", self.messaging.database), Request::Other);
        self.send(index, "CLIENT ID", Request::ClientId);
        self.flush_commands(index);
    }

    /// Violations of P1 to P3 name connections, so the log says where and when those were open.
    fn log_connection(&mut self, index: usize, event: &str) {
        let (now, client) = (self.time.now, &self.messaging.all[index]);
        if let (Role::Publisher | Role::Subscriber, Some(it)) = (client.role, &client.connection) {
            let text = format!("(simulator, {now:?}) {:?} {} {event}", client.role, it.id);
            self.log_lines.push((it.node.host, text));
        }
    }

    pub(crate) fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.time.random_below(choices.len())]
    }

    pub(crate) fn connection(&mut self, index: usize) -> &mut Connection {
        self.messaging.all[index].connection.as_mut().expect("the client is connected")
    }

    /// Adds a command to a client's pipeline.
    pub(crate) fn send(&mut self, index: usize, words: &str, request: Request) {
        let connection = self.connection(index);
        connection.outbox.extend(reply::line(words));
        connection.requests.push_back(request);
    }

    pub(crate) fn flush_commands(&mut self, index: usize) {
        let connection = self.connection(index);
        let (id, bytes) = (connection.id, std::mem::take(&mut connection.outbox));
        if !connection.is_closing {
            self.network.write(&mut self.time, id, 1, &bytes);
        }
    }

    /// Closes the sending side of a client's connection, if it has one, sometimes inside a command.
    pub(super) fn disconnect(&mut self, index: usize) {
        let connection = self.messaging.all[index].connection.as_mut();
        if let Some(connection) = connection.filter(|it| !it.is_closing) {
            connection.is_closing = true;
            if self.time.chance(0.5) {
                let command = reply::line("SET unfinished value");
                let part = &command[..self.time.random_below(command.len())];
                self.network.write(&mut self.time, connection.id, 1, part);
            }
            self.network.shut_down(&mut self.time, connection.id, 0);
            self.on_invalidation_path_closed(index);
        }
    }

    pub(crate) fn messaging_client_closed(&mut self, index: usize) {
        self.on_invalidation_path_closed(index);
        self.log_connection(index, "is closed");
        let Clients { all, elements, findings, .. } = &mut self.messaging;
        let Some(connection) = all[index].connection.take() else { return };
        for request in connection.requests {
            if let Request::Wait(wait) = request {
                findings.count("waiters disconnected", 1);
                elements.on_unanswered(&wait);
            }
        }
        if all[index].role == Role::Subscriber && !connection.is_closing {
            findings.count("subscribers closed by their node", 1);
            if !self.messaging.is_paused {
                self.resubscribe(index, connection.id);
            }
        }
    }

    pub(crate) fn messaging_client_received(&mut self, index: usize, bytes: &[u8]) {
        let mut inbox = std::mem::take(&mut self.connection(index).inbox);
        inbox.extend_from_slice(bytes);
        let mut start = 0;
        while let Some((value, length)) = reply::read(&inbox[start..]) {
            start += length;
            let words = value.words();
            match words[..] {
                ["invalidate", ref keys @ ..]
                | ["message", "__redis__:invalidate", ref keys @ ..] => {
                    self.on_invalidation(index, keys);
                }
                ["message" | "pmessage" | "smessage", name, .., payload] => {
                    self.on_message(index, name, payload);
                }
                ["tracking-redir-broken", ..] => {}
                _ => self.on_reply(index, value),
            }
        }
        inbox.drain(..start);
        self.connection(index).inbox = inbox;
        self.flush_commands(index);
    }

    fn on_reply(&mut self, index: usize, reply: Value) {
        let Some(request) = self.connection(index).requests.pop_front() else {
            let violation = format!("W1: client {index} got {reply:?} without a request");
            return self.messaging.findings.violations.push(violation);
        };
        if let Request::Transaction(pending) = request {
            return self.on_transaction_reply(index, pending, &reply);
        }
        let is_unblocked = matches!(&reply, Value::Error(text) if text.starts_with("UNBLOCKED "));
        let reply = if is_unblocked { Value::Array(None) } else { reply };
        // The node may have closed the target of a REDIRECT, which the client has yet to notice.
        if matches!(&reply, Value::Error(text) if text.contains("redirect to does not exist")) {
            return;
        }
        let fate = Fate::of(&reply, &mut self.messaging.findings);
        match request {
            Request::Other | Request::Transaction(_) => {}
            Request::ClientId => self.connection(index).client_id = reply.number(),
            Request::Push(all) => {
                for element in all {
                    self.messaging.elements.on_pushed(element, fate);
                }
            }
            Request::StartWorkers => self.start_workers(&JOBS),
            Request::Wait(wait) => self.on_wait_reply(index, &wait, fate, &reply),
            Request::Channel(request) => self.on_channel_reply(index, request, fate, &reply),
            Request::Cache(request) => self.on_cache_reply(index, request, fate, &reply),
            Request::Audit => self.connection(index).audit_reply = Some(reply),
        }
    }

    /// Records that a node exits. An orderly stop in a healthy cluster may lose no element.
    pub(crate) fn record_exit(&mut self, host: usize) {
        let Some(instance) = &self.hosts[host].instance else { return };
        let running = self.hosts.iter().filter_map(|host| host.instance.as_ref());
        let staying = running.filter(|it| !it.node.leaving() && it.stopping_since.is_none());
        if instance.stopping_since.is_none() || !self.network.cuts.is_empty() || staying.count() < 2
        {
            self.messaging.elements.on_node_died(instance.id, self.time.now);
        }
    }
}
