//! The async client on real nodes.

use std::future::poll_fn;
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::pin::pin;
use std::task::Poll;
use std::thread;
use std::time::Duration;

use piccolo_client::asynchronous::Client;
use piccolo_client::command::Value;
use piccolo_client::{Call, Database, Error, Options, Outcome, SetHow};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::{JoinSet, yield_now};

use crate::harness::{Cluster, HANG_TIMEOUT, Node, Reply, until};
use crate::native_security::patient;

pub(crate) fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

pub(crate) fn wait_for_blocked_clients(node: &Node, count: usize) {
    until(HANG_TIMEOUT, "the number of blocked clients", || {
        let info = node.connect().call(&["INFO", "clients"]).text();
        if info.contains(&format!("\nblocked_clients:{count}\r")) { Ok(()) } else { Err(info) }
    });
}

async fn connect(node: &Node) -> Client {
    Client::connect(&[node.client.to_string()], patient("")).await.unwrap()
}

/// Drops `call` after this many polls, between which the runtime does its I/O.
async fn cancel_after(polls: usize, call: impl Future) {
    let mut call = pin!(call);
    for _ in 0..polls {
        if poll_fn(|cx| Poll::Ready(call.as_mut().poll(cx).is_ready())).await {
            return;
        }
        yield_now().await;
    }
}

#[test]
fn tasks_get_their_own_replies_while_other_calls_are_canceled() {
    let node = Node::start_single("async-tasks", &[]);
    runtime().block_on(async {
        let (client, mut tasks) = (connect(&node).await, JoinSet::new());
        for task in 0..40_u8 {
            let (mut client, key) = (client.clone(), [task / 4]);
            client.select(Database::new(task % 4).unwrap());
            tasks.spawn(async move {
                for round in 1..=4 {
                    cancel_after(round, client.set(b"other", &vec![0; 100_000])).await;
                    cancel_after(round, client.command(&["ECHO", "other"])).await;
                    let sum = round as i64 * i64::from(task);
                    assert_eq!(client.increment(&key, task.into()).await, Ok(sum));
                    let stored = client.command(&[&b"GET"[..], &key]).await.unwrap();
                    assert_eq!(stored.as_integer(), Some(sum));
                }
            });
        }
        tasks.join_all().await;
    });
}

#[test]
fn threads_share_one_client() {
    let node = Node::start_single("async-threads", &[]);
    runtime().block_on(async {
        let (client, mut threads) = (connect(&node).await, JoinSet::new());
        for key in 0..4 {
            let (client, runtime) = (client.clone(), Handle::current());
            threads.spawn_blocking(move || {
                for count in 1..=200 {
                    assert_eq!(runtime.block_on(client.increment(&[key], 1)), Ok(count));
                }
            });
        }
        threads.join_all().await;
    });
}

#[test]
fn a_batch_beyond_the_limits_of_a_link_stays_in_order() {
    let node = Node::start_single("async-batch", &[]);
    let long = vec![b'v'; 9 << 20];
    let mut calls = vec![Call::increment(b"n", 1); 5000];
    calls.extend([Call::set(b"long", &long, SetHow::default()); 2]);
    calls.extend([Call::get(b"long"), Call::get(&long)]);
    let results = runtime().block_on(async { connect(&node).await.batch(&calls).await });
    for (result, count) in results.iter().zip(1..=5000) {
        assert!(matches!(result, Ok(Outcome::Number { value, .. }) if *value == count));
    }
    assert!(matches!(&results[5002], Ok(Outcome::Entry(entry)) if entry.value == long));
    assert!(matches!(results[5003], Err(Error::TooLong { .. })));
}

#[test]
fn writes_succeed_after_the_node_or_the_runtime_was_replaced() {
    let mut node = Node::start_single("async-restart", &[]);
    let (client, runtime) = (runtime().block_on(connect(&node)), runtime());
    let count = async || {
        assert_eq!(client.increment(b"n", 1).await, Ok(1));
        assert_eq!(client.command(&["INCR", "n"]).await, Ok(Value::Integer(2)));
    };
    runtime.block_on(count());
    node.kill();
    node.start();
    node.wait_ready();
    runtime.block_on(count());
}

