//! Executes the steps of a scenario on a simulated cluster.

use std::time::Duration;

use piccolo_core::node::Persistence;
use piccolo_schema::ids::Slot;
use piccolo_schema::key_slot::slot_of;

use super::Error::{self, Failed, Invalid};
use super::clients::Clients;
use super::language::{Cluster, Line, NODES_MAX, Operation, Step, Topic, View};
use super::observer::Observer;
use super::transcript::{Party, Transcript};
use super::{letter, state};
use crate::cluster::StartMode;
use crate::world::World;

const HOP_MICROS: u64 = 1000;
const REPLY_TIMEOUT: Duration = Duration::from_secs(15);
/// How long the first replies to a pipeline wait to share a line with the rest.
const FLUSH_INTERVAL: Duration = Duration::from_millis(50);
const SETTLE_TIMEOUT: Duration = Duration::from_secs(90);
const SETTLE_INTERVAL: Duration = Duration::from_millis(250);

pub(super) struct Runner<'a> {
    world: World,
    clients: Clients,
    observer: Observer,
    transcript: &'a mut Transcript,
    /// Where the output of the previous step begins.
    previous_output: usize,
    /// Each slot's leader at the last `print ring`.
    printed_leaders: Vec<Option<usize>>,
}

impl<'a> Runner<'a> {
    pub(super) fn new(cluster: &Cluster, transcript: &'a mut Transcript) -> Self {
        let shards = [cluster.shards; NODES_MAX];
        let mut world = World::with_replicas(cluster.seed, &shards, cluster.replicas);
        world.trace.is_on = true;
        world.time.is_fixed = true;
        world.network.conditions.delay_micros = (HOP_MICROS, HOP_MICROS);
        world.network.conditions.window_bytes = usize::MAX;
        world.checkers.allow_split_brain = cluster.replicas < 3;
        // An exercise runs on until a client sees the damage.
        world.checkers.allow_damage = true;
        for host in 0..NODES_MAX {
            // The observer cannot read encrypted datagrams.
            world.hosts[host].keys = None;
            world.hosts[host].has_local_reads = cluster.has_local_reads;
            if let Some(sync) = cluster.disk {
                world.give_drive(host, Persistence::Keys, sync);
            }
        }
        let (clients, observer, previous_output, printed_leaders) = Default::default();
        Self { world, clients, observer, transcript, previous_output, printed_leaders }
    }

    pub(super) fn execute(&mut self, line: &Line) -> Result<(), Error> {
        // The recording begins only once the cluster has formed.
        let is_start = matches!(line.step, Step::Start(_));
        if !is_start && let Some(recording) = &mut self.transcript.recording {
            recording.line(self.world.time.now, line);
        }
        let outcome = self.execute_step(line);
        if let Some(recording) = &mut self.transcript.recording {
            if is_start {
                recording.begin(self.world.time.now);
                recording.line(self.world.time.now, line);
            }
            recording.state(&self.world, &self.observer, true);
        }
        outcome
    }

    fn execute_step(&mut self, line: &Line) -> Result<(), Error> {
        let (first_output, echo) = (self.transcript.len(), format!("* {}", line.text));
        match &line.step {
            Step::Expect(text) => return self.expect(text),
            Step::Start(cluster) => {
                self.start_cluster(cluster.nodes)?;
                self.note(echo);
            }
            Step::Watch(keys) => {
                let with_slot = |key: &String| (key.clone(), slot_of(key.as_bytes()));
                self.observer.watched = keys.iter().map(with_slot).collect();
            }
            Step::Show(topics) => self.show(topics)?,
            Step::Print(view) => self.print(*view)?,
            Step::Send { host, commands, waits } => self.send(*host, commands, *waits)?,
            Step::Wait(span) => self.run(*span),
            Step::Settle => self.settle()?,
            Step::Cut(host, others) => {
                self.cut(*host, others)?;
                self.note(echo);
            }
            Step::Heal => {
                self.world.network.heal();
                self.note(echo);
            }
            Step::Operate(operation, hosts) => {
                if matches!(operation, Operation::Restart) {
                    // Otherwise, the first node would try to join nodes that are about to die.
                    for host in hosts {
                        self.require_node(*host)?;
                        self.world.kill(*host);
                    }
                }
                hosts.iter().try_for_each(|host| self.operate(*operation, *host))?;
                self.note(echo);
                // Clients notice that their connections have closed.
                self.run(Duration::from_micros(HOP_MICROS));
            }
        }
        self.previous_output = first_output;
        Ok(())
    }

