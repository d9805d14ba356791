//! Sends random transactions on a few keys, and records their replies.

use piccolo_core::shard::Atomicity;
use piccolo_schema::ids::Slot;
use piccolo_schema::key_slot::slot_of;
use piccolo_schema::time::Moment;

use super::history::{Step, Transaction};
use super::tokens::Group;
use super::values::{KeySet, OperationId};
use super::{Kind, Options};
use crate::messaging::{Clients, Fate, Findings, Request, Role, elements_in};
use crate::reply::Value;
use crate::world::World;

const CLIENT_COUNT: usize = 8;
const READER_COUNT: usize = 3;

/// The number of lists in use, each with its own entry in [`Workload::tags`].
const LIST_COUNT: usize = 6;

/// A new list replaces one after this many appends, which keeps the reads short.
const APPENDS_MAX: usize = 24;

/// The number of MSETNX commands that compete for the same keys.
const MSETNX_ATTEMPTS: usize = 4;

/// Slots of one node that are equal modulo this number share a shard, with 1, 2 or 3 shards.
const SHARD_PERIOD: u16 = 6;

/// The keys of MSETNX have this in their names. They are strings, and all other keys of the history
/// are lists.
pub(super) const STRING_NAME: &str = "string";

/// The arguments are pairs of a key and an element, `read`, or `pass` for a push that is undone. A
/// number asks for so many increments, each of a counter that the previous reply names.
const SCRIPT: &str = "local replies = {} for i = 1, #ARGV, 2 do \
    if ARGV[i + 1] == 'read' then table.insert(replies, redis.call('LRANGE', ARGV[i], 0, -1)) \
    elseif ARGV[i + 1] == 'pass' then \
    redis.call('RPUSH', ARGV[i], '#0') redis.call('LPOP', ARGV[i]) \
    elseif tonumber(ARGV[i + 1]) then local n = 0 \
    for _ = 1, ARGV[i + 1] do n = redis.call('INCRBY', ARGV[i] .. n % 5, n % 97 + 1) end \
    else table.insert(replies, redis.call('RPUSH', ARGV[i], ARGV[i + 1])) end end return replies";

/// A command whose reply matters.
#[derive(Debug)]
pub(crate) struct Pending(Awaited);

#[derive(Debug)]
pub(super) enum Awaited {
    /// The outcome of the transaction with this number in the history.
    Outcome(usize),
    Watch(String),
    WatchedRead(String),
    /// A blocking pop on [`Workload::empty_list`].
    Timeout,
    Move(Group),
    Tokens(Group),
    Values(OperationId),
}

/// The keys in use, and the transactions so far.
#[derive(Debug, Default)]
pub(crate) struct Workload {
    pub(super) options: Options,
    /// Hashtags. The first two are equal, and the third is in another slot of the same shard.
    pub(super) tags: Vec<String>,
    pub(super) history: Vec<Transaction>,
    pub(super) key_sets: Vec<KeySet>,
    append_counts: [usize; LIST_COUNT],
    element_count: usize,
    msetnx_count: usize,
}

impl Workload {
    /// The slots of the keys.
    pub(crate) fn slots(&self) -> Vec<Slot> {
        self.tags.iter().map(|tag| self.options.database.home(tag.as_bytes())).collect()
    }

    /// Records a power cut that may lose the transactions that were open at `since`, or later.
    pub(crate) fn allow_losses(&mut self, since: Moment) {
        self.history.iter_mut().for_each(|it| it.may_be_lost |= it.answered >= since);
        self.key_sets.iter_mut().for_each(|it| it.allow_losses(since));
    }

    fn list(&self, at: usize) -> String {
        format!("{{{}}}list{at}.{}", self.tags[at], self.append_counts[at] / APPENDS_MAX)
    }

    /// A list that has an element only within a script.
    fn empty_list(&self) -> String {
        format!("{{{}}}empty", self.tags[0])
    }

    fn append(&mut self, key: String) -> Step {
        self.element_count += 1;
        Step::Append { key, element: self.element_count, length: None }
    }

    /// Classifies a reply. An error among the replies of EXEC leaves the outcome unknown.
    fn fate(&self, reply: &Value, findings: &mut Findings) -> Fate {
        let has_slots = self.options.database.slot().is_none();
        match reply {
            Value::Error(text) if has_slots && text.starts_with("CROSSSLOT ") => {
                findings.count("refusals with CROSSSLOT", 1);
                Fate::Refused
            }
            Value::Error(text) if text.contains("Nothing was changed") => Fate::Refused,
            Value::Array(Some(items))
                if items.iter().any(|item| self.fate(item, findings) != Fate::Acknowledged) =>
            {
                Fate::Unknown
            }
            _ => Fate::of(reply, findings),
        }
    }
}

