//! An administrator stops busy clients: by a change of their user, by CLIENT KILL or by CLIENT
//! PAUSE. After the reply, none of their commands may read or write, however it runs.

mod clients;

use std::time::Duration;

use piccolo_core::node::Persistence;
use piccolo_core::shard::ListenerKind;
use piccolo_wal::SyncPolicy;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use crate::client::Expected;
use crate::cluster::StartMode;
use crate::messaging::Findings;
use crate::reply::Value;
use crate::world::{World, start_all};
use clients::{App, Keys, SECRET};

const SECOND: Duration = Duration::from_secs(1);
const ROUNDS: usize = 6;
/// Longer than a request may take to start, and than a failover.
const LATE_TIME_MAX: Duration = Duration::from_secs(6);

/// What the administrator does.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stop {
    Delete,
    DenyWrites,
    DenyAll,
    DenyKeys,
    /// The permissions change, but still allow everything.
    Grant,
    Kill,
    KillById,
    PauseWrites,
    PauseAll,
}

impl Stop {
    const ALL: [Self; 9] = [
        Self::Delete,
        Self::DenyWrites,
        Self::DenyAll,
        Self::DenyKeys,
        Self::Grant,
        Self::Kill,
        Self::KillById,
        Self::PauseWrites,
        Self::PauseAll,
    ];

    fn command(self, client_ids: &[i64]) -> String {
        let ids = client_ids.iter().map(i64::to_string).collect::<Vec<_>>().join(" ");
        match self {
            Self::Delete => "ACL DELUSER app".into(),
            Self::DenyWrites => "ACL SETUSER app -@write".into(),
            Self::DenyAll => "ACL SETUSER app -@all".into(),
            Self::DenyKeys => "ACL SETUSER app resetkeys ~other".into(),
            Self::Grant => "ACL SETUSER app -swapdb".into(),
            Self::Kill => "CLIENT KILL USER app".into(),
            Self::KillById => format!("CLIENT KILL ID {ids}"),
            Self::PauseWrites => "CLIENT PAUSE 12000 WRITE".into(),
            Self::PauseAll => "CLIENT PAUSE 12000 ALL".into(),
        }
    }

    fn changes_users(self) -> bool {
        !self.kills() && !self.pauses()
    }

    fn kills(self) -> bool {
        matches!(self, Self::Kill | Self::KillById)
    }

    fn pauses(self) -> bool {
        matches!(self, Self::PauseWrites | Self::PauseAll)
    }

    fn forbids_reads(self) -> bool {
        !matches!(self, Self::DenyWrites | Self::Grant | Self::PauseWrites)
    }
}

/// What happens to a node just before the administrator's command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Fault {
    None,
    Stall,
    Pause,
    Cut,
    Crash,
    LinkReset,
}

/// One stop of the clients at one node.
#[derive(Clone, Copy, Debug)]
struct Round {
    number: usize,
    stop: Stop,
    fault: Fault,
    app_host: usize,
    admin_host: usize,
    faulty_host: usize,
    /// It is neither faulty nor paused.
    observer_host: usize,
}

impl Round {
    /// At the cluster port, a pause is for one node.
    fn admin_port(self) -> ListenerKind {
        let is_local = self.stop.pauses() && self.admin_host == self.app_host;
        if is_local { ListenerKind::Cluster } else { ListenerKind::Client }
    }
}

struct Simulation {
    world: World,
    rng: Xoshiro256PlusPlus,
    findings: Findings,
}

/// Runs one seed.
pub fn run_seed(seed: u64, forces_local_reads: bool) -> Findings {
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
    let has_home = seed % 4 == 3;
    let nodes = if has_home { 3 } else { rng.random_range(3..=5) };
    let shards: Vec<u16> = (0..nodes).map(|_| rng.random_range(1..=2)).collect();
    let mut world = World::with_replicas(seed, &shards, 3);
    for host in 0..nodes {
        world.hosts[host].has_local_reads = forces_local_reads || seed % 5 == 2;
        if seed.is_multiple_of(3) {
            world.give_drive(host, Persistence::Keys, SyncPolicy::EverySecond);
        }
    }
    if has_home {
        world.allow_gathering();
    }
    start_all(&mut world, nodes);
    world.settle(60 * SECOND);
    if has_home {
        world.gather_leaders(rng.random_range(0..nodes));
    }
    world.checkers.allow_slow_replies = true;
    let mut simulation = Simulation { world, rng, findings: Findings::default() };
    for number in 0..ROUNDS {
        let round = simulation.choose_round(number);
        simulation.run_round(round);
    }
    let Simulation { mut world, mut findings, .. } = simulation;
    findings.violations.extend(world.find_leftover());
    findings.reads = world.read_counts();
    findings
}

impl Simulation {
    fn choose_round(&mut self, number: usize) -> Round {
        const FAULTS: [Fault; 6] =
            [Fault::None, Fault::Stall, Fault::Pause, Fault::Cut, Fault::Crash, Fault::LinkReset];
        let nodes = self.world.hosts.len();
        let stop = Stop::ALL[self.rng.random_range(0..Stop::ALL.len())];
        let fault = FAULTS[self.rng.random_range(0..FAULTS.len() + 2).saturating_sub(2)];
        let app_host = self.rng.random_range(0..nodes);
        let (second, third) = ((app_host + 1) % nodes, (app_host + 2) % nodes);
        // Nothing ends a pause of all commands early, so it must not reach the observer.
        let is_remote = stop != Stop::PauseAll && self.rng.random();
        // Only a change of users reaches the clients of a node that does not answer.
        let hits_app = is_remote && stop.changes_users() && self.rng.random_ratio(3, 4);
        Round {
            number,
            stop,
            fault,
            app_host,
            admin_host: if is_remote { second } else { app_host },
            faulty_host: if hits_app { app_host } else { third },
            observer_host: second,
        }
    }

