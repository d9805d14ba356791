//! The clients of a cache. After each acknowledged write, they read its key at every node that
//! holds the slot, because a second holder is the one that would return a stale value.

use std::ops::Range;
use std::time::Duration;

use piccolo_schema::ids::Slot;
use piccolo_schema::key_slot::slot_of;
use piccolo_schema::time::Moment;

use super::history::{History, Seen};
use crate::client::Expected;
use crate::messaging::{Fate, Findings};
use crate::reply::Value;
use crate::world::World;

/// Most of the keys are written rarely, so that an old value has time to return.
pub(crate) const KEYS: Range<usize> = 0..96;
/// Transactions write keys 0 and 1 together, 2 and 3, and so on.
pub(super) const PAIRED_KEYS: usize = 12;
const BUSY_KEYS: usize = 24;

const CONNECTIONS_PER_HOST_MAX: usize = 12;

// They have no spaces, which separate a command's arguments here.
const WRITE_SCRIPT: &str = "redis.call('SET',KEYS[1],ARGV[1]);redis.call('SET',KEYS[2],ARGV[2])";
const READ_SCRIPT: &str = "return{redis.call('GET',KEYS[1]),redis.call('GET',KEYS[2])}";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Operation {
    Set,
    Del,
    MultiWrite,
    ScriptWrite,
    Get,
    Exists,
    Mget,
    Keys,
    MultiRead,
    ScriptRead,
}

#[derive(Debug)]
struct Request {
    operation: Operation,
    client: usize,
    sent: Moment,
    reply_count: usize,
    /// Each key, with the number of its write.
    writes: Vec<(usize, usize)>,
    /// Each key, with its [`History::overwritten_at`] when the request was sent.
    reads: Vec<(usize, Moment)>,
}

#[derive(Debug)]
pub(crate) struct Load {
    pub(crate) findings: Findings,
    /// The longest that a GET, EXISTS or MGET of keys without transactions has taken.
    pub(super) longest_read: Duration,
    /// The latest error reply.
    pub(super) error: Option<String>,
    pub(super) slots: Vec<Slot>,
    histories: Vec<History>,
    requests: Vec<Request>,
    idle_clients: Vec<usize>,
}