#[test]
fn a_canceled_blocking_command_stops_waiting_but_a_canceled_receive_loses_nothing() {
    let node = Node::start_single("async-connection", &[]);
    runtime().block_on(async {
        let client = connect(&node).await;
        let mut own = client.connection().await.unwrap();
        let mut pop = Box::pin(own.command(&["BLPOP", "jobs", "0"]));
        cancel_after(3, &mut pop).await;
        wait_for_blocked_clients(&node, 1);
        drop(pop);
        wait_for_blocked_clients(&node, 0);
        assert!(matches!(own.command(&["PING"]).await, Err(Error::Unreachable { .. })));

        let mut own = client.connection().await.unwrap();
        own.send(&["SUBSCRIBE", "news"]).await.unwrap();
        own.receive().await.unwrap();
        cancel_after(3, own.receive()).await;
        client.command(&["PUBLISH", "news", "hello"]).await.unwrap();
        let message = own.receive().await.unwrap().unwrap();
        assert_eq!(message.as_array().unwrap()[2].as_str(), Some("hello"));
    });
}

/// A proxy to `node` that breaks a connection instead of passing on a reply with `marker`.
fn start_lossy_proxy(node: &Node, marker: &'static [u8]) -> String {
    let (listener, node) = (TcpListener::bind("127.0.0.1:0").unwrap(), node.client);
    let address = listener.local_addr().unwrap().to_string();
    thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let Ok(mut server) = TcpStream::connect(node) else { return };
            let (mut from, mut to) = (client.try_clone().unwrap(), server.try_clone().unwrap());
            thread::spawn(move || std::io::copy(&mut from, &mut to));
            thread::spawn(move || {
                let mut buffer = [0; 4096];
                while let Ok(bytes @ 1..) = server.read(&mut buffer)
                    && !buffer[..bytes].windows(marker.len()).any(|part| part == marker)
                    && client.write_all(&buffer[..bytes]).is_ok()
                {}
                client.shutdown(Shutdown::Both)
            });
        }
    });
    address
}

#[test]
fn neither_client_repeats_a_command_whose_reply_is_lost() {
    let node = Node::start_single("commands-lost", &[]);
    let seeds = [start_lossy_proxy(&node, b"dropped")];
    let command = ["EVAL", "redis.call('INCR', KEYS[1]) return 'dropped'", "1", "n"];
    let mut blocking = piccolo_client::Client::connect(&seeds, patient("")).unwrap();
    assert!(matches!(blocking.command(&command), Err(Error::Unknown { .. })));
    assert_eq!(blocking.command(&["INCR", "n"]), Ok(Value::Integer(2)));
    runtime().block_on(async {
        let client = Client::connect(&seeds, patient("")).await.unwrap();
        assert!(matches!(client.command(&command).await, Err(Error::Unknown { .. })));
        assert_eq!(client.command(&["INCR", "n"]).await, Ok(Value::Integer(4)));
    });
}

#[test]
#[ignore = "needs an optimized build"]
fn a_frozen_leader_makes_a_write_unknown_and_reads_move_to_another_node() {
    let cluster = Cluster::start("async-frozen", 3, &[]);
    let seed = cluster.nodes[0].client.to_string();
    runtime().block_on(async {
        let options = Options { timeout: Duration::from_secs(3), attempts: 50, ..patient("") };
        let client = Client::connect(&[&seed], options).await.unwrap();
        let ring = client.ring();
        let mut keys = (0..1000)
            .map(|key| key.to_string())
            .filter(|key| ring.owner(key.as_bytes()).is_some_and(|node| node.client == seed));
        let [written, read] = [(); 2].map(|()| keys.next().unwrap());
        cluster.nodes[0].running().signal("STOP");
        let stat = format!("/proc/{}/stat", cluster.nodes[0].running().pid());
        until(HANG_TIMEOUT, "the node to stop", || {
            let stat = std::fs::read_to_string(&stat).unwrap();
            if stat.contains(") T ") { Ok(()) } else { Err(stat) }
        });
        let results = client
            .batch(&[Call::increment(written.as_bytes(), 1), Call::get(read.as_bytes())])
            .await;
        assert!(
            matches!(results[..], [Err(Error::Unknown { .. }), Ok(Outcome::Absent)]),
            "{results:?}"
        );
        assert_eq!(cluster.nodes[1].connect().call(&["EXISTS", &written]), Reply::Integer(0));
    });
}
