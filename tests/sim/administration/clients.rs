//! The clients that the administrator stops: one for each way in which a command can run.

use rand::RngExt;
use rand::rngs::Xoshiro256PlusPlus;

use crate::client::Expected;
use crate::reply::Value;
use crate::world::World;

/// The value that is stored after the administrator's reply.
pub(super) const SECRET: &str = "secret";

const COUNTERS: usize = 4;
const REPEATS_MAX: usize = 40;

/// The pipeline of each client. `$a` and `$b` are counters, and `$l` and `$m` their lists. `$s`
/// gets the secret, and `$q` the late job. `$t` is a hashtag, and `$n` the number of the repeat.
const PIPELINES: &[&str] = &[
    "INCR $a",
    "GET $s",
    "MGET $a $s",
    "MSET $a $n $b $n",
    "INCR $a; RPUSH $l x; GET $s; DEL $b; SET $b $n; LPOP $m",
    "RPUSH $l x; EVAL redis.call('incr',KEYS[1]) 1 $b",
    "RPUSH $l x; EVAL redis.call('incr',KEYS[1]..'') 1 $t; INCR $t",
    "EVAL redis.call('incr',KEYS[1])return(redis.call('get',KEYS[2])) 2 $a $s",
    "EVAL redis.call('incr',KEYS[1])redis.call('incr',KEYS[2]) 2 $a $b; GET $s",
    "EVAL redis.call('incr',KEYS[1]..'') 1 $t",
    "EVAL_RO redis.call('get',KEYS[1])return(redis.call('get',KEYS[2])) 2 $a $s",
    "MULTI; INCR $a; INCR $b; GET $s; EXEC",
    "MULTI; INCR $a; INCR $a; EXEC",
    "MULTI; INCR $a; INCR $b; PUBLISH channel x; EXEC",
    "WATCH $s; MULTI; INCR $a; INCR $b; EXEC",
    "RPUSH $l x x; LMOVE $l $m LEFT LEFT",
    "RPUSH $l x x; BLMOVE $l $m LEFT LEFT 1",
    "RPUSH $l x; COPY $l $m REPLACE",
    "BLPOP $q 0",
    "BLPOP absent $q 0",
    "BLMOVE $q $l LEFT LEFT 0",
];

/// The keys of one round.
#[derive(Clone, Copy, Debug)]
pub(super) struct Keys(usize);

impl Keys {
    pub(super) fn new(round: usize) -> Self {
        Self(round)
    }

    /// The commands that show every write of the clients.
    pub(super) fn reads(self) -> impl Iterator<Item = String> {
        let of_counter = move |at| ["GET $a", "LLEN $l"].map(|it| self.fill(it, [at; 2], 0));
        (0..COUNTERS).flat_map(of_counter).chain([self.fill("GET $t", [0; 2], 0)])
    }

    pub(super) fn write_secret(self) -> String {
        self.fill(&format!("SET $s {SECRET}"), [0; 2], 0)
    }

    pub(super) fn push_late_job(self) -> String {
        self.fill("RPUSH $q job", [0; 2], 0)
    }

    pub(super) fn count_late_jobs(self) -> String {
        self.fill("LLEN $q", [0; 2], 0)
    }

    fn fill(self, template: &str, [a, b]: [usize; 2], repeat: usize) -> String {
        let round = self.0;
        let names = [
            ("$a", format!("counter:{round}:{a}")),
            ("$b", format!("counter:{round}:{b}")),
            ("$l", format!("list:{round}:{a}")),
            ("$m", format!("list:{round}:{b}")),
            ("$s", format!("note:{round}")),
            ("$q", format!("queue:{round}")),
            ("$t", format!("{{tag:{round}}}")),
            ("$n", (1000 * repeat).to_string()),
        ];
        names.iter().fold(template.to_owned(), |text, (from, to)| text.replace(from, to))
    }
}

/// The connections of the user `app` at one node.
pub(super) struct App {
    keys: Keys,
    /// Each open client, and its pipeline.
    clients: Vec<(usize, &'static str)>,
    pub(super) client_ids: Vec<i64>,
}

impl App {
    pub(super) fn connect(world: &mut World, host: usize, keys: Keys) -> Self {
        let (mut clients, mut client_ids) = (Vec::new(), Vec::new());
        for pipeline in PIPELINES {
            let client = world.open_pipeline(host, &["AUTH app p".into(), "CLIENT ID".into()]);
            world.finish_script(client);
            client_ids.extend(world.clients[client].replies.drain(..).filter_map(|it| it.number()));
            clients.push((client, *pipeline));
        }
        assert_eq!(client_ids.len(), PIPELINES.len(), "a client could not log in");
        Self { keys, clients, client_ids }
    }

    /// Lets a random part of the clients send their pipelines. With few, they do not compete.
    pub(super) fn send_commands(&self, world: &mut World, rng: &mut Xoshiro256PlusPlus) {
        let share = [0.1, 0.3, 1.0][rng.random_range(0..3)];
        for &(client, pipeline) in &self.clients {
            let repeats = match rng.random_bool(share) {
                false => 0,
                true if is_blocking(pipeline) => 1,
                true => rng.random_range(1..=REPEATS_MAX),
            };
            let mut commands = Vec::new();
            for repeat in 0..repeats {
                let a = rng.random_range(0..COUNTERS);
                let b = (a + rng.random_range(1..COUNTERS)) % COUNTERS;
                let filled = self.keys.fill(pipeline, [a, b], repeat);
                commands.extend(filled.split("; ").map(|it| (it.to_owned(), Expected::Recorded)));
            }
            if !commands.is_empty() {
                world.send_pipeline_now(client, commands);
            }
        }
    }

    /// Closes some clients. The node still executes the commands that it has received from them.
    pub(super) fn close_some(&mut self, world: &mut World, rng: &mut Xoshiro256PlusPlus) {
        for (client, _) in self.clients.extract_if(.., |_| rng.random_ratio(1, 6)) {
            world.close_pipeline(client);
        }
    }

    pub(super) fn close(self, world: &mut World) {
        for (client, _) in self.clients {
            world.close_pipeline(client);
        }
    }

    pub(super) fn has_received(&self, world: &World, text: &str) -> bool {
        let mut replies = self.clients.iter().flat_map(|it| &world.clients[it.0].replies);
        replies.any(|reply| reply.words().contains(&text))
    }

    /// What has gone wrong for clients that may go on.
    pub(super) fn errors_and_missing_replies(&self, world: &World) -> Vec<String> {
        let mut errors = Vec::new();
        for &(client, pipeline) in &self.clients {
            let client = &world.clients[client];
            if client.in_flight() > 0 && !is_blocking(pipeline)
                || !client.lost_connections.is_empty()
            {
                errors.push(format!("{pipeline}: no reply"));
            }
            let error = client.replies.iter().find(|reply| matches!(reply, Value::Error(_)));
            errors.extend(error.map(|error| format!("{pipeline}: {error:?}")));
        }
        errors
    }
}

/// Whether the client waits for the late job.
fn is_blocking(pipeline: &str) -> bool {
    pipeline.contains("$q")
}
