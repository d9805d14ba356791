//! Simulated Redis clients. Each has one connection, pipelines its commands and checks every reply.

use std::collections::{BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use piccolo_core::shard::ListenerKind;
use piccolo_schema::time::Moment;

use crate::cluster::{PEER_PORT, host_at};
use crate::history::Kind;
use crate::local_reads::{AuctionStep, CallId};
use crate::network::End;
use crate::reply::{self, Value};
use crate::timeline::Event;
use crate::traffic;
use crate::world::World;

/// The most consecutive MOVED redirects that a client may get. That is enough even if the slots of
/// a few nodes all migrate at once.
const REDIRECTS_MAX: usize = 6;

/// The host that a MOVED reply points to.
fn moved_to(value: &Value) -> Option<usize> {
    let Value::Error(text) = value else { return None };
    let address: SocketAddr = text.strip_prefix("MOVED ")?.split(' ').nth(1)?.parse().ok()?;
    host_at(SocketAddr::new(address.ip(), PEER_PORT))
}

/// The reply that a client expects for a command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Expected {
    /// The acknowledgment of a write: (register, write number).
    Wrote(usize, u64),
    /// Like `Wrote`, for a write that does not depend on the previous value.
    Overwrote(usize, u64),
    /// The value of a write in an inclusive range: (register, lowest, highest). `None` stands for
    /// the last write attempted when the reply arrives.
    Read(usize, u64, Option<u64>),
    /// Any reply except an error.
    Any,
    /// Any reply. It is recorded for the test to check.
    Recorded,
    /// An MGET of several registers, each checked like `Read`: (register, lowest).
    ReadMany(Vec<(usize, u64)>),
    /// This status reply, such as OK or QUEUED.
    Status(&'static str),
    /// An EXEC that increments both counters of a pair: (register, write number).
    WrotePair(usize, u64),
    /// Both counters of a pair are equal, and no lower than a bound: (register, lowest).
    ReadPair(usize, u64),
    /// The reply to a call on a shared key: (key number, call number).
    Shared(usize, usize),
    /// The reply to a command of [`crate::local_reads`], with one call for each register.
    Calls(Vec<CallId>),
    /// The reply to a command in the auction with this number.
    Auction(usize, AuctionStep),
    /// DBSIZE.
    Size,
    /// SCAN.
    Scan,
}

impl Expected {
    /// The register that the command writes, if any.
    fn written_register(&self) -> Option<usize> {
        match self {
            Self::Wrote(register, _)
            | Self::Overwrote(register, _)
            | Self::WrotePair(register, _) => Some(*register),
            _ => None,
        }
    }
}

/// The workload that a client generates.
#[derive(Clone, Debug)]
pub struct Workload {
    /// The pipeline depth: the most commands in flight.
    pub pipeline_depth: usize,
    /// The range of microseconds that the client waits after a reply.
    pub think_micros: (u64, u64),
    /// The number of registers that it uses at a time.
    pub registers: usize,
    /// Its values are padded with zero to three times this many bytes.
    pub padding: usize,
    /// Whether it generates random commands. Otherwise it only sends its script.
    pub is_active: bool,
}

/// A client.
#[derive(Debug)]
pub struct Client {
    /// The workload that it generates.
    pub workload: Workload,
    /// The port that it connects to. On the cluster port it has one command in flight at a time.
    pub listener_kind: ListenerKind,
    /// The target of the last MOVED, until the client connects there.
    redirect_target: Option<usize>,
    /// The command in flight on the cluster port, kept for resending after a MOVED.
    last_command: Vec<u8>,
    /// Redirects since the last real reply.
    pub consecutive_redirects: usize,
    /// Redirects in total.
    pub total_redirects: usize,
    /// The hosts that it may connect to.
    pub hosts: Vec<usize>,
    /// The host of its current or last connection.
    pub host: usize,
    connection: Option<u64>,
    inbox: Vec<u8>,
    sent: VecDeque<(Expected, Moment)>,
    /// Commands to send before any generated ones.
    pub script: VecDeque<(Vec<u8>, Expected)>,
    /// The registers that it writes, as indexes into the history.
    pub own_registers: Vec<usize>,
    /// The number of keys that it shares with other clients. If nonzero, it has no registers.
    pub shared_key_count: usize,
    /// Whether it only reads the shared keys.
    pub is_read_only: bool,
    is_scheduled: bool,
    /// Connections that were closed on it: (host, commands in flight).
    pub lost_connections: Vec<(usize, usize)>,
    /// The replies recorded for the test to check.
    pub replies: Vec<Value>,
    /// The replies to DBSIZE.
    pub sizes: Vec<i64>,
    /// The keys that SCAN returned.
    pub scanned: BTreeSet<Vec<u8>>,
    /// Whether SCAN has returned cursor 0.
    pub scan_done: bool,
}

impl Client {
    /// The number of commands in flight.
    pub fn in_flight(&self) -> usize {
        self.sent.len()
    }

    /// Whether it is connected, and waits for no reply.
    pub(crate) fn is_idle(&self) -> bool {
        self.connection.is_some() && self.sent.is_empty()
    }

    /// The oldest command in flight, and when it was sent.
    pub fn oldest(&self) -> Option<(&Expected, Moment)> {
        self.sent.front().map(|(expected, at)| (expected, *at))
    }
}

impl World {
    /// Adds a client that connects to one of the given hosts at a time. Returns its index.
    pub fn add_client(&mut self, hosts: &[usize], workload: Workload) -> usize {
        let index = self.clients.len();
        self.clients.push(Client {
            workload,
            listener_kind: ListenerKind::Client,
            redirect_target: None,
            last_command: Vec::new(),
            consecutive_redirects: 0,
            total_redirects: 0,
            hosts: hosts.to_vec(),
            host: hosts[0],
            connection: None,
            inbox: Vec::new(),
            sent: VecDeque::new(),
            script: VecDeque::new(),
            own_registers: Vec::new(),
            shared_key_count: 0,
            is_read_only: false,
            is_scheduled: false,
            lost_connections: Vec::new(),
            replies: Vec::new(),
            sizes: Vec::new(),
            scanned: BTreeSet::new(),
            scan_done: false,
        });
        self.schedule_client(index, 0);
        index
    }

    /// Connects a new client to a host, and sends these commands at once. It never reconnects.
    pub(crate) fn open_pipeline(&mut self, host: usize, commands: &[String]) -> usize {
        let index = self.add_scripted_client(host);
        let commands = commands.iter().map(|words| (words.clone(), Expected::Recorded));
        self.send_pipeline_now(index, commands.collect());
        index
    }

    /// Sends commands in one packet. A client without a connection first opens one.
    pub fn send_pipeline_now(&mut self, index: usize, commands: Vec<(String, Expected)>) {
        let Client { connection, host, sent, .. } = &mut self.clients[index];
        let open = || self.network.open(&mut self.time, End::Client(index), *host);
        let (connection, mut bytes) = (*connection.get_or_insert_with(open), Vec::new());
        for (words, expected) in commands {
            bytes.extend(reply::line(&words));
            sent.push_back((expected, self.time.now));
        }
        self.network.write(&mut self.time, connection, 1, &bytes);
    }

    /// Makes a connected client record this many more replies or messages.
    pub fn expect_replies(&mut self, index: usize, count: usize) {
        let client = &mut self.clients[index];
        if client.connection.is_some() {
            client.sent.extend(std::iter::repeat_n((Expected::Recorded, self.time.now), count));
        }
    }

    /// Disconnects a scripted client, and returns its replies so far.
    pub fn close_pipeline(&mut self, index: usize) -> Vec<Value> {
        if let Some(connection) = self.clients[index].connection {
            self.network.close(&mut self.time, connection, 0);
            self.client_closed(index, connection);
        }
        std::mem::take(&mut self.clients[index].replies)
    }

    /// Schedules a client to run after `micros`, unless it is scheduled already.
    pub fn schedule_client(&mut self, index: usize, micros: u64) {
        if !std::mem::replace(&mut self.clients[index].is_scheduled, true) {
            self.time.schedule_in(Duration::from_micros(micros), Event::Client(index));
        }
    }

    /// Stops the workload of all clients, and runs until every command has its reply.
    pub fn drain_clients(&mut self) {
        self.stop_local_reads();
        for client in &mut self.clients {
            client.workload.is_active = false;
        }
        let limit = Duration::from_secs(15);
        self.run_until("every command is answered", limit, |world| {
            world.clients.iter().all(|client| client.sent.is_empty() && client.script.is_empty())
        });
    }

    pub(crate) fn wake_client(&mut self, index: usize) {
        self.clients[index].is_scheduled = false;
        let client = &self.clients[index];
        if !client.workload.is_active && client.script.is_empty() {
            return;
        }
        let Some(connection) = client.connection else { return self.connect(index) };
        let capacity = client.workload.pipeline_depth.saturating_sub(client.sent.len());
        if capacity == 0 {
            return;
        }
        let count = 1 + self.time.random_below(capacity);
        let mut bytes = Vec::new();
        for _ in 0..count {
            let scripted = self.clients[index].script.pop_front();
            let commands = match scripted {
                Some(one) => vec![one],
                None if self.clients[index].workload.is_active => {
                    traffic::next_commands(self, index)
                }
                None => break,
            };
            let now = self.time.now;
            for (command, expected) in commands {
                if self.clients[index].listener_kind == ListenerKind::Cluster {
                    self.clients[index].last_command.clone_from(&command);
                }
                bytes.extend(command);
                self.clients[index].sent.push_back((expected, now));
            }
        }
        self.network.write(&mut self.time, connection, 1, &bytes);
        if self.clients[index].sent.len() < self.clients[index].workload.pipeline_depth {
            self.schedule_after_think_time(index);
        }
    }

    fn schedule_after_think_time(&mut self, index: usize) {
        let (least, most) = self.clients[index].workload.think_micros;
        let micros = self.time.random_micros(least..=most).as_micros() as u64;
        self.schedule_client(index, micros);
    }

    fn connect(&mut self, index: usize) {
        let open: Vec<usize> = self.clients[index]
            .hosts
            .iter()
            .copied()
            .filter(|host| {
                let instance = self.hosts[*host].instance.as_ref();
                instance.is_some_and(|instance| {
                    !instance.node.leaving() && instance.stopping_since.is_none()
                })
            })
            .collect();
        if open.is_empty() {
            return self.schedule_client(index, 10_000);
        }
        let host = open[self.time.random_below(open.len())];
        // A leaving node still accepts clients that are redirected to it.
        let host = self.clients[index].redirect_target.take().unwrap_or(host);
        let connection = self.network.open(&mut self.time, End::Client(index), host);
        let client = &mut self.clients[index];
        (client.host, client.connection) = (host, Some(connection));
        self.schedule_client(index, 1);
    }

    pub(crate) fn client_closed(&mut self, index: usize, connection: u64) {
        let client = &mut self.clients[index];
        if client.connection != Some(connection) {
            return;
        }
        client.connection = None;
        client.inbox.clear();
        client.lost_connections.push((client.host, client.sent.len()));
        for (expected, _) in std::mem::take(&mut client.sent) {
            if let Some(register) = expected.written_register() {
                self.history.mark_in_doubt(register);
            }
            if let Expected::Shared(key, call) = expected {
                self.shared_keys.record_unknown(key, call);
                self.checkers.replicas.forget((key, call));
            }
        }
        self.schedule_client(index, 1000);
    }

    pub(crate) fn client_received(&mut self, index: usize, connection: u64, bytes: &[u8]) {
        if self.clients[index].connection != Some(connection) {
            return;
        }
        self.clients[index].inbox.extend_from_slice(bytes);
        while let Some((value, length)) = reply::read(&self.clients[index].inbox) {
            self.clients[index].inbox.drain(..length);
            let front = self.clients[index].sent.pop_front();
            let (expected, _) = front.expect("a reply that nobody asked for");
            if let (ListenerKind::Cluster, Some(host)) =
                (self.clients[index].listener_kind, moved_to(&value))
            {
                return self.follow_redirect(index, host, expected);
            }
            self.clients[index].consecutive_redirects = 0;
            self.history.replies += 1;
            self.check_reply(index, &expected, value);
        }
        self.schedule_after_think_time(index);
    }

    /// Follows a MOVED redirect and resends the command.
    fn follow_redirect(&mut self, index: usize, host: usize, expected: Expected) {
        let client = &mut self.clients[index];
        client.consecutive_redirects += 1;
        client.total_redirects += 1;
        assert!(
            client.consecutive_redirects <= REDIRECTS_MAX,
            "client {index} is sent round: {}",
            self.describe()
        );
        client.redirect_target = Some(host);
        client.inbox.clear();
        client.script.push_front((client.last_command.clone(), expected));
        if let Some(connection) = client.connection.take() {
            self.network.close(&mut self.time, connection, 0);
        }
        self.schedule_client(index, 1);
    }

    fn check_reply(&mut self, index: usize, expected: &Expected, value: Value) {
        if *expected == Expected::Recorded {
            return self.clients[index].replies.push(value);
        }
        let shared =
            matches!(expected, Expected::Shared(..) | Expected::Calls(_) | Expected::Auction(..));
        if let Value::Error(text) = &value
            && !shared
        {
            let host = self.clients[index].host;
            self.history.errors.push((index, host, format!("{text} (to {expected:?})")));
            if let Some(register) = expected.written_register() {
                self.history.mark_in_doubt(register);
            }
            return;
        }
        let violation = match (expected, value) {
            (Expected::Wrote(register, number), value) => {
                self.check_write(*register, *number, &value)
            }
            (Expected::Overwrote(register, number), Value::Status(status)) if status == "OK" => {
                self.history.mark_known(*register, *number);
                None
            }
            (Expected::Read(register, low, high), Value::Bulk(read)) => {
                self.check_read(*register, *low, *high, read.as_deref())
            }
            (Expected::ReadMany(reads), Value::Array(Some(items)))
                if items.len() == reads.len() =>
            {
                reads.iter().zip(items).find_map(|((register, low), item)| match item {
                    Value::Bulk(read) => self.check_read(*register, *low, None, read.as_deref()),
                    other => Some(format!("{other:?} in the reply to MGET")),
                })
            }
            (Expected::Any, _) => None,
            (Expected::Status(text), Value::Status(status)) if status == *text => None,
            (Expected::WrotePair(register, number), Value::Array(Some(items))) => {
                match &items[..] {
                    [first, second] if first == second => {
                        self.check_write(*register, *number, first)
                    }
                    _ => Some(format!("EXEC says {items:?}, not twice {number}")),
                }
            }
            (Expected::ReadPair(register, low), Value::Array(Some(items))) => {
                self.check_pair(*register, *low, &items)
            }
            (Expected::Shared(key, call), value) => {
                if matches!(value, Value::Error(_)) {
                    self.checkers.replicas.forget((*key, *call));
                }
                let violation = self.shared_keys.record_reply(*key, *call, &value, self.time.now.0);
                self.read_if_unknown(*key, *call);
                violation.or_else(|| self.check_replicas((*key, *call)))
            }
            (Expected::Calls(calls), value) => self.on_calls_answered(calls, &value),
            (Expected::Auction(number, step), value) => {
                self.on_auction_reply(index, (*number, *step), &value)
            }
            (Expected::Size, Value::Integer(size)) => {
                self.clients[index].sizes.push(size);
                None
            }
            (Expected::Scan, Value::Array(Some(items))) => self.handle_scan_reply(index, &items),
            (expected, value) => Some(format!("{value:?} in reply to {expected:?}")),
        };
        if let Some(violation) = violation {
            let host = self.clients[index].host;
            panic!(
                "client {index} at host {host}, {:?}: {violation}\n{}",
                self.time.now,
                self.describe()
            );
        }
    }

    fn check_write(&mut self, register: usize, number: u64, value: &Value) -> Option<String> {
        let state = &mut self.history.registers[register];
        if state.is_lost {
            return None;
        }
        if number <= state.read_early {
            return Some(format!("write {number} of {state:?} was read before its turn"));
        }
        let is_valid = match (state.kind, value) {
            (Kind::Number, Value::Status(status)) => status == "OK",
            (Kind::Number, Value::Integer(deleted)) => *deleted == 1 || state.is_in_doubt,
            (_, Value::Integer(count)) => {
                let count = *count as u64;
                count == number
                    || state.is_in_doubt && (state.acknowledged + 1..number).contains(&count)
            }
            _ => false,
        };
        match state.kind {
            // A write with an unknown outcome may still take effect after this one.
            Kind::Number if state.is_in_doubt => {}
            Kind::Number => state.acknowledged = number,
            Kind::Counter | Kind::Pair => {
                if let Value::Integer(count) = value {
                    state.acknowledged = state.acknowledged.max(*count as u64);
                }
            }
        }
        (!is_valid).then(|| {
            let key = String::from_utf8_lossy(&state.key).into_owned();
            format!("write {number} of {key} (slot {}) says {value:?}", state.slot())
        })
    }

    fn check_read(
        &mut self,
        register: usize,
        low: u64,
        high: Option<u64>,
        read: Option<&[u8]>,
    ) -> Option<String> {
        let state = &mut self.history.registers[register];
        if state.is_in_doubt {
            return state.check_value(low.min(state.acknowledged), state.attempted, read);
        }
        if let Some(number) = high
            && state.check_value(low, number, read).is_some()
        {
            state.read_early = state.find_later_write(number, read).unwrap_or(0);
            return state.check_value(low, state.read_early, read);
        }
        let violation = state.check_value(low, state.attempted, read);
        if violation.is_none() && !state.is_lost {
            state.record_read(low, read);
        }
        violation
    }

    fn check_pair(&mut self, register: usize, low: u64, items: &[Value]) -> Option<String> {
        let state = &self.history.registers[register];
        let [Value::Bulk(first), Value::Bulk(second)] = items else {
            return Some(format!("{items:?} in reply to a pair of GETs"));
        };
        if first != second && !state.is_lost {
            return Some(format!("a pair that is changed as one reads {items:?}"));
        }
        state.check_value(low.min(state.acknowledged), state.attempted, first.as_deref())
    }

    fn handle_scan_reply(&mut self, index: usize, items: &[Value]) -> Option<String> {
        let [Value::Bulk(Some(cursor)), Value::Array(Some(keys))] = items else {
            return Some(format!("{items:?} in reply to SCAN"));
        };
        let client = &mut self.clients[index];
        for key in keys {
            let Value::Bulk(Some(key)) = key else { return Some("SCAN tells no key".into()) };
            client.scanned.insert(key.clone());
        }
        if cursor == b"0" {
            client.scan_done = true;
        } else {
            let command = reply::command(&[b"SCAN", cursor, b"COUNT", b"100"]);
            client.script.push_back((command, Expected::Scan));
        }
        None
    }
}
