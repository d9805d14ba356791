//! Sends commands for every slot, and compares the replies with what the oracle requires.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use piccolo_command::pubsub::directory::slot_of_channel;
use piccolo_schema::ids::Slot;

use super::exceptions::{EXCEPTIONS, Exception, Failure};
use super::load::{LOGIN, key, large_write};
use super::oracle::{Oracle, Service};
use super::plan::Fault;
use super::report::Kind;
use super::testbed::Testbed;
use super::verdicts::{self, Experience};
use super::{Condition, SECOND};
use crate::reply::Value;

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A later reply counts as a failure.
const REPLY_TIME_MAX: Duration = SECOND;
/// The same, while a node, a disk or a link is slow.
const SLOW_REPLY_TIME_MAX: Duration = Duration::from_secs(8);

const LARGE_WRITES_PER_ENTRY: usize = 6;

/// For each slot, the acknowledged and the attempted increments of its counter.
pub(super) type Counters = BTreeMap<Slot, (i64, i64)>;

/// A pipeline on a connection of its own.
struct Probe {
    kind: Kind,
    entry: usize,
    client: usize,
    /// The slot of each command.
    slots: Vec<Slot>,
}

/// One round of probes.
pub(super) struct Round<'a> {
    testbed: &'a mut Testbed,
    oracle: &'a Oracle,
    counters: &'a mut Counters,
    are_faults_close: bool,
    lacks_any_majority: bool,
    written_slots: BTreeSet<Slot>,
    /// The slots of the load's transactions, if those may wait for an unavailable slot.
    locked_slots: BTreeSet<Slot>,
    open: Vec<Probe>,
    experiences: BTreeMap<usize, Experience>,
}

impl<'a> Round<'a> {
    pub(super) fn new(
        testbed: &'a mut Testbed,
        oracle: &'a Oracle,
        counters: &'a mut Counters,
        are_faults_close: bool,
    ) -> Self {
        let has_majority =
            |slot| oracle.running.iter().any(|it| oracle.service(slot, *it) == Service::All);
        let lacks_any_majority = !Slot::all().all(has_majority);
        Self {
            written_slots: testbed.load.written_slots(&testbed.world),
            locked_slots: testbed
                .world
                .transactions
                .slots()
                .into_iter()
                .chain(testbed.world.local_reads.registers.locked_slots())
                .filter(|_| lacks_any_majority)
                .collect(),
            lacks_any_majority,
            testbed,
            oracle,
            counters,
            are_faults_close,
            open: Vec::new(),
            experiences: BTreeMap::new(),
        }
    }

    pub(super) fn run(mut self) {
        let mut writable = BTreeMap::new();
        for entry in self.oracle.entries() {
            // A command that may wait must not delay the replies that are required.
            let (required, optional): (Vec<Slot>, _) =
                Slot::all().partition(|slot| self.is_required(*slot, entry));
            for slots in [&required, &optional] {
                self.send_each(Kind::Read, entry, slots, |it| format!("GET {}", key(it, "count")));
            }
            let mut slots = required;
            slots.retain(|slot| self.oracle.service(*slot, entry) == Service::All);
            writable.extend((!slots.is_empty()).then_some((entry, slots)));
            self.experiences.insert(entry, Experience::default());
        }
        self.sample_verdicts();
        let started_at = self.testbed.world.time.now;
        self.collect();
        let were_reads_slow = self.testbed.world.time.now.since(started_at) > 2 * REPLY_TIME_MAX;
        self.send_writes(&writable);
        self.collect();
        self.send_transactions_and_jobs(&writable);
        self.collect();
        self.check_messages(&writable);
        // A round can be shorter than the failover during which a node reports `Down`.
        if !were_reads_slow && self.experiences.values().any(Experience::is_down_but_reads) {
            // A slow node needs up to 2 s to count its slots, and so to report an outage's end.
            let is_slow = |fault: &Fault| fault.condition == Condition::SlowNode;
            let census = 2 * SECOND * u32::from(self.oracle.faults.iter().any(is_slow));
            self.testbed.run(REPLY_TIME_MAX + census);
            self.sample_verdicts();
        }
        verdicts::check(self.testbed, self.oracle, &self.experiences, were_reads_slow);
    }

    fn is_required(&self, slot: Slot, entry: usize) -> bool {
        self.oracle.service(slot, entry) > Service::None && self.exception(slot, entry).is_none()
    }

