//! Concurrent pipelines of random commands, scripts and blocking pops, through failovers.

use std::time::Duration;

use piccolo_core::shard::PipelineOrder;
use piccolo_schema::database::Database;
use piccolo_sim::client::Expected;
use piccolo_sim::for_seeds;
use piccolo_sim::reply::{Value, line};
use piccolo_sim::sequential::{Call, Contract, KEYS, Operation, is_explained};
use piccolo_sim::world::{World, start_all};

use crate::{SECOND, rejoin};

const FAILOVERS: usize = 3;
const HISTORIES_PER_FAILOVER: usize = 60;
const CLIENTS: usize = 4;
const PIPELINE_COMMANDS: usize = 6;

const SWAP: &str = "return(redis.call('getset',KEYS[1],ARGV[1]))";
const READ_ALL: &str = "return{redis.call('get',KEYS[1]),redis.call('get',KEYS[2]),\
    redis.call('llen',KEYS[3]),redis.call('llen',KEYS[4])}";

fn random_operation(world: &mut World, value: i64) -> Operation {
    let at = world.time.random_below(KEYS);
    match world.time.random_below(14) {
        0 | 1 => Operation::Get(at),
        2 | 3 => Operation::Set(at, value),
        4 => Operation::Acquire(at, value),
        5 => Operation::Delete(at),
        6 | 7 => Operation::Swap(at, value),
        8..=10 => Operation::Push(at, value),
        11 => Operation::Pop(at),
        12 => Operation::BlockingPop(at),
        _ => Operation::ReadAll,
    }
}

/// The names of the keys of a history.
fn keys(history: usize) -> [String; 2 * KEYS] {
    std::array::from_fn(|at| format!("{at}:{history}"))
}

fn send(world: &mut World, client: usize, history: usize, operation: Operation) -> Call {
    let keys = keys(history);
    let key = operation.key().map_or_else(|| keys.join(" "), |at| keys[at].clone());
    let text = match operation {
        Operation::Get(_) => format!("GET {key}"),
        Operation::Set(_, value) => format!("SET {key} {value}"),
        Operation::Acquire(_, value) => format!("SETNX {key} {value}"),
        Operation::Delete(_) => format!("DEL {key}"),
        Operation::Swap(_, value) => format!("EVAL {SWAP} 1 {key} {value}"),
        Operation::Push(_, value) => format!("RPUSH {key} {value}"),
        Operation::Pop(_) => format!("LPOP {key}"),
        Operation::BlockingPop(_) => format!("BLPOP {key} 0.05"),
        Operation::WaitingPop(_) => format!("BLPOP {key} 2"),
        Operation::ReadAll => format!("EVAL {READ_ALL} 4 {key}"),
    };
    world.clients[client].script.push_back((line(&text), Expected::Recorded));
    world.schedule_client(client, 0);
    Call { client, operation, invoked: world.time.now.0, answered: None }
}

/// Runs until each call from index `first` on has its reply. Returns a bit for each refused one.
fn receive(world: &mut World, calls: &mut [Call], first: usize, has_fault: bool) -> u64 {
    let (mut open, mut refused) = ((first..calls.len()).collect::<Vec<_>>(), 0);
    let deadline = world.time.now + 60 * SECOND;
    while !open.is_empty() {
        assert!(world.time.now < deadline, "no reply to {open:?} of {calls:?}");
        world.run(Duration::from_micros(200));
        open.retain(|at| {
            let call = &mut calls[*at];
            let replies = &mut world.clients[call.client].replies;
            if replies.is_empty() {
                return true;
            }
            let is_pop =
                matches!(call.operation, Operation::BlockingPop(_) | Operation::WaitingPop(_));
            let values = match replies.remove(0) {
                Value::Error(text) => {
                    let is_refusal = text.contains("Nothing was changed");
                    assert!(has_fault && (is_refusal || text.starts_with("UNKNOWN")), "{text}");
                    refused |= u64::from(is_refusal) << at;
                    return false;
                }
                // A pop also times out while its list has no leader.
                Value::Array(None) if has_fault => {
                    refused |= 1 << at;
                    return false;
                }
                Value::Array(Some(items)) => items[usize::from(is_pop)..].to_vec(),
                value => vec![value],
            };
            let numbers = values.iter().map(|it| it.number().unwrap_or(0)).collect();
            call.answered = Some((world.time.now.0, numbers));
            false
        });
    }
    refused
}

