//! Compares the costs of generated scripts with those in a cluster that cannot guess.
//! `--nocapture` shows the worst ratios. `tests/bench/guessing.py` also compares CPU time.

use std::time::Duration;

use piccolo_core::simulation::Path;
use piccolo_core::simulation::Switches;
use piccolo_sim::reply::Value;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use super::{Cluster, PAUSE, eval};

const PARTS: &str = include_str!("../../../../bench/guessing.lua");
const NODES: usize = 5;
const RUNS: usize = 3;
const JOB_COUNTS: [usize; 6] = [0, 3, 10, 40, 100, 200];
/// The last steps of a commit are postponed, and those of the setup must not count for the script.
const SETUP_COMMIT_TIME: Duration = Duration::from_millis(250);
const BYTES_RATIO_MAX: f64 = 3.0;
/// Traffic of idle nodes can exceed that of a short script. So a script with a higher ratio is
/// measured again, and the fewest bytes of each cluster count.
const DOUBTFUL_RATIO: usize = 2;
const MEASUREMENTS_MAX: usize = 5;
/// A script that stays in one node sends nothing. This is about one round trip in each run.
const BYTES_MIN: usize = 1000;
/// A call in a round costs a tenth of a round trip.
const CALLS_RATIO_MAX: f64 = 10.0;
/// So many calls take about 10 ms, which any script may spend on guesses.
const FREE_CALLS: u64 = 2000;

struct Script {
    names: Vec<&'static str>,
    body: String,
    /// The declared keys with their number, and the prefix of all keys.
    keys: String,
    /// For each run, the number of jobs and that of the odd one.
    runs: [(usize, usize); RUNS],
}

#[derive(Default)]
struct Outcome {
    replies_and_states: Vec<Value>,
    bytes: usize,
    call_count: u64,
}

fn parts() -> Vec<&'static str> {
    PARTS.split("\n\n").skip(1).collect()
}

/// The first scripts have one loop each, and the later ones up to three.
fn generate(number: usize) -> Script {
    let (mut rng, loops) = (Xoshiro256PlusPlus::seed_from_u64(number as u64), &parts()[3..]);
    let chosen: Vec<_> = match loops.get(number) {
        Some(only) => vec![*only],
        None => (0..=number % 3).map(|_| loops[rng.random_range(0..loops.len())]).collect(),
    };
    let prefix = format!("p{}:", number % 7);
    let declared = if rng.random() { "0".into() } else { format!("2 {prefix}list {prefix}total") };
    let mut draw = || {
        let count = JOB_COUNTS[rng.random_range(0..JOB_COUNTS.len())];
        (count, 1 + rng.random_range(0..=count / 4))
    };
    Script {
        names: chosen.iter().filter_map(|it| it.lines().next()).collect(),
        body: format!("do\n{}\nend -- {number}", chosen.join("\nend do\n")),
        keys: format!("{declared} {prefix}"),
        runs: [(); RUNS].map(|()| draw()),
    }
}

impl Cluster {
    /// Each repetition has another text, of which the nodes have learned nothing.
    fn measure(&mut self, client: usize, script: &Script, repetition: usize) -> Outcome {
        let [prelude, setup, state, ..] = parts()[..] else { panic!("parts are missing") };
        let (mut outcome, text) = (Outcome::default(), script.body.replace(' ', "\t"));
        for (count, odd) in script.runs {
            let command = |body: &str, last_argument: &str| {
                let arguments = format!("{} {count} {odd} {last_argument}", script.keys);
                eval(&format!("{prelude}\n{body}\nreturn result -- {repetition}"), &arguments)
            };
            self.call(client, &command(setup, &text));
            self.world.run(SETUP_COMMIT_TIME);
            let bytes = self.world.network.peer_bytes;
            Path::take_counts();
            let replies = self.call_pipeline(client, &[command(&script.body, "-")]);
            self.world.run(PAUSE);
            outcome.bytes += self.world.network.peer_bytes - bytes;
            outcome.call_count += Path::take_counts().get(&Path::TentativeStep).unwrap_or(&0);
            outcome.replies_and_states.extend(replies);
            outcome.replies_and_states.push(self.call(client, &command(state, &text)));
        }
        Outcome { bytes: outcome.bytes.max(BYTES_MIN), ..outcome }
    }
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn guessing_costs_at_most_a_small_multiple_of_waiting() {
    let mut clusters =
        [Switches::NONE, Switches::NO_GUESSES].map(|it| Cluster::deployed_as(NODES, 1, it));
    let clients = clusters.each_mut().map(|it| it.connect(NODES));
    let (mut ratios, is_full) = (Vec::new(), std::env::var_os("PICCOLO_FULL").is_some());
    for number in 0..if is_full { 300 } else { 100 } {
        let script = generate(number);
        let mut measure = |repetition| {
            [0, 1].map(|at| clusters[at].measure(clients[at][number % NODES], &script, repetition))
        };
        let [mut guessing, mut waiting] = measure(0);
        let is_doubtful = guessing.bytes > DOUBTFUL_RATIO * waiting.bytes;
        for again in (1..MEASUREMENTS_MAX).filter(|_| is_doubtful).map(measure) {
            guessing.bytes = guessing.bytes.min(again[0].bytes);
            waiting.bytes = waiting.bytes.min(again[1].bytes);
        }
        let name = format!("script {number}, {:?} with {:?}", script.names, script.runs);
        assert_eq!(guessing.replies_and_states, waiting.replies_and_states, "{name}");
        let calls = guessing.call_count.saturating_sub(FREE_CALLS * RUNS as u64);
        let calls = calls as f64 / waiting.call_count.max(1) as f64;
        ratios.push((guessing.bytes as f64 / waiting.bytes as f64, calls, name));
    }
    ratios.sort_by(|a, b| b.0.total_cmp(&a.0));
    for (bytes, calls, name) in &ratios[..3] {
        println!("ratio of bytes {bytes:.2}, of calls {calls:.2}: {name}");
    }
    assert!(clusters[0].rounds() < clusters[1].rounds(), "only one cluster guesses");
    ratios.retain(|it| it.0 > BYTES_RATIO_MAX || it.1 > CALLS_RATIO_MAX);
    assert_eq!(ratios, []);
}