    fn run_round(&mut self, round: Round) {
        let keys = Keys::new(round.number);
        self.call_until_served(round.admin_host, "ACL SETUSER app reset on >p ~* &* +@all");
        let mut app = App::connect(&mut self.world, round.app_host, keys);
        app.send_commands(&mut self.world, &mut self.rng);
        let delay = self.world.time.random_micros(0..=20_000);
        self.world.run(delay);
        // CLIENT KILL does not concern a client that has closed its connection before.
        if !round.stop.kills() {
            app.close_some(&mut self.world, &mut self.rng);
        }
        self.inject(round);
        self.stop_clients(round, &app);
        if round.stop.pauses() {
            self.call_port_until_served(
                round.observer_host,
                ListenerKind::Cluster,
                "CLIENT UNPAUSE",
            );
        }
        let stopped = self.contents(round.observer_host, keys);
        if round.stop != Stop::Grant {
            self.call_until_served(round.observer_host, &keys.write_secret());
            self.call_until_served(round.observer_host, &keys.push_late_job());
        }
        let delay = self.world.time.random_micros(0..=2_000_000);
        self.world.run(delay);
        self.repair(round);
        self.world.run(LATE_TIME_MAX.saturating_sub(delay));
        if round.stop != Stop::Grant {
            self.check_stopped(round, keys, &app, &stopped);
        }
        if round.stop.pauses() {
            // Under PAUSE ALL, this waits for the timeout.
            self.call_port_until_served(round.admin_host, round.admin_port(), "CLIENT UNPAUSE");
            self.world.run(2 * SECOND);
        }
        if round.fault == Fault::None && (round.stop.pauses() || round.stop == Stop::Grant) {
            let errors = app.errors_and_missing_replies(&self.world);
            self.findings.require(errors.is_empty(), || format!("service: {errors:?}; {round:?}"));
        }
        app.close(&mut self.world);
        self.world.settle(120 * SECOND);
        self.findings.count(&format!("stops by {:?}", round.stop), 1);
    }

    fn inject(&mut self, Round { fault, faulty_host: host, .. }: Round) {
        let span = self.world.time.random_micros(100_000..=3_000_000);
        match fault {
            Fault::None => {}
            Fault::Stall => self.world.stall_shard(host, 0, span),
            Fault::Pause => self.world.pause(host, span),
            Fault::Crash => self.world.kill(host),
            Fault::LinkReset => (0..4).for_each(|_| self.world.reset_random_link()),
            Fault::Cut => {
                let others = (0..self.world.hosts.len()).filter(|other| *other != host);
                self.world.network.cuts.extend(others.flat_map(|it| [(host, it), (it, host)]));
            }
        }
    }

    fn repair(&mut self, round: Round) {
        self.world.network.heal();
        if round.fault == Fault::Crash {
            self.world.start(round.faulty_host, &StartMode::Join(self.world.running()));
        }
    }

    /// Repeats the administrator's command until it succeeds. Only a fault may delay that.
    fn stop_clients(&mut self, round: Round, app: &App) {
        let command = round.stop.command(&app.client_ids);
        let reply = self.call(round.admin_host, round.admin_port(), &command);
        if let Value::Error(text) = reply {
            self.findings.count("repeated stops", 1);
            self.findings.require(round.fault != Fault::None, || {
                format!("service: {text} without a fault; {round:?}")
            });
            self.call_port_until_served(round.admin_host, round.admin_port(), &command);
        }
    }

    fn check_stopped(&mut self, round: Round, keys: Keys, app: &App, stopped: &[Value]) {
        let current = self.contents(round.observer_host, keys);
        self.findings.require(current == stopped, || {
            format!("late write: {stopped:?} has become {current:?}; {round:?}")
        });
        let jobs = self.call_until_served(round.observer_host, &keys.count_late_jobs());
        self.findings.require(jobs != Value::Integer(0), || format!("late pop: {round:?}"));
        let has_read = round.stop.forbids_reads() && app.has_received(&self.world, SECRET);
        self.findings.require(!has_read, || format!("late read: {round:?}"));
    }

    fn contents(&mut self, host: usize, keys: Keys) -> Vec<Value> {
        keys.reads().map(|read| self.call_until_served(host, &read)).collect()
    }

    fn call(&mut self, host: usize, port: ListenerKind, command: &str) -> Value {
        let client = self.world.add_scripted_client(host);
        self.world.clients[client].listener_kind = port;
        self.world.send_pipeline_now(client, vec![(command.to_owned(), Expected::Recorded)]);
        self.world.run_until("a reply", 30 * SECOND, |it| it.clients[client].in_flight() == 0);
        self.world.close_pipeline(client).pop().unwrap_or_else(|| Value::Error("closed".into()))
    }

    fn call_until_served(&mut self, host: usize, command: &str) -> Value {
        self.call_port_until_served(host, ListenerKind::Client, command)
    }

    fn call_port_until_served(&mut self, host: usize, port: ListenerKind, command: &str) -> Value {
        let mut errors = Vec::new();
        while errors.len() < 20 {
            match self.call(host, port, command) {
                Value::Error(text) => errors.push(text),
                reply => return reply,
            }
            self.world.run(SECOND / 10);
        }
        panic!("{command} at host {host}: {errors:?}")
    }
}