/// Has each client send one pipeline on new keys, kills the `victim` meanwhile, and reads the keys.
fn record(
    world: &mut World,
    clients: &[usize],
    history: usize,
    victim: Option<usize>,
    has_waiter: bool,
) -> (Vec<Call>, u64) {
    let mut calls = Vec::new();
    if has_waiter {
        calls.push(send(world, clients[0], history, Operation::WaitingPop(0)));
        world.run(SECOND / 10);
    }
    for client in clients {
        for _ in 0..PIPELINE_COMMANDS {
            let operation = random_operation(world, calls.len() as i64 + 1);
            calls.push(send(world, *client, history, operation));
        }
    }
    if has_waiter {
        calls.push(send(world, clients[CLIENTS - 1], history, Operation::Push(0, 99)));
    }
    if let Some(victim) = victim {
        let delay = world.time.random_micros(1..=10_000);
        world.run(delay);
        world.kill(victim);
    }
    let (refused, last) = (receive(world, &mut calls, 0, victim.is_some()), calls.len());
    world.run(Duration::from_micros(1));
    calls.push(send(world, clients[0], history, Operation::ReadAll));
    let refused = refused | receive(world, &mut calls, last, victim.is_some());
    (calls, refused)
}

/// Connects clients to the hosts other than `victim`.
fn connect(
    world: &mut World,
    victim: usize,
    database: Database,
    order: PipelineOrder,
) -> [usize; CLIENTS] {
    let clients = std::array::from_fn(|at| {
        let host = (victim + 1 + at % 2) % 3;
        world.instance(host).change_setting("pipeline-order", &order.to_string());
        let (client, select) = (world.add_scripted_client(host), format!("SELECT {database}"));
        world.clients[client].script.push_back((line(&select), Expected::Status("OK")));
        client
    });
    world.drain_clients();
    clients
}

/// The first history that breaks the contract.
fn find_violation(
    seed: u64,
    database: Database,
    order: PipelineOrder,
    contract: Contract,
) -> Option<Vec<Call>> {
    let mut world = World::with_replicas(seed, &[1, 2, 1], 3);
    start_all(&mut world, 3);
    world.settle(60 * SECOND);
    world.checkers.allow_slow_replies = true;
    world.network.conditions.delay_micros = (30, 2000);
    for failover in 0..FAILOVERS {
        let leader = database.slot().and_then(|slot| world.served_by()[slot.index()]);
        let victim = leader.unwrap_or(failover % 3);
        let clients = connect(&mut world, victim, database, order);
        for at in 1..=HISTORIES_PER_FAILOVER {
            let history = failover * HISTORIES_PER_FAILOVER + at;
            let victim = (at == HISTORIES_PER_FAILOVER).then_some(victim);
            let has_waiter = leader.is_some() && victim.is_none() && at % 2 == 0;
            let (calls, refused) = record(&mut world, &clients, history, victim, has_waiter);
            if !is_explained(contract, &calls, refused) {
                return Some(calls);
            }
        }
        rejoin(&mut world, victim);
    }
    None
}

fn assert_kept(name: &str, database: Database, order: PipelineOrder, contract: Contract) {
    for_seeds(name, 0..2, |seed| {
        let violation = find_violation(seed, database, order, contract);
        assert!(violation.is_none(), "no order explains {violation:?}");
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_single_slot_database_equals_one_sequential_server() {
    let name = "a_single_slot_database_equals_one_sequential_server";
    let database = Database::whole().next().unwrap();
    assert_kept(name, database, PipelineOrder::default(), Contract::Sequential);
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_spread_database_keeps_acquire_and_release_order() {
    let name = "a_spread_database_keeps_acquire_and_release_order";
    assert_kept(name, Database::FIRST, PipelineOrder::default(), Contract::AcquireRelease);
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn strict_order_makes_a_spread_database_sequential() {
    let name = "strict_order_makes_a_spread_database_sequential";
    assert_kept(name, Database::FIRST, PipelineOrder::Strict, Contract::Sequential);
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn the_checker_rejects_each_weaker_order() {
    for_seeds("the_checker_rejects_each_weaker_order", 0..1, |seed| {
        for (order, contract) in [
            (PipelineOrder::Slot, Contract::AcquireRelease),
            (PipelineOrder::AcquireRelease, Contract::Sequential),
        ] {
            assert!(find_violation(seed, Database::FIRST, order, contract).is_some(), "{order}");
        }
    });
}
