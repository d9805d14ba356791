//! Inspects a healed cluster while the clients pause.

use std::time::Duration;

use super::caches::COUNTERS;
use super::channels::LOGS;
use super::checks::elements::{AllContents, Contents, check_blocked, check_order};
use super::checks::staleness::STALE_TIME_MAX;
use super::clients::{Connection, Request, Role};
use super::queues::{LISTS, MOVED, SORTED_SETS, STREAMS, elements_in};
use super::workers::JOBS;
use crate::reply::Value;
use crate::world::World;

/// The auditor that reads and writes keys, and those that wait on [`LINE`].
pub(super) const READER: usize = 0;
const LINE_WAITERS: [usize; 3] = [1, 2, 3];
const LINE: &str = "line";
/// Time between their arrivals, which is more than the delay of the slowest network.
const ARRIVAL_INTERVAL: Duration = Duration::from_millis(40);

/// A healed cluster answers within this time, also the commands from before it healed.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(12);
/// A healed cluster reports a lost message within this time.
const LOSS_NOTICE_TIME_MAX: Duration = Duration::from_secs(4);
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The keys of the queues and of the publishers.
pub(crate) fn written_keys() -> Vec<&'static str> {
    [&LISTS[..], &SORTED_SETS, &STREAMS, &LOGS, &[LINE]].concat()
}

impl Connection {
    /// Whether its node owes it a reply or a close even if no element arrives.
    fn is_owed_an_answer(&self) -> bool {
        let is_endless = |it: &Request| matches!(it, Request::Wait(wait) if wait.timeout.is_none());
        self.is_closing || !self.requests.iter().all(is_endless)
    }
}

impl World {
    /// Creates the consumer groups.
    pub(crate) fn prepare_messaging(&mut self) {
        for stream in STREAMS {
            self.call(&format!("XGROUP CREATE {stream} group 0 MKSTREAM"));
        }
    }

    /// Lines up the waiters for W4, and lets all other clients run.
    pub(crate) fn resume_messaging(&mut self) {
        for index in LINE_WAITERS {
            self.send_audit(index, &format!("BLPOP {LINE} 0"));
            self.messaging.line.push((index, self.time.now));
            self.run(ARRIVAL_INTERVAL);
        }
        self.messaging.is_paused = false;
        self.begin_messaging_burst(Duration::from_millis(10));
    }

    /// Pauses the clients, and checks the order of waiters, liveness and the caches.
    pub(crate) fn audit_messaging(&mut self) {
        self.messaging.is_paused = true;
        self.serve_line();
        self.await_answers("requests are open", Connection::is_owed_an_answer);
        self.run(STALE_TIME_MAX + POLL_INTERVAL);
        let contents = self.read_queues();
        self.messaging.elements.on_healed();
        for index in 0..self.messaging.all.len() {
            let clients = &mut self.messaging;
            let Some(connection) = &clients.all[index].connection else { continue };
            if let Some(Request::Wait(wait)) = connection.requests.front() {
                check_blocked(wait, &contents, &mut clients.findings);
            }
            if clients.all[index].role == Role::Subscriber {
                clients.messages.on_seen_open(connection.id, self.time.now);
            }
            for key in COUNTERS {
                self.check_cached(index, key);
            }
        }
        self.run(LOSS_NOTICE_TIME_MAX.saturating_sub(STALE_TIME_MAX));
        let subscribers = self.messaging.all.iter().filter(|it| it.role == Role::Subscriber);
        for connection in subscribers.filter_map(|it| it.connection.as_ref()) {
            self.messaging.messages.on_settled(connection.id, self.time.now);
        }
    }

    /// After the last audit: wakes all waiters, disconnects all clients, and checks the histories.
    pub(crate) fn finish_messaging(&mut self) {
        let waiters = self.messaging.all.iter().filter(|it| it.role == Role::Waiter).count();
        for key in [&LISTS[..], &SORTED_SETS, &STREAMS].concat() {
            for _ in 0..waiters {
                self.push_elements(READER, key, 3);
                self.flush_commands(READER);
                // A reader of several streams may take all entries that have come by its read.
                self.run(if STREAMS.contains(&key) { ARRIVAL_INTERVAL } else { POLL_INTERVAL });
            }
        }
        self.await_answers("waiters miss new elements", |it| !it.requests.is_empty());
        let contents = self.read_queues();
        let logs = LOGS.map(|log| elements_in(&self.call(&format!("LRANGE {log} 0 -1"))));
        let logged = logs.into_iter().flatten().zip(0..).collect();
        let clients = &mut self.messaging;
        clients.elements.check(&contents, &mut clients.findings);
        clients.messages.check(&logged, &mut clients.findings);
        (0..self.messaging.all.len()).for_each(|index| self.disconnect(index));
        self.await_answers("connections are not closed", |_| true);
        self.run(POLL_INTERVAL);
        self.check_nothing_is_left();
    }