    fn note(&mut self, text: String) {
        self.transcript.note(self.world.time.now, text);
    }

    fn run(&mut self, span: Duration) {
        self.run_while(span, |_| true);
    }

    fn run_while(&mut self, span: Duration, condition: impl Fn(&Clients) -> bool) {
        let until = self.world.time.now + span;
        let mut flushed_at = self.world.time.now;
        while condition(&self.clients) {
            if !self.world.step(until) {
                self.world.time.now = until;
                return;
            }
            if self.world.time.now.since(flushed_at) >= FLUSH_INTERVAL {
                self.flush_replies();
                flushed_at = self.world.time.now;
            }
            self.observer.observe(&mut self.world, &mut self.clients, self.transcript);
            for (host, reason) in std::mem::take(&mut self.world.stops) {
                self.note(format!("{} stops: {reason:?}", letter(host)));
            }
        }
    }

    pub(super) fn flush_replies(&mut self) {
        for (host, text) in self.clients.take_partial_replies() {
            self.transcript.message(self.world.time.now, Party::Node(host).to(Party::Client), text);
        }
    }

    fn settle(&mut self) -> Result<(), Error> {
        let until = self.world.time.now + SETTLE_TIMEOUT;
        while self.world.time.now < until {
            self.run(SETTLE_INTERVAL);
            if self.world.unsettled_reason().is_none() {
                return Ok(());
            }
        }
        let help = "while a link is cut or a majority is down, use `wait`";
        Err(Failed(format!("the cluster has not settled in {SETTLE_TIMEOUT:?}; {help}")))
    }

    fn start_cluster(&mut self, nodes: usize) -> Result<(), Error> {
        if self.exists(0) {
            return Err(Invalid("the cluster has started already; add a node with `join`".into()));
        }
        (0..nodes).for_each(|host| self.start(host));
        self.settle()?;
        // The last acknowledgements and fsyncs stay out of the transcript.
        self.run(Duration::from_secs(2));
        for (_, instance) in state::nodes(&self.world) {
            let versions = Slot::all().filter_map(|slot| Some((slot, instance.probe(slot)?.last)));
            self.observer.names.first_versions.extend(versions);
        }
        Ok(())
    }

    fn start(&mut self, host: usize) {
        let seeds: Vec<usize> =
            (0..NODES_MAX).filter(|it| *it != host && self.exists(*it)).collect();
        // Without disks, a cluster ends with its last node.
        let has_ended = self.world.running().is_empty() && self.world.hosts[host].drive.is_none();
        if has_ended {
            self.world.checkers.forget_leaders();
        }
        let mode =
            if seeds.is_empty() || has_ended { StartMode::Create } else { StartMode::Join(seeds) };
        self.world.start(host, &mode);
        self.observer.names.letters.insert(self.world.instance(host).node.me(), letter(host));
    }

    fn exists(&self, host: usize) -> bool {
        self.world.hosts[host].instance_count > 0
    }

    fn require_node(&self, host: usize) -> Result<(), Error> {
        let node = letter(host);
        require(self.exists(host), &format!("there is no node {node}; add it with `join {node}`"))
    }

    fn require_running(&self, host: usize) -> Result<(), Error> {
        self.require_node(host)?;
        let (node, runs) = (letter(host), self.world.hosts[host].instance.is_some());
        require(runs, &format!("{node} is down; start it with `restart {node}`"))
    }

    fn require_watch(&self) -> Result<(), Error> {
        require(!self.observer.watched.is_empty(), "first choose a key with `watch KEY`")
    }

    fn operate(&mut self, operation: Operation, host: usize) -> Result<(), Error> {
        match operation {
            Operation::Join => {
                require(!self.exists(host), "this node has joined already; use `restart`")?;
            }
            Operation::Restart | Operation::PowerCut => self.require_node(host)?,
            Operation::Kill | Operation::Leave => self.require_running(host)?,
        }
        if matches!(operation, Operation::PowerCut) {
            self.world.network.reset_cut_links(&mut self.world.time, host);
        }
        match operation {
            Operation::PowerCut if self.world.hosts[host].drive.is_some() => {
                self.world.cut_power(host);
            }
            Operation::Kill | Operation::PowerCut => self.world.kill(host),
            Operation::Leave => self.world.leave(host),
            Operation::Join | Operation::Restart => {
                self.world.kill(host);
                self.start(host);
            }
        }
        Ok(())
    }

