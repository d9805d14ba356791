//! Single-slot databases: transactions over arbitrary keys, and snapshots of a very large slot.

use std::time::Duration;

use piccolo_core::node::Persistence;
use piccolo_schema::database::Database;
use piccolo_schema::ids::{Slot, Version};
use piccolo_schema::locator::LocatorRequest;
use piccolo_sim::client::Expected;
use piccolo_sim::cluster::StartMode;
use piccolo_sim::for_seeds;
use piccolo_sim::history::LARGE_PADDING;
use piccolo_sim::linearizable::{self, Action, Answer, Call};
use piccolo_sim::reply::{Value, command};
use piccolo_sim::world::{World, start_all};
use piccolo_wal::SyncPolicy;

use crate::SECOND;

/// In an ordinary database these keys are in three slots. Each write gives all of them the same
/// number, so together they act as one register.
const KEYS: [&str; 3] = ["a", "b", "c"];
const INCREMENT: &str =
    "EVAL redis.call('incr','a')redis.call('incr','b')return(redis.call('incr','c')) 0";

fn slot() -> Slot {
    Database::whole().find_map(Database::slot).expect("there are whole ones")
}

fn three_node_cluster(seed: u64) -> World {
    let mut world = World::with_replicas(seed, &[1, 2, 1], 3);
    start_all(&mut world, 3);
    world.settle(60 * SECOND);
    world.checkers.allow_slow_replies = true;
    world
}

/// Sends commands, separated by `;`, from a client. Returns their number.
fn send(world: &mut World, client: usize, lines: &str) -> usize {
    for line in lines.split(';') {
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        world.clients[client].script.push_back((command(&args), Expected::Recorded));
    }
    world.schedule_client(client, 0);
    lines.split(';').count()
}

/// Sends commands to a host and returns the last reply. No reply may be an error.
fn request(world: &mut World, host: usize, lines: &str) -> Value {
    let client = world.add_scripted_client(host);
    let replies = send(world, client, lines);
    world.run_until("all is answered", 20 * SECOND, |world| {
        world.clients[client].replies.len() == replies
    });
    let heard = &mut world.clients[client].replies;
    assert!(!heard.iter().any(|reply| matches!(reply, Value::Error(_))), "{heard:?}");
    heard.remove(replies - 1)
}

/// A client that watches one key, reads all keys, and writes all keys.
struct TransactionClient {
    client: usize,
    call: Call,
    replies: usize,
}

impl TransactionClient {
    fn begin(world: &mut World, client: usize, action: Action) -> Self {
        let lines = match action {
            Action::Get => {
                format!("SELECT 16;UNWATCH;WATCH {};MGET a b c", KEYS[world.time.random_below(3)])
            }
            Action::Swap(_, new) => {
                format!("MULTI;MSET a {new} d {new};RENAME d b;SET c {new};EXEC")
            }
            _ => INCREMENT.to_owned(),
        };
        let call = Call {
            connection: None,
            action,
            invoked: world.time.now.0,
            answered: None,
            unknown_at: None,
            clock_error_millis: 0,
        };
        Self { client, call, replies: send(world, client, &lines) }
    }

    fn connect(world: &mut World) -> Self {
        let client = world.add_scripted_client(0);
        world.clients[client].hosts = vec![0, 1, 2];
        Self::begin(world, client, Action::Get)
    }

    /// Records the current call if it has finished, and begins the next.
    fn advance(&mut self, world: &mut World, calls: &mut Vec<Call>) {
        let client = &mut world.clients[self.client];
        if !client.lost_connections.is_empty() {
            client.script.clear();
            calls.push(self.call);
            *self = Self::connect(world);
        } else if client.replies.len() == self.replies {
            let heard = std::mem::take(&mut client.replies);
            let answer = answer_of(&heard);
            if answer.is_some()
                || matches!(heard.last(), Some(Value::Error(text)) if text.starts_with("UNKNOWN"))
            {
                let answered = answer.map(|it| (world.time.now.0, it));
                let unknown_at = answer.is_none().then_some(world.time.now.0);
                calls.push(Call { answered, unknown_at, ..self.call });
            }
            let action = match (self.call.action, answer) {
                (Action::Get, Some(Answer::Number(old))) if world.time.chance(0.8) => {
                    Action::Swap(old, calls.len() as i64 * 10_000)
                }
                (Action::Get, Some(_)) => Action::Increment,
                _ => Action::Get,
            };
            *self = Self::begin(world, self.client, action);
        }
    }
}