impl World {
    /// Adds the clients, paused, and chooses the slots of their keys.
    pub(crate) fn add_transaction_clients(&mut self, options: &Options) {
        let roles =
            [(Role::Auditor, 1), (Role::Transactions, CLIENT_COUNT), (Role::Reader, READER_COUNT)];
        self.messaging = Clients::new(&roles, options.database.number(), &mut self.time);
        let mut tags: Vec<String> =
            (0..LIST_COUNT).map(|_| self.time.random_below(10_000).to_string()).collect();
        let slot = |tag: &str| slot_of(tag.as_bytes());
        let shard = |tag: &str| (self.server_of(slot(tag)), slot(tag).number() % SHARD_PERIOD);
        let neighbor = (0..10_000)
            .map(|number| number.to_string())
            .find(|tag| slot(tag) != slot(&tags[0]) && shard(tag) == shard(&tags[0]));
        (tags[1], tags[2]) = (tags[0].clone(), neighbor.unwrap_or_else(|| tags[2].clone()));
        // With one replica and few shards, most transactions get the chance to run at once.
        if self.hosts.iter().all(|host| (host.replicas, host.shards) == (1, 1)) {
            (tags[3], tags[4]) = (tags[0].clone(), tags[2].clone());
        }
        self.transactions = Workload { options: options.clone(), tags, ..Workload::default() };
    }

    /// Sends a client's next operation.
    pub(crate) fn begin_transaction(&mut self, client: usize) {
        let kinds = &self.transactions.options.kinds;
        match kinds[self.time.random_below(kinds.len())] {
            Kind::Move => self.send_move(client),
            Kind::Values => self.send_value_operation(client),
            _ if self.time.chance(0.3) => {
                let step = self.random_step(0.5);
                self.send_recorded(client, "single key", &command(&step), vec![step]);
            }
            Kind::Multi => {
                let steps = self.random_steps();
                self.send_multi(client, steps);
            }
            Kind::Pipeline => self.send_pipeline(client),
            Kind::Watch => {
                // Mostly the same two keys, so that clients compete.
                let among = self.pick(&[2, LIST_COUNT]);
                let key = self.transactions.list(self.time.random_below(among));
                self.send_awaited(client, &format!("WATCH {key}"), Awaited::Watch(key));
            }
            Kind::Script if self.time.chance(0.05) => {
                let words = format!("BLPOP {} 0.3", self.transactions.empty_list());
                self.send_awaited(client, &words, Awaited::Timeout);
            }
            Kind::Script => self.send_random_script(client),
        }
    }

    fn random_step(&mut self, append_chance: f64) -> Step {
        let at = self.time.random_below(LIST_COUNT);
        self.step_on(at, append_chance)
    }

    fn step_on(&mut self, at: usize, append_chance: f64) -> Step {
        let key = self.transactions.list(at);
        if !self.time.chance(append_chance) {
            return Step::Read { key, elements: None };
        }
        self.transactions.append_counts[at] += 1;
        self.transactions.append(key)
    }

    fn random_steps(&mut self) -> Vec<Step> {
        let append_chance = self.pick(&[0.0, 0.5, 0.5, 1.0]);
        (0..2 + self.time.random_below(4)).map(|_| self.random_step(append_chance)).collect()
    }

    /// Whether a MULTI without WATCH is atomic across slots.
    pub(crate) fn is_multi_atomic(&self) -> bool {
        self.hosts[0].atomicity != Atomicity::Watch
    }

    fn send_multi(&mut self, client: usize, mut steps: Vec<Step>) {
        if !self.is_multi_atomic() {
            let slot = slot_of(steps[0].key().as_bytes());
            steps.retain(|step| slot_of(step.key().as_bytes()) == slot);
        }
        self.queue(client, steps.iter().map(command));
        self.send_recorded(client, "MULTI", "EXEC", steps);
    }