    fn check_nothing_is_left(&mut self) {
        let running = self.hosts.iter().filter_map(|host| host.instance.as_ref());
        for gauges in running.flat_map(|it| it.shared.iter()).map(|it| &it.messaging) {
            let clients = [&gauges.blocked_clients, &gauges.subscribers, &gauges.tracking_clients];
            let names = [&gauges.channels, &gauges.patterns, &gauges.tracked_keys];
            let is_empty = clients.iter().chain(&names).all(|gauge| gauge.get() == 0);
            self.messaging.findings.require(is_empty, || format!("liveness: {gauges:?} are left"));
        }
    }

    /// W4: pushes one element at a time to the waiters that have stayed through the faults. Then
    /// checks that keys of different slots are tried in order.
    fn serve_line(&mut self) {
        let (mut waiting, mut served) = (std::mem::take(&mut self.messaging.line), Vec::new());
        let is_waiting = |world: &Self, index: usize| {
            world.messaging.all[index].connection.as_ref().is_some_and(|it| !it.requests.is_empty())
        };
        waiting.retain(|(index, _)| is_waiting(self, *index));
        for _ in 0..waiting.len() {
            self.call(&format!("RPUSH {LINE} x"));
            self.run(ARRIVAL_INTERVAL);
            served.extend(waiting.extract_if(.., |it| !is_waiting(self, it.0)).map(|it| it.1));
        }
        let were_links_slow = std::mem::take(&mut self.messaging.were_links_slow);
        check_order(&served, were_links_slow, &mut self.messaging.findings);
        let keys = self.pick(&["first second", "second first"]);
        self.call("RPUSH first x");
        self.call("RPUSH second x");
        let reply = self.call(&format!("BLPOP {keys} 0"));
        let is_first = reply.words().first().is_some_and(|key| keys.starts_with(key));
        self.messaging.findings.require(is_first, || format!("W4: BLPOP {keys} got {reply:?}"));
    }

    fn read_queues(&mut self) -> AllContents {
        let mut all = AllContents::new();
        for (keys, command) in [(&LISTS[..], "LRANGE"), (&JOBS, "LRANGE"), (&SORTED_SETS, "ZRANGE")]
        {
            for key in keys {
                let ready = elements_in(&self.call(&format!("{command} {key} 0 -1")));
                all.insert(key, Contents { ready, claimed: Vec::new() });
            }
        }
        let moved = elements_in(&self.call(&format!("LRANGE {MOVED} 0 -1")));
        all.entry(LISTS[0]).or_default().claimed = moved;
        for key in STREAMS {
            let mut claimed = elements_in(&self.call(&format!("XRANGE {key} - +")));
            let pending = self.call(&format!("XPENDING {key} group - + 1000000"));
            let count = pending.words().iter().filter(|word| **word == "consumer").count();
            all.insert(key, Contents { ready: claimed.split_off(count), claimed });
        }
        all
    }

    /// Runs until `is_open` holds for no connection.
    pub(crate) fn await_answers(&mut self, violation: &str, is_open: impl Fn(&Connection) -> bool) {
        let until = self.time.now + ANSWER_TIME_MAX;
        loop {
            let mut connections = self.messaging.all.iter().filter_map(|it| it.connection.as_ref());
            let Some(open) = connections.find(|it| is_open(it)) else { return };
            if self.time.now >= until {
                let text = format!("liveness: {violation}: {open:?}");
                return self.messaging.findings.violations.push(text);
            }
            self.run(POLL_INTERVAL);
        }
    }

    fn send_audit(&mut self, index: usize, words: &str) {
        if self.messaging.all[index].connection.is_none() {
            self.connect_messaging_client(index);
        }
        self.connection(index).audit_reply = None;
        self.send(index, words, Request::Audit);
        self.flush_commands(index);
    }

    /// Sends a command, which a healed cluster must execute, and waits for its reply.
    pub(crate) fn call(&mut self, words: &str) -> Value {
        match self.try_call(words) {
            error @ (None | Some(Value::Error(_))) => {
                panic!("{words}: {error:?}\n{}", self.describe())
            }
            Some(reply) => reply,
        }
    }

    /// Sends a command, and returns its reply if that arrives in time.
    pub(crate) fn try_call(&mut self, words: &str) -> Option<Value> {
        self.send_audit(READER, words);
        let id = self.connection(READER).id;
        self.await_answers("the audit waits", |it| it.id == id && !it.requests.is_empty());
        self.messaging.all[READER].connection.as_mut()?.audit_reply.take()
    }
}
