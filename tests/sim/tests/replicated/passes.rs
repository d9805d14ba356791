//! Scripts across slots, which run on guessed replies until their calls stop changing.

mod costs;
mod guesses;
mod programs;
mod round_trips;
mod serial;
mod slow_scripts;

use std::time::Duration;

use piccolo_core::simulation::NoOffers;
use piccolo_core::simulation::Switches;
use piccolo_core::stats::transactions::TransactionGauges;
use piccolo_schema::locator::LocatorRequest;
use piccolo_sim::client::Expected;
use piccolo_sim::reply::Value;
use piccolo_sim::world::World;

use crate::SECOND;
use crate::fixture::Fixture;

const ROUND_TRIP: Duration = Duration::from_millis(1);
const FSYNC_TIME: Duration = Duration::from_millis(2);
const POLL_INTERVAL: Duration = Duration::from_micros(50);
/// Long enough for a command to block, and for a commit to finish.
const PAUSE: Duration = Duration::from_millis(20);
const CLIENTS: usize = 15;

/// Commands that a client sends in one packet.
type Pipeline = Vec<String>;

/// The outcome of a pipeline.
#[derive(Debug)]
struct Answer {
    replies: Vec<Value>,
    latency: Duration,
}

/// Nodes whose leaders are spread.
struct Cluster {
    world: World,
    _offers: Option<NoOffers>,
}

impl Cluster {
    fn start(mut world: World) -> Self {
        world.form_cluster();
        Self { world, _offers: None }
    }

    /// A cluster with the network and the disks of the benchmark.
    fn deployed(nodes: usize, shards: u16) -> Self {
        Self::deployed_as(nodes, shards, Switches::NONE)
    }

    /// The same with some mechanisms turned off.
    fn deployed_as(nodes: usize, shards: u16, switches: Switches) -> Self {
        let mut world = World::with_replicas(1, &vec![shards; nodes], 3);
        world.give_drives(Some(64 << 20));
        for host in 0..nodes {
            world.drive(host).work_micros = 10..=40;
            world.set_fsync_time(host, FSYNC_TIME);
            world.hosts[host].switches = switches;
            world.hosts[host].locator_request = Some(LocatorRequest::default());
        }
        world.form_cluster();
        let delay = ROUND_TRIP.as_micros() as u64 / 2;
        world.set_links((delay, delay), 1 << 22);
        world.run(SECOND);
        Self { world, _offers: Some(NoOffers::enable()) }
    }

    /// Connects clients to the nodes in turn.
    fn connect(&mut self, count: usize) -> Vec<usize> {
        let hosts = (0..self.world.hosts.len()).cycle().take(count);
        let clients: Vec<_> = hosts.map(|host| self.world.add_scripted_client(host)).collect();
        self.call_all(&clients, "PING");
        clients
    }

    fn send(&mut self, client: usize, pipeline: &[String]) {
        let commands = pipeline.iter().map(|it| (it.clone(), Expected::Recorded));
        self.world.send_pipeline_now(client, commands.collect());
    }

    fn take_replies(&mut self, client: usize) -> Vec<Value> {
        std::mem::take(&mut self.world.clients[client].replies)
    }

    /// Each client sends its next pipeline as soon as it has the replies to the last one.
    fn run(&mut self, work: &[(usize, Vec<Pipeline>)]) -> Vec<Vec<Answer>> {
        let mut answers: Vec<Vec<Answer>> = work.iter().map(|_| Vec::new()).collect();
        let mut sent_at = vec![None; work.len()];
        let deadline = self.world.time.now + 60 * SECOND;
        loop {
            let now = self.world.time.now;
            for (at, (client, pipelines)) in work.iter().enumerate() {
                if self.world.clients[*client].in_flight() > 0 {
                    assert!(now < deadline, "no reply to {:?}", pipelines[answers[at].len()]);
                    continue;
                }
                assert_eq!(self.world.clients[*client].lost_connections, []);
                if let Some(sent_at) = sent_at[at].take() {
                    let replies = self.take_replies(*client);
                    answers[at].push(Answer { replies, latency: now.since(sent_at) });
                }
                if let Some(pipeline) = pipelines.get(answers[at].len()) {
                    self.send(*client, pipeline);
                    sent_at[at] = Some(now);
                }
            }
            if sent_at.iter().all(Option::is_none) {
                return answers;
            }
            self.world.run(POLL_INTERVAL);
        }
    }