    fn exception(&self, slot: Slot, entry: usize) -> Option<&'static Exception> {
        let failure = Failure {
            faults: &self.oracle.faults,
            are_faults_close: self.are_faults_close,
            entry,
            required: self.oracle.service(slot, entry),
            is_slot_written: self.written_slots.contains(&slot),
            may_be_locked: self.locked_slots.contains(&slot),
            lacks_any_majority: self.lacks_any_majority,
        };
        EXCEPTIONS.iter().find(|it| failure.required > Service::None && (it.applies)(&failure))
    }

    /// Increments each slot's counter through one entry, and writes large values through all.
    fn send_writes(&mut self, writable: &BTreeMap<usize, Vec<Slot>>) {
        let mut shares: BTreeMap<usize, Vec<Slot>> = BTreeMap::new();
        for slot in Slot::all() {
            let able = writable.iter().filter(|(_, slots)| slots.binary_search(&slot).is_ok());
            let entries: Vec<usize> = able.map(|(entry, _)| *entry).collect();
            if !entries.is_empty() {
                shares.entry(self.testbed.world.pick(&entries)).or_default().push(slot);
                self.counters.entry(slot).or_default().1 += 1;
            }
        }
        for (entry, slots) in shares {
            self.send_each(Kind::Write, entry, &slots, |it| format!("INCR {}", key(it, "count")));
            let some = [(); LARGE_WRITES_PER_ENTRY].map(|()| self.testbed.world.pick(&slots));
            self.send_each(Kind::LargeWrite, entry, &some, large_write);
        }
    }

    fn send_transactions_and_jobs(&mut self, writable: &BTreeMap<usize, Vec<Slot>>) {
        for (&entry, slots) in writable {
            let mut slots = slots.clone();
            slots.retain(|slot| !self.oracle.may_be_full(*slot, entry));
            if slots.is_empty() {
                continue;
            }
            let [first, second, third] = [(); 3].map(|()| self.testbed.world.pick(&slots));
            let add = |slot| format!("INCR {}", key(slot, &format!("sum{entry}")));
            let commands = vec!["MULTI".into(), add(first), add(second), "EXEC".into()];
            self.send(Kind::Transaction, entry, vec![first, first, second, second], commands);
            let queue = key(third, &format!("jobs{entry}"));
            for command in [format!("BLPOP {queue} 0"), format!("RPUSH {queue} job")] {
                self.send(Kind::Queue, entry, vec![third], vec![command]);
            }
        }
    }

    /// A subscriber at each entry must get a message from each entry.
    fn check_messages(&mut self, writable: &BTreeMap<usize, Vec<Slot>>) {
        let channel = format!("probe{}", self.testbed.world.time.now.0);
        // The list of a channel's subscribers is stored in a slot.
        let slot = slot_of_channel(channel.as_bytes());
        let entries: Vec<usize> =
            writable.iter().filter(|(_, slots)| slots.contains(&slot)).map(|it| *it.0).collect();
        let open = |round: &mut Self, command: String| -> Vec<usize> {
            entries.iter().map(|it| round.connect(*it, vec![command.clone()])).collect()
        };
        let subscribers = open(self, format!("SUBSCRIBE {channel}"));
        self.await_replies(&subscribers);
        for subscriber in &subscribers {
            self.testbed.world.expect_replies(*subscriber, entries.len());
        }
        let clients = [subscribers, open(self, format!("PUBLISH {channel} hello"))].concat();
        self.await_replies(&clients);
        for (at, (client, entry)) in clients.iter().zip(entries.iter().cycle()).enumerate() {
            let (role, count) = if at < entries.len() {
                ("subscriber", entries.len() + 1)
            } else {
                ("publisher", 1)
            };
            let replies = self.close(*client);
            let error = replies.iter().find_map(error_in);
            if replies.len() < count || error.is_some() {
                let got = format!("{} of {count} replies, error {error:?}", replies.len());
                self.testbed.report(Kind::PubSub, format!("a {role} at node-{entry} got {got}"));
            }
        }
    }

    fn send_each(&mut self, kind: Kind, entry: usize, slots: &[Slot], command: fn(Slot) -> String) {
        if !slots.is_empty() {
            self.send(kind, entry, slots.to_vec(), slots.iter().copied().map(command).collect());
        }
    }

    fn send(&mut self, kind: Kind, entry: usize, slots: Vec<Slot>, commands: Vec<String>) {
        let client = self.connect(entry, commands);
        self.open.push(Probe { kind, entry, client, slots });
    }

    fn connect(&mut self, entry: usize, mut commands: Vec<String>) -> usize {
        if self.testbed.setup.has_users {
            commands.insert(0, LOGIN.into());
        }
        self.testbed.world.open_pipeline(entry, &commands)
    }

    /// Returns the replies after the login, or only its error.
    fn close(&mut self, client: usize) -> Vec<Value> {
        let mut replies = self.testbed.world.close_pipeline(client);
        match replies.first().filter(|_| self.testbed.setup.has_users) {
            Some(Value::Error(_)) => replies.truncate(1),
            Some(_) => drop(replies.remove(0)),
            None => {}
        }
        replies
    }

    fn await_replies(&mut self, clients: &[usize]) {
        let is_slow = self.oracle.faults.iter().any(|it| it.condition.adds_latency());
        let testbed = &mut *self.testbed;
        let until =
            testbed.world.time.now + if is_slow { SLOW_REPLY_TIME_MAX } else { REPLY_TIME_MAX };
        while testbed.world.time.now < until
            && clients.iter().any(|it| testbed.world.clients[*it].in_flight() > 0)
        {
            testbed.run(POLL_INTERVAL);
        }
    }

    fn sample_verdicts(&mut self) {
        for (entry, experience) in &mut self.experiences {
            self.testbed.world.hosts[*entry].instance.iter().for_each(|it| experience.sample(it));
        }
    }

    fn collect(&mut self) {
        let probes = std::mem::take(&mut self.open);
        self.await_replies(&probes.iter().map(|it| it.client).collect::<Vec<_>>());
        self.sample_verdicts();
        for probe in &probes {
            self.judge(probe);
        }
    }

    fn judge(&mut self, &Probe { kind, entry, client, ref slots }: &Probe) {
        let replies = self.close(client);
        let mut failures = Vec::new();
        // Replies keep their order, so only the first missing one tells of its slot.
        for (slot, reply) in slots.iter().zip(replies.iter().map(Some).chain([None])) {
            match (reply, reply.and_then(error_in)) {
                (None, _) => failures.push((*slot, "no reply")),
                (_, Some(error)) => failures.push((*slot, error)),
                (Some(reply), None) => self.check_counter(kind, *slot, reply),
            }
        }
        self.testbed.outcome.count("probes answered", replies.len());
        let experience = self.experiences.entry(entry).or_default();
        experience.record(kind, &failures, |slot| {
            self.written_slots.contains(&slot) && self.oracle.service(slot, entry) == Service::Reads
                || self.locked_slots.contains(&slot)
        });
        failures.retain(|(slot, error)| {
            let is_full = kind != Kind::Read && self.oracle.may_be_full(*slot, entry);
            !(is_full && error.starts_with("OOM "))
        });
        let Some(&(slot, error)) = failures.first() else { return };
        let text = format!(
            "{} of {} at node-{entry}, first in slot {slot}: {error}",
            failures.len(),
            slots.len()
        );
        if self.is_required(slot, entry) {
            self.testbed.report(kind, text);
        } else if let Some(Exception { name, reason, .. }) = self.exception(slot, entry) {
            self.testbed.outcome.count(&format!("excepted: {name}"), 1);
            self.testbed.note(&format!("excepted ({name}: {reason}): {kind:?}: {text}"));
        } else {
            self.testbed.note(&format!("no majority: {kind:?}: {text}"));
        }
        self.describe(slot);
        if kind == Kind::Transaction {
            self.describe(slots[0]);
        }
    }

    fn check_counter(&mut self, kind: Kind, slot: Slot, reply: &Value) {
        if !matches!(kind, Kind::Read | Kind::Write) {
            return;
        }
        let (acknowledged, attempted) = self.counters.entry(slot).or_default();
        *acknowledged += i64::from(kind == Kind::Write);
        let (possible, value) = (*acknowledged..=*attempted, reply.number().unwrap_or(0));
        if !possible.contains(&value) {
            let text = format!("the counter of slot {slot} is {value}, not {possible:?}");
            self.testbed.report(Kind::Loss, text);
        }
    }

    fn describe(&mut self, slot: Slot) {
        let [before, now] = &self.oracle.replicas[slot.index()];
        let copies = self.testbed.world.describe_slot(slot);
        self.testbed.note(&format!("  slot {slot} was on {before:?}, and is on {now:?}{copies}"));
    }
}

fn error_in(reply: &Value) -> Option<&str> {
    match reply {
        Value::Error(text) => Some(text),
        Value::Array(Some(items)) => items.iter().find_map(error_in),
        _ => None,
    }
}