    fn cut(&mut self, host: usize, others: &[usize]) -> Result<(), Error> {
        others.iter().chain([&host]).try_for_each(|it| self.require_node(*it))?;
        require(!others.contains(&host), "a node has no link to itself")?;
        let is_cut = |it: &usize| *it != host && (others.is_empty() || others.contains(it));
        for other in (0..NODES_MAX).filter(is_cut) {
            self.world.network.cuts.extend([(host, other), (other, host)]);
        }
        Ok(())
    }

    fn send(&mut self, host: usize, commands: &[Vec<String>], waits: bool) -> Result<(), Error> {
        self.require_running(host)?;
        let text = self.clients.send(&mut self.world, host, commands);
        self.transcript.message(self.world.time.now, Party::Client.to(Party::Node(host)), text);
        if waits {
            self.run_while(REPLY_TIMEOUT, |clients| clients.is_waiting(host));
            if self.clients.is_waiting(host) {
                self.note(format!("{} has not replied yet", letter(host)));
            }
        }
        Ok(())
    }

    fn show(&mut self, topics: &[Topic]) -> Result<(), Error> {
        use Topic::{Frames, Members, Nothing, Permits, Probes, Queues, Resp, Wal};
        require(topics != [Frames], "name the messages too, as in `show forwarding frames`")?;
        let host = &self.world.hosts[0];
        if topics.contains(&Wal) {
            require(host.drive.is_some(), "a WAL needs disks, as in `start 3 disk=always`")?;
        }
        if topics.contains(&Permits) {
            let is_on = host.has_local_reads;
            require(is_on, "permits need the setting, as in `start 3 local-reads=yes`")?;
        }
        if topics.contains(&Queues) {
            require(host.shards > 1, "queues need several shards, as in `start 3 shards=2`")?;
        }
        if !topics.iter().all(|it| matches!(it, Members | Nothing | Probes | Queues | Resp | Wal)) {
            self.require_watch()?;
        }
        self.clients.shows_bytes = topics.contains(&Resp);
        self.observer.show(&self.world, topics);
        self.observer.observe(&mut self.world, &mut self.clients, self.transcript);
        Ok(())
    }

    fn print(&mut self, view: View) -> Result<(), Error> {
        require(!self.world.running().is_empty(), "all nodes are down; use `restart`")?;
        if matches!(view, View::Replicas | View::Owners) {
            self.require_watch()?;
        }
        let (world, names, keys) =
            (&self.world, &self.observer.names, self.observer.watched.iter());
        let owners = |slot| state::owners(world, names, slot).join(",");
        let lines = match view {
            View::Replicas => {
                keys.flat_map(|(key, slot)| state::replicas(world, names, key, *slot)).collect()
            }
            View::Owners => keys
                .map(|(key, slot)| format!("{key}: slot {slot}, owners {}", owners(*slot)))
                .collect(),
            View::Ring => state::ring(world, &mut self.printed_leaders),
            View::Members => state::members(world, names),
        };
        for line in lines {
            self.note(line);
        }
        Ok(())
    }

    fn expect(&mut self, text: &str) -> Result<(), Error> {
        self.flush_replies();
        // Bulk strings are shown escaped. A quote may be part of one, or enclose it.
        let escaped = text.as_bytes().escape_ascii().to_string();
        let forms = [text, &escaped, &escaped.replace("\\\"", "\"")];
        let with_arrows = text.split(' ').any(|word| matches!(word, "->" | "-x"));
        let mut lines = self.transcript.results(self.previous_output, with_arrows);
        if lines.any(|line| forms.iter().any(|form| has_words(&line, form))) {
            return Ok(());
        }
        Err(Failed(format!("expected `{text}` in the output of the step above this line")))
    }
}

fn require(condition: bool, cause: &str) -> Result<(), Error> {
    if condition { Ok(()) } else { Err(Invalid(cause.into())) }
}

/// Whether `line` has the words of `text` in a row: `1` matches `"1"`, but not `10`, `-1` or `2.1`.
fn has_words(line: &str, text: &str) -> bool {
    let normalize = |text: &str| {
        let words = text.split(|it| " \"()[],;:".contains(it)).filter(|it| !it.is_empty());
        format!(" {} ", words.collect::<Vec<_>>().join(" "))
    };
    let words = normalize(text);
    (!words.trim().is_empty() && normalize(line).contains(&words))
        || format!(" {line}").ends_with(&format!(" {text}"))
}