    /// Each client sends `count` pipelines, which must succeed. `pipeline` gets a unique number.
    fn repeat(
        &mut self,
        clients: &[usize],
        count: usize,
        pipeline: impl Fn(usize) -> Pipeline,
    ) -> Vec<Vec<Answer>> {
        let pipelines = (0..).map(|at| (at * count..(at + 1) * count).map(&pipeline).collect());
        let answers = self.run(&clients.iter().copied().zip(pipelines).collect::<Vec<_>>());
        assert_eq!(replies(&answers).find(|it| matches!(it, Value::Error(_))), None);
        answers
    }

    fn call_pipeline(&mut self, client: usize, pipeline: &[String]) -> Vec<Value> {
        replies(&self.run(&[(client, vec![pipeline.to_vec()])])).cloned().collect()
    }

    fn call_all(&mut self, clients: &[usize], command: &str) -> Vec<Value> {
        replies(&self.repeat(clients, 1, |_| vec![command.to_owned()])).cloned().collect()
    }

    fn call(&mut self, client: usize, command: &str) -> Value {
        self.call_all(&[client], command).remove(0)
    }

    /// Sends `PSUBSCRIBE` or `MONITOR`, and records the messages as replies.
    fn listen(&mut self, client: usize, command: &str) {
        self.call(client, command);
        self.world.expect_replies(client, 1 << 16);
    }

    /// The lines of all nodes in a section of `INFO`.
    fn info(&mut self, section: &str) -> Vec<String> {
        let clients = self.connect(self.world.hosts.len());
        // Shards publish their counters periodically.
        self.world.run(SECOND);
        let pages = self.call_all(&clients, &format!("INFO {section}"));
        let lines = pages.iter().flat_map(|it| it.words()[0].lines());
        lines.filter(|it| it.contains(':')).map(str::to_owned).collect()
    }

    /// The sum of a gauge over all shards.
    fn total(&self, gauge: impl Fn(&TransactionGauges) -> u64) -> u64 {
        let instances = self.world.hosts.iter().filter_map(|it| it.instance.as_ref());
        instances.flat_map(|it| it.shared.iter()).map(|it| gauge(&it.transactions)).sum()
    }

    fn rounds(&self) -> u64 {
        self.total(|it| it.rounds.get())
    }
}

/// Spaces separate the arguments of a command, so the source gets tabs.
fn eval(source: &str, arguments: &str) -> String {
    format!("EVAL {} {arguments}", source.replace(' ', "\t"))
}

fn multi(commands: impl IntoIterator<Item = String>) -> Pipeline {
    ["MULTI".to_owned()].into_iter().chain(commands).chain(["EXEC".to_owned()]).collect()
}

fn replies(answers: &[Vec<Answer>]) -> impl Iterator<Item = &Value> {
    answers.iter().flatten().flat_map(|it| &it.replies)
}

/// The numbers at all levels of a reply.
fn numbers(reply: &Value) -> Vec<i64> {
    match reply {
        Value::Array(Some(items)) => items.iter().flat_map(numbers).collect(),
        _ => reply.number().into_iter().collect(),
    }
}

/// The sum of the numbers that follow `prefix` in lines of `INFO`.
fn sum(lines: &[String], prefix: &str) -> usize {
    let values = lines.iter().filter_map(|it| it.strip_prefix(prefix)?.split(',').next());
    values.map(|it| it.parse::<usize>().expect("a number")).sum()
}

/// The mean latency, without each client's first quarter, in which the hot slot is found.
fn mean_round_trips(answers: &[Vec<Answer>]) -> f64 {
    let latencies = answers.iter().flat_map(|it| &it[it.len() / 4..]).map(|it| it.latency);
    latencies.clone().sum::<Duration>().div_duration_f64(ROUND_TRIP) / latencies.count() as f64
}