impl Load {
    pub(crate) fn new() -> Self {
        Self {
            findings: Findings::default(),
            longest_read: Duration::ZERO,
            error: None,
            slots: KEYS.map(|key| slot_of(name(key).as_bytes())).collect(),
            histories: KEYS.map(|_| History::default()).collect(),
            requests: Vec::new(),
            idle_clients: Vec::new(),
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.requests.is_empty()
    }

    /// Allows misses of a key until its next write. A transaction whose outcome is lost with one
    /// slot also loses its key in the other.
    pub(crate) fn allow_loss(&mut self, key: usize, now: Moment) {
        self.histories[key].at_risk_until = now;
        if key < PAIRED_KEYS {
            self.histories[key ^ 1].at_risk_until = now;
        }
    }

    pub(super) fn send_random(&mut self, world: &mut World) {
        self.send_random_among(world, &(0..world.hosts.len()).collect::<Vec<_>>());
    }

    pub(crate) fn send_random_among(&mut self, world: &mut World, hosts: &[usize]) {
        let [paired, busy, any] =
            [PAIRED_KEYS, BUSY_KEYS, KEYS.end].map(|it| world.time.random_below(it));
        let (key, pair) = (world.pick(&[busy, any]), vec![paired, paired ^ 1]);
        let (operation, keys) = match world.time.random_below(50) {
            0..10 => (Operation::Set, vec![key]),
            10..14 => (Operation::Del, vec![key]),
            14..17 => (Operation::MultiWrite, pair),
            17..19 => (Operation::ScriptWrite, pair),
            19 => (Operation::MultiRead, pair),
            20 => (Operation::ScriptRead, pair),
            21 if world.time.chance(0.3) => (Operation::Keys, KEYS.collect()),
            21..27 => (Operation::Exists, vec![key]),
            27..35 => (Operation::Mget, KEYS.skip(any).take(4).collect()),
            _ => (Operation::Get, vec![key]),
        };
        let host = world.pick(hosts);
        let at_host = self.requests.iter().filter(|it| world.clients[it.client].host == host);
        if at_host.count() < CONNECTIONS_PER_HOST_MAX {
            self.send(world, host, operation, &keys);
        }
    }

    /// Does nothing if the host accepts no clients.
    pub(super) fn send(
        &mut self,
        world: &mut World,
        host: usize,
        operation: Operation,
        keys: &[usize],
    ) {
        if world.hosts[host].instance.as_ref().is_none_or(|it| it.stopping_since.is_some()) {
            return;
        }
        let (sent, mut writes) = (world.time.now, Vec::new());
        let mut begin = |key: usize, is_deletion| {
            let number = self.histories[key].begin_write(is_deletion, sent);
            writes.push((key, number));
            number
        };
        let mut write = |key, is_deletion| {
            let (name, number) = (name(key), begin(key, is_deletion));
            if is_deletion { format!("DEL {name}") } else { format!("SET {name} {number}") }
        };
        let names = keys.iter().map(|key| name(*key)).collect::<Vec<_>>().join(" ");
        let commands = match operation {
            Operation::Set | Operation::Del => write(keys[0], operation == Operation::Del),
            Operation::MultiWrite => {
                let [first, second] = [0, 1].map(|at| write(keys[at], world.time.chance(0.2)));
                format!("MULTI\n{first}\n{second}\nEXEC")
            }
            Operation::ScriptWrite => {
                let [first, second] = [0, 1].map(|at| begin(keys[at], false));
                format!("EVAL {WRITE_SCRIPT} 2 {names} {first} {second}")
            }
            Operation::Get => format!("GET {names}"),
            Operation::Exists => format!("EXISTS {names}"),
            Operation::Mget => format!("MGET {names}"),
            Operation::Keys => "KEYS *".to_owned(),
            Operation::MultiRead => {
                format!("MULTI\nGET {}\nGET {}\nEXEC", name(keys[0]), name(keys[1]))
            }
            Operation::ScriptRead => format!("EVAL {READ_SCRIPT} 2 {names}"),
        };
        let reads = keys.iter().filter(|_| writes.is_empty());
        let reads = reads.map(|key| (*key, self.histories[*key].overwritten_at)).collect();
        let client = match self.idle_clients.iter().rposition(|it| world.clients[*it].host == host)
        {
            Some(at) => self.idle_clients.remove(at),
            None => world.add_scripted_client(host),
        };
        let commands: Vec<_> = commands.lines().map(|it| (it.into(), Expected::Recorded)).collect();
        let reply_count = commands.len();
        self.requests.push(Request { operation, client, sent, reply_count, writes, reads });
        world.send_pipeline_now(client, commands);
    }

    /// Checks the requests that have ended.
    pub(crate) fn poll(&mut self, world: &mut World) {
        while let Some(at) =
            self.requests.iter().position(|it| world.clients[it.client].in_flight() == 0)
        {
            let request = self.requests.swap_remove(at);
            let replies = std::mem::take(&mut world.clients[request.client].replies);
            self.idle_clients.push(request.client);
            if let Some(reply) = replies.get(request.reply_count - 1) {
                self.check_reply(world, &request, reply);
            }
        }
    }

    fn check_reply(&mut self, world: &mut World, request: &Request, reply: &Value) {
        let Request { operation, sent, client, .. } = *request;
        let (now, host) = (world.time.now, world.clients[client].host);
        let context = || format!("{operation:?} at host {host} from {sent:?} to {now:?}");
        let fate = Fate::of(reply, &mut self.findings);
        self.findings.count(&format!("{operation:?}: {fate:?}"), 1);
        if let Value::Error(text) = reply {
            self.error = Some(format!("{}: {text}", context()));
        }
        for &(key, number) in &request.writes {
            self.histories[key].end_write(number, fate, now);
            for holder in world.running().into_iter().filter(|_| fate == Fate::Acknowledged) {
                if world.instance(holder).probe(self.slots[key]).is_some() {
                    let operation =
                        world.pick(&[Operation::Get, Operation::Exists, Operation::Mget]);
                    self.send(world, holder, operation, &[key]);
                }
            }
        }
        if request.reads.first().is_some_and(|(key, _)| *key >= PAIRED_KEYS) {
            self.longest_read = self.longest_read.max(now.since(sent));
        }
        if fate != Fate::Acknowledged {
            return;
        }
        for (at, &(key, since)) in request.reads.iter().enumerate() {
            let seen = match reply {
                _ if operation == Operation::Keys => {
                    if reply.words().contains(&&*name(key)) {
                        Seen::Exists
                    } else {
                        Seen::Miss
                    }
                }
                Value::Array(Some(items)) => seen_in(&items[at]),
                _ => seen_in(reply),
            };
            let (event, promise) =
                if seen == Seen::Miss { ("misses", "lost key") } else { ("hits", "stale read") };
            let (history, slot) = (&mut self.histories[key], self.slots[key]);
            self.findings.count(event, 1);
            self.findings.require(history.check_read(since, seen, now), || {
                let (writes, replicas) = (history.describe(), world.describe_slot(slot));
                let key = format!("{} in slot {slot}", name(key));
                format!("{promise}: {seen:?} of {key}, by {}\n{writes}{replicas}", context())
            });
        }
    }
}

fn name(key: usize) -> String {
    format!("key{key}")
}

fn seen_in(reply: &Value) -> Seen {
    match reply {
        Value::Bulk(None) | Value::Integer(0) => Seen::Miss,
        Value::Integer(1) => Seen::Exists,
        _ => Seen::Value(reply.number().unwrap_or_else(|| panic!("a read got {reply:?}")) as usize),
    }
}