    /// Sends scripts and transactions on any slots, or members of one slot, of which some leave it.
    fn send_pipeline(&mut self, client: usize) {
        let (first, home) = (self.transactions.history.len(), self.time.random_below(LIST_COUNT));
        let has_home = self.time.chance(0.5);
        let script_chance = if has_home { 0.0 } else { self.pick(&[0.0, 0.6, 1.0]) };
        for _ in 0..2 + self.time.random_below(4) {
            if self.time.chance(script_chance) {
                self.send_random_script(client);
                continue;
            }
            let mut steps =
                vec![if has_home { self.step_on(home, 0.7) } else { self.random_step(0.7) }];
            if self.time.chance(0.3) {
                steps.push(self.random_step(0.5));
            }
            if has_home && self.time.chance(0.8) {
                // A key without braces, in the slot of the hashtag.
                self.send_script(client, &[self.transactions.tags[home].clone()], steps);
            } else {
                self.send_multi(client, steps);
            }
        }
        self.transactions.history[first..].iter_mut().for_each(|it| it.pipeline = Some(first));
    }

    fn send_random_script(&mut self, client: usize) {
        let steps = self.random_steps();
        // Declares all keys, only the first, or none.
        let declared = self.pick(&[steps.len(), steps.len(), 1, 0]);
        let keys: Vec<_> = steps[..declared].iter().map(|it| it.key().to_owned()).collect();
        self.send_script(client, &keys, steps);
    }

    fn send_script(&mut self, client: usize, declared: &[String], steps: Vec<Step>) {
        // Spaces separate the arguments of a command.
        let mut words = vec![format!("EVAL {} {}", SCRIPT.replace(' ', "\t"), declared.len())];
        words.extend_from_slice(declared);
        words.extend(steps.iter().map(|step| match step {
            Step::Append { key, element, .. } => format!("{key} #{element}"),
            Step::Read { key, .. } => format!("{key} read"),
        }));
        if declared.len() > 1 && self.time.chance(0.3) {
            words.push(format!("{} pass", self.transactions.empty_list()));
        }
        if declared.len() > 1 && self.time.chance(0.2) {
            words.push(format!("counter {}", self.pick(&[2, 2, 3, 5, 20])));
        }
        self.send_recorded(client, "EVAL", &words.join(" "), steps);
    }

    /// If the transaction commits, the watched key still had the elements that were read.
    fn send_watched(&mut self, client: usize, key: String, elements: Vec<usize>) {
        let mut steps = vec![Step::Read { key: key.clone(), elements: Some(elements) }];
        steps.extend((0..=self.time.random_below(2)).map(|_| self.random_step(1.0)));
        if self.time.chance(0.6) {
            steps.push(self.transactions.append(key));
        }
        self.queue(client, steps[1..].iter().map(command));
        self.send_recorded(client, "WATCH", "EXEC", steps);
    }

    fn send_move(&mut self, client: usize) {
        let group = self.pick(&Group::ALL);
        match self.time.random_below(5) {
            0 => self.send_msetnx(client),
            1 if self.is_multi_atomic() => {
                let keys = group.keys(&self.transactions.tags);
                if group == Group::Smove && self.time.chance(0.5) {
                    self.queue(client, std::iter::once(format!("SUNION {}", keys.join(" "))));
                } else {
                    self.queue(client, keys.iter().map(|key| group.read_command(key)));
                }
                self.send_awaited(client, "EXEC", Awaited::Tokens(group));
            }
            _ => {
                let words = group.move_command(&self.transactions.tags, &mut self.time);
                self.send_awaited(client, &words, Awaited::Move(group));
            }
        }
    }

    /// Sets two of three keys, so any two attempts overlap. In the history, a successful MSETNX
    /// reads empty lists and appends to them.
    fn send_msetnx(&mut self, client: usize) {
        let workload = &mut self.transactions;
        let (round, omitted) = (workload.msetnx_count / MSETNX_ATTEMPTS, self.time.random_below(3));
        workload.msetnx_count += 1;
        let (mut words, mut steps) = (vec!["MSETNX".to_owned()], Vec::new());
        for at in (0..3).filter(|at| *at != omitted) {
            let tag = &workload.tags[(round + at) % LIST_COUNT];
            let key = format!("{{{tag}}}{STRING_NAME}{at}.{round}");
            steps.push(Step::Read { key: key.clone(), elements: Some(Vec::new()) });
            steps.push(workload.append(key.clone()));
            words.push(format!("{key} #{}", workload.element_count));
        }
        self.send_recorded(client, "MSETNX", &words.join(" "), steps);
    }

    pub(super) fn queue(&mut self, client: usize, commands: impl Iterator<Item = String>) {
        self.send(client, "MULTI", Request::Other);
        commands.for_each(|words| self.send(client, &words, Request::Other));
    }