/// Returns `None` for an error, and for an aborted transaction, which must have had no effect.
fn answer_of(heard: &[Value]) -> Option<Answer> {
    match heard.last()? {
        _ if heard.iter().any(|reply| matches!(reply, Value::Error(_))) => None,
        Value::Integer(number) => Some(Answer::Number(*number)),
        Value::Array(Some(all)) => {
            assert!(all.iter().all(|one| *one == all[0]), "half a write: {all:?}");
            Some(match &all[0] {
                Value::Bulk(Some(digits)) => {
                    Answer::Number(String::from_utf8_lossy(digits).parse().expect("a number"))
                }
                Value::Bulk(None) => Answer::Nothing,
                _ => Answer::Done,
            })
        }
        _ => None,
    }
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn transactions_over_any_keys_are_linearizable_through_crashes() {
    for_seeds("transactions_over_any_keys_are_linearizable_through_crashes", 0..4, |seed| {
        let (mut world, mut calls) = (three_node_cluster(seed), Vec::new());
        let mut clients = [(); 4].map(|()| TransactionClient::connect(&mut world));
        let mut run = |world: &mut World, steps: usize, micros: u64| {
            for _ in 0..steps {
                let span = world.time.random_micros(1..=micros);
                world.run(span);
                clients[world.time.random_below(4)].advance(world, &mut calls);
            }
        };
        for _ in 0..3 {
            run(&mut world, 500, 300);
            let leader = world.server_of(slot()).expect("it is settled");
            world.kill(leader);
            run(&mut world, 600, 10_000);
            world.start(leader, &StartMode::Join(world.running()));
            run(&mut world, 1000, 10_000);
            world.settle(60 * SECOND);
        }
        calls.extend(clients.map(|client| client.call));
        calls.sort_by_key(|call| call.invoked);
        let done = calls.iter().filter(|call| matches!(call.answered, Some((_, Answer::Done))));
        assert!(done.count() > 100, "too few transactions to tell");
        if let Err(fault) = linearizable::check(&calls) {
            panic!("{fault:?}\n{}", linearizable::format_history(&calls, &fault));
        }
    });
}

/// Sets every `step`-th key from `first` to `last` in database 16, and some keys of the same slot
/// in databases 0 and 1.
fn write(world: &mut World, host: usize, [first, last, step]: [usize; 3]) {
    let tag = (0..u32::MAX).find(|tag| Database::FIRST.home(tag.to_string().as_bytes()) == slot());
    let (tag, now) = (tag.expect("some tag fits"), world.time.now.0);
    // The network counts these padding bytes.
    let value = format!("'{now}{}'", char::from(LARGE_PADDING).to_string().repeat(40));
    let script = format!(
        "EVAL for\ti={first},{last},ARGV[1]+0\tdo\tredis.call('set',KEYS[1]..i,{value})end 1"
    );
    let same_slot_script = format!("{script} {{{tag}}} 499");
    request(
        world,
        host,
        &format!("{same_slot_script};SELECT 1;{same_slot_script};SELECT 16;{script} k {step}"),
    );
}

/// Restarts a host empty, and runs until the leader has sent it part of the slot's snapshot.
fn begin_snapshot(world: &mut World, leader: usize, learner: usize) {
    world.kill(learner);
    world.run(2 * SECOND);
    world.start(learner, &StartMode::Join(vec![leader]));
    let (before, until) =
        (world.network.large_value_bytes(leader, learner), world.time.now + 60 * SECOND);
    while world.network.large_value_bytes(leader, learner) < before + (1 << 20)
        || world.instance(learner).probe(slot()).is_none()
    {
        assert!(world.time.now < until, "{}", world.describe());
        world.run(Duration::from_millis(1));
    }
    assert_eq!(world.instance(learner).probe(slot()).map(|probe| probe.last), Some(Version::ZERO));
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_slot_of_100_000_keys_arrives_whole_through_a_crash_and_a_pause() {
    for_seeds("a_slot_of_100_000_keys_arrives_whole_through_a_crash_and_a_pause", 0..1, |seed| {
        let mut world = three_node_cluster(seed);
        let leader = world.server_of(slot()).expect("it is settled");
        let learner = (leader + 1) % 3;
        for first in (0..100_000).step_by(10_000) {
            write(&mut world, leader, [first, first + 9999, 1]);
        }
        world.network.conditions.window_bytes = 64 << 10;
        begin_snapshot(&mut world, leader, learner);
        begin_snapshot(&mut world, leader, learner);
        world.pause(learner, SECOND / 2);
        write(&mut world, leader, [0, 99_999, 97]);
        world.settle(60 * SECOND);

        // The paused follower misses far more than the backlog of a small slot would hold.
        let before = world.network.large_value_bytes(leader, learner);
        world.pause(learner, 3 * SECOND);
        world.run(3 * SECOND / 2);
        write(&mut world, leader, [0, 99_999, 41]);
        world.run(3 * SECOND);
        world.settle(60 * SECOND);
        assert!(
            world.network.large_value_bytes(leader, learner) - before < 2 << 20,
            "it was sent again"
        );

        let held = [0, 1, 2].map(|host| world.instance(host).contents_hash(slot()));
        assert_eq!(held, [held[0]; 3]);
        world.kill(leader);
        assert_eq!(request(&mut world, learner, "SELECT 16;DBSIZE"), Value::Integer(100_000));
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn every_node_keeps_the_locator_of_the_creator_across_a_power_cut() {
    for_seeds("every_node_keeps_the_locator_of_the_creator_across_a_power_cut", 0..2, |seed| {
        let mut world = World::with_replicas(seed, &[1, 2, 1], 3);
        for (host, flags) in ["{q:*}: 1", " ", " "].into_iter().enumerate() {
            world.give_drive(host, Persistence::Keys, SyncPolicy::Always);
            world.hosts[host].locator_request = LocatorRequest::decode(flags.as_bytes());
        }
        start_all(&mut world, 3);
        world.settle(60 * SECOND);
        request(&mut world, 0, "MSET q:a:1 v q:b:1 v;SELECT 1;MSET q:a:1 v q:b:1 v");
        (0..3).for_each(|host| world.cut_power(host));
        world.hosts[0].locator_request = Some(LocatorRequest::default());
        (0..3).for_each(|host| world.start(host, &StartMode::Join(vec![0])));
        world.settle(60 * SECOND);
        for host in 0..3 {
            assert_eq!(world.instance(host).node.locator().unwrap().encode(), "{q:*}: 1");
            for database in 0..2 {
                let lines = format!("SELECT {database};EXISTS q:a:1 q:b:1");
                assert_eq!(request(&mut world, host, &lines), Value::Integer(2));
            }
        }
    });
}