    fn send_recorded(&mut self, client: usize, name: &'static str, words: &str, steps: Vec<Step>) {
        self.send_awaited(client, words, Awaited::Outcome(self.transactions.history.len()));
        self.transactions.history.push(Transaction::new(name, steps, self.time.now));
    }

    pub(super) fn send_awaited(&mut self, client: usize, words: &str, awaited: Awaited) {
        self.send(client, words, Request::Transaction(Pending(awaited)));
    }

    /// Makes a transaction's client and all readers each read a list that it may have written.
    fn read_written_lists(&mut self, client: usize, number: usize) {
        let keys = self.transactions.history[number].appends().map(|(key, _)| key.to_owned());
        let lists: Vec<String> = keys.filter(|key| !key.contains(STRING_NAME)).collect();
        let readers = self.messaging.connected(Role::Reader).into_iter().chain([client]);
        for (reader, key) in readers.zip(lists.into_iter().cycle()) {
            let step = Step::Read { key, elements: None };
            self.send_recorded(reader, "single key", &command(&step), vec![step]);
            self.flush_commands(reader);
            self.messaging.findings.count("reads right after UNKNOWN", 1);
        }
    }

    pub(crate) fn on_transaction_reply(&mut self, client: usize, pending: Pending, reply: &Value) {
        if let Awaited::Values(id) = pending.0 {
            return self.on_value_reply(client, id, reply);
        }
        let findings = &mut self.messaging.findings;
        let is_source_empty = matches!(reply, Value::Error(text) if text == "ERR no such key");
        if is_source_empty && matches!(pending.0, Awaited::Move(_)) {
            return;
        }
        let fate = self.transactions.fate(reply, findings);
        match pending.0 {
            Awaited::Outcome(number) => {
                let transaction = &mut self.transactions.history[number];
                (transaction.answered, transaction.fate) = (self.time.now, fate);
                if fate == Fate::Acknowledged && record_results(transaction, reply).is_none() {
                    findings.violations.push(format!("wrong reply: {reply:?} to {transaction}"));
                }
                if fate == Fate::Unknown {
                    self.read_written_lists(client, number);
                }
            }
            Awaited::Watch(_) | Awaited::WatchedRead(_) if fate != Fate::Acknowledged => {
                self.send(client, "UNWATCH", Request::Other);
            }
            Awaited::Watch(key) => {
                self.send_awaited(client, &format!("LRANGE {key} 0 -1"), Awaited::WatchedRead(key));
            }
            Awaited::WatchedRead(key) => self.send_watched(client, key, elements_in(reply)),
            Awaited::Timeout => findings.require(elements_in(reply).is_empty(), || {
                "dirty read: a blocked client got an element from within a script".to_owned()
            }),
            Awaited::Move(group) => findings.count(&format!("{group:?}: {fate:?}"), 1),
            Awaited::Tokens(group) if fate == Fate::Acknowledged => {
                findings.count("reads of all tokens of a group", 1);
                group.check(elements_in(reply), &format!("at {} us", self.time.now.0), findings);
            }
            Awaited::Tokens(_) | Awaited::Values(_) => {}
        }
    }
}

fn command(step: &Step) -> String {
    match step {
        Step::Append { key, element, .. } => format!("RPUSH {key} #{element}"),
        Step::Read { key, .. } => format!("LRANGE {key} 0 -1"),
    }
}

/// Stores the results in a reply that is no error. Returns `None` if the reply has the wrong shape.
fn record_results(transaction: &mut Transaction, reply: &Value) -> Option<()> {
    let results = match (transaction.command, reply) {
        ("WATCH", Value::Array(None) | Value::Bulk(None)) | ("MSETNX", Value::Integer(0)) => {
            transaction.fate = Fate::Refused;
            return Some(());
        }
        ("MSETNX", _) => return (*reply == Value::Integer(1)).then_some(()),
        ("single key", _) => std::slice::from_ref(reply),
        (_, Value::Array(Some(items))) => items,
        _ => return None,
    };
    let steps = &mut transaction.steps[usize::from(transaction.command == "WATCH")..];
    for (step, result) in steps.iter_mut().zip(results) {
        match (step, result) {
            (Step::Append { length, .. }, Value::Integer(count)) => *length = Some(*count as usize),
            (Step::Read { elements, .. }, Value::Array(Some(_))) => {
                *elements = Some(elements_in(result));
            }
            _ => return None,
        }
    }
    (steps.len() == results.len()).then_some(())
}
