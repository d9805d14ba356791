//! The Rust items that other programs may rely on: the client, and what the READMEs of the ring and
//! of gossip show. Code that uses them must compile against every later version.
//!
//! Add to this file, but change nothing in it. Most functions only have to compile.
#![expect(dead_code, reason = "the test is that the uses compile")]

use std::net::SocketAddr;
use std::time::Duration;

use piccolo_client::command::{self, Restriction, Value};
use piccolo_client::kv::{self, Answer, Condition, Expiry, Op, Reason, Topology};
use piccolo_client::pubsub::{self, Message, Subscription, Topic};
use piccolo_client::tls::{self, ClientTls, Files};
use piccolo_client::watch::{self, Cause, Change, CollectionType, Kind, Stored, Watch, Watcher};
use piccolo_client::{
    Broken, Call, Client, Conversation, Database, Entry, Error, Event, Greeting, Host, Options,
    Outcome, Page, Ring, Security, SetHow, Unasked, asynchronous,
};
use piccolo_gossip::{Action, Config, Fatal, Gossip, Me, Member, NameRefusal, Start, State};
use piccolo_ring::placement::{ALGORITHM, Candidate, Placement};
use piccolo_ring::teams::Teams;
use piccolo_ring::workers::Workers;
use piccolo_schema::ids::{ClusterId, NodeId, Slot};
use piccolo_schema::time::Moment;

type Replies = Vec<Result<Value, Error>>;

/// Pins the type of a value.
fn is<T>(_: T) {}

fn is_send<T: Send>(value: T) -> T {
    value
}

fn blocking_client(options: Options, security: Security, how: SetHow<'_>) -> Result<(), Error> {
    is::<Client>(Client::connect(&["seed"], options.clone())?);
    let mut client: Client = is_send(Client::connect_with(&["seed"], options, security)?);
    client.select(Database::FIRST);
    client.set_local_reads(true);
    is::<Option<Entry>>(client.get(b"k")?);
    is::<u64>(client.set(b"k", b"v")?);
    is::<Outcome>(client.set_with(b"k", b"v", how)?);
    is::<Outcome>(client.cas(b"k", 1_u64, b"v")?);
    is::<bool>(client.delete(b"k")?);
    is::<i64>(client.increment(b"k", 1_i64)?);
    is::<usize>(client.append(b"k", b"v")?);
    is::<bool>(client.expire(b"k", how.expiry)?);
    is::<Page>(client.scan(0_u64, 1_u32, b"k")?);
    is::<Watch>(client.watch(b"k"));
    is::<u64>(client.publish(b"channel", b"payload")?);
    is::<Subscription>(client.subscribe(&[Topic::Channel(Vec::new())])?);
    is::<&Ring>(client.ring());
    is::<Outcome>(client.call(Call::get(b"k"))?);
    is::<Vec<Result<Outcome, Error>>>(client.batch(&[Call::head(b"k")]));
    is::<Value>(client.command(&["PING"])?);
    is::<Replies>(client.pipeline(&[["PING"]])?);
    let mut connection: command::Connection = client.connection()?;
    is::<&str>(connection.address());
    connection.set_timeout(Duration::ZERO);
    is::<Value>(connection.command(&["PING"])?);
    is::<Replies>(connection.pipeline(&[["PING"]])?);
    connection.send(&["PING"])?;
    is::<Option<Value>>(connection.receive()?);
    Ok(())
}

async fn tokio_client(options: Options, security: Security, how: SetHow<'_>) -> Result<(), Error> {
    use asynchronous::{Client, Connection};

    is::<Client>(Client::connect(&["seed"], options.clone()).await?);
    let mut client: Client = Client::connect_with(&["seed"], options, security).await?.clone();
    client.select(Database::FIRST);
    client.set_local_reads(true);
    is::<Ring>(client.ring());
    is::<Option<Entry>>(is_send(client.get(b"k")).await?);
    is::<u64>(client.set(b"k", b"v").await?);
    is::<Outcome>(client.set_with(b"k", b"v", how).await?);
    is::<Outcome>(client.cas(b"k", 1_u64, b"v").await?);
    is::<bool>(client.delete(b"k").await?);
    is::<i64>(client.increment(b"k", 1_i64).await?);
    is::<usize>(client.append(b"k", b"v").await?);
    is::<bool>(client.expire(b"k", how.expiry).await?);
    is::<Page>(client.scan(0_u64, 1_u32, b"k").await?);
    is::<Outcome>(client.call(Call::get(b"k")).await?);
    is::<Vec<Result<Outcome, Error>>>(client.batch(&[Call::head(b"k")]).await);
    is::<Value>(is_send(client.command(&["PING"])).await?);
    is::<Replies>(client.pipeline(&[["PING"]]).await?);
    let mut connection: Connection = client.connection().await?;
    is::<&str>(connection.address());
    connection.set_timeout(Duration::ZERO);
    is::<Value>(connection.command(&["PING"]).await?);
    is::<Replies>(connection.pipeline(&[["PING"]]).await?);
    connection.send(&["PING"]).await?;
    is::<Option<Value>>(connection.receive().await?);
    Ok(())
}

fn settings(files: &Files) -> Result<ClientTls, tls::Error> {
    let timeout = Duration::ZERO;
    is(Options { password: Vec::new(), name: String::new(), timeout, attempts: 1_u32 });
    is::<Security>(Security::default().user("name").cluster_name("name").tls(files.clone()));
    is::<Option<u8>>(Database::new(1).map(Database::number));
    is::<Option<Slot>>(Database::FIRST.slot());
    tls::load_for_seeds(files, &[String::new()])
}

fn calls(condition: Condition, expiry: Expiry) -> [Call<'static>; 6] {
    [
        Call::set(b"k", b"v", SetHow { condition, expiry, meta: b"meta" }),
        Call::delete(b"k", condition),
        Call::increment(b"k", 1_i64),
        Call::append(b"k", b"v"),
        Call::expire(b"k", expiry, condition),
        Call::scan(0_u64, 1_u32, b"k"),
    ]
}

fn outcomes(outcome: Outcome, ring: &mut Ring, slot: Slot) {
    match outcome {
        Outcome::Entry(Entry { version, expires_at_ms, meta, value_bytes, value }) => {
            is::<(u64, Option<u64>, usize)>((version, expires_at_ms, value_bytes));
            is::<[Vec<u8>; 2]>([meta, value]);
        }
        Outcome::Absent => {}
        Outcome::Written { version, created } => is::<(u64, bool)>((version, created)),
        Outcome::Number { value, version } => is::<(i64, u64)>((value, version)),
        Outcome::Unmet(version) => is::<u64>(version),
        Outcome::Page(Page { cursor, keys }) => is::<(u64, Vec<Vec<u8>>)>((cursor, keys)),
        Outcome::Topology(topology) => {
            ring.learn(&topology);
            is::<Topology>(topology);
        }
    }
    is::<(&[kv::Node], Option<&kv::Node>)>((ring.nodes(), ring.owner(b"k")));
    is::<Option<usize>>(ring.owner_at(slot));
}

fn values(value: &Value) -> [Value; 6] {
    is::<(Option<&[u8]>, Option<&str>)>((value.as_bytes(), value.as_str()));
    is::<(Option<i64>, Option<&[Value]>)>((value.as_integer(), value.as_array()));
    is::<Option<Restriction>>(Restriction::of(b"BLPOP", &["k"]));
    is([Restriction::Blocks, Restriction::HasBlockOption]);
    is([Restriction::Stateful, Restriction::UnpairedReplies]);
    [
        Value::Null,
        Value::Integer(1_i64),
        Value::Status(String::new()),
        Value::Bytes(Vec::<u8>::new()),
        Value::Array(vec![Value::Null]),
        Value::Error(String::new()),
    ]
}

fn errors(error: Error, unasked: &Unasked, broken: Broken) {
    is::<(bool, &(dyn std::error::Error + Send + Sync))>((error.may_execute_later(), &error));
    match error {
        Error::Refused { reason, detail } => is::<(Reason, String)>((reason, detail)),
        Error::Unknown { detail }
        | Error::Unreachable { detail }
        | Error::Configuration { detail }
        | Error::Usage { detail }
        | Error::Reply { message: detail } => is::<String>(detail),
        Error::Misbehaved { address, detail } => is::<[String; 2]>([address, detail]),
        Error::TooLong { what, bytes, max } => is::<(&str, usize, usize)>((what, bytes, max)),
        _ => {}
    }
    match *unasked {
        Unasked::Full { requests, bytes } => is::<[usize; 2]>([requests, bytes]),
        Unasked::Owing { bytes } => is::<u64>(bytes),
        Unasked::TooLong { what, bytes, max } => is::<(&str, usize, usize)>((what, bytes, max)),
    }
    match broken {
        Broken::Refused { reason, detail } => is::<(Reason, String)>((reason, detail)),
        Broken::Malformed(malformed) => is::<kv::Malformed>(malformed),
        Broken::OutOfPlace(what) => is::<&str>(what),
    }
}

fn conversation(op: Op<'_>) -> Result<(), Broken> {
    let greeting = || Greeting { password: Vec::new(), name: String::new(), pieces: false };
    is::<[usize; 2]>([piccolo_client::UNANSWERED_MAX, piccolo_client::UNANSWERED_BYTES_MAX]);
    is::<Conversation>(Conversation::for_user(b"user", greeting()));
    let mut it = Conversation::new(greeting());
    if let Some(Host { node, cluster, value_bytes_max }) = it.host() {
        is::<(&String, &ClusterId, &usize)>((node, cluster, value_bytes_max));
    }
    is::<(bool, usize, bool)>((it.select(Database::FIRST), it.unanswered(), it.has_room(1)));
    is::<Result<u64, Unasked>>(it.ask(b"k", op));
    is::<&[u8]>(it.output());
    it.sent(1_usize);
    it.value_sent(it.value_owing());
    is::<Option<(u64, bool)>>(it.lost().next());
    it.received(b"bytes", |event| match event {
        Event::Welcome => {}
        Event::Answer { id, answer } => is::<(u64, Answer<'_>)>((id, answer)),
        Event::Piece { id, bytes, last } => is::<(u64, &[u8], bool)>((id, bytes, last)),
    })
}

fn subscriptions(subscription: &mut Subscription, _: &pubsub::Incoming<'_>) -> Result<(), Error> {
    is::<[usize; 2]>([pubsub::NAME_BYTES_MAX, pubsub::PATTERN_BYTES_MAX]);
    is::<usize>(pubsub::MESSAGE_BYTES_MAX);
    let topic = Topic::Pattern(Vec::new());
    is::<[&[u8]; 3]>([topic.name(), topic.subscribe_command()[0], topic.unsubscribe_command()[0]]);
    is::<Option<pubsub::Notice>>(subscription.wait_for(Duration::ZERO)?);
    match subscription.wait()? {
        pubsub::Notice::Message(Message { channel, pattern, payload, .. }) => {
            is::<(Vec<u8>, Option<Vec<u8>>, Vec<u8>)>((channel, pattern, payload));
        }
        pubsub::Notice::Reset => {}
    }
    Ok(())
}

fn watches(seeds: &[String], greeting: Greeting, tls: ClientTls) -> Result<(), Error> {
    is::<(Duration, usize)>((watch::ROUND, watch::TOLD_VALUE_BYTES_MAX));
    is([Cause::Flushed, Cause::Gap]);
    let for_user = Watcher::for_user(b"user", seeds, greeting.clone(), Database::FIRST, b"k");
    is::<Watch>(Watch::with_tls(for_user, tls));
    let mut watcher = Watcher::new(seeds, greeting, Database::FIRST, b"k");
    is::<Option<(&str, &mut Vec<u8>)>>(watcher.outputs().next());
    watcher.received("address", b"bytes");
    watcher.lost("address", "why");
    watcher.end_round();
    is::<Option<watch::Notice>>(watcher.next_notice()?);
    let mut watch = Watch::new(watcher);
    is::<Option<watch::Notice>>(watch.wait_for(Duration::ZERO)?);
    match watch.wait()? {
        watch::Notice::Ready => {}
        watch::Notice::Reset(cause) => is::<Cause>(cause),
        watch::Notice::Change(Change { key, version, stored, collection_type, .. }) => {
            is::<(Vec<u8>, u64, Option<CollectionType>)>((key, version, collection_type));
            if let Some(Stored { collection, value, value_bytes, meta, expires_at_ms }) = stored {
                is::<(Option<Kind>, Option<Vec<u8>>)>((collection, value));
                is::<(usize, Vec<u8>, Option<u64>)>((value_bytes, meta, expires_at_ms));
            }
        }
    }
    Ok(())
}

#[expect(unused_imports, reason = "the test is that the paths resolve")]
mod protocol {
    use piccolo_client::kv::{
        Entry, Extent, GetKind, Hello, Item, PREFACE, PROTOCOL, Range, Refusal, Reply, ReplyBatch,
        Request, RequestBatch, Scan, Set, Value, Welcome, extent, read, read_from, read_hello_user,
        read_in, read_keys, write_hello, write_refusal, write_welcome,
    };
}

fn gossip_loop(gossip: &mut Gossip, now: Moment, from: SocketAddr) {
    use piccolo_gossip::Event;

    is::<bool>(gossip.receive(now, from, b"datagram").is_ok());
    gossip.advance(gossip.deadline());
    while let Some(action) = gossip.next_action() {
        match action {
            Action::Send { to, datagram } => is::<(SocketAddr, Vec<u8>)>((to, datagram)),
            Action::Resolve => gossip.set_seeds(&[from]),
            Action::Event(Event::Entered { .. }) => gossip.ready(now),
            Action::Event(Event::Fatal(fatal)) => is::<Fatal>(fatal),
            Action::Event(Event::CreateRefused { by }) => is::<SocketAddr>(by),
            Action::Event(_) => {}
        }
    }
    gossip.set_reachable_until(vec![now]);
    is::<Option<&NameRefusal>>(gossip.refused_nodes(now).next().or(gossip.own_refusal(now)));
    gossip.allow_takeovers(vec![NodeId(1)], now);
    gossip.leave(now, true);
    gossip.finish_leave(now);
}

#[test]
fn a_program_without_feature_bits_creates_a_cluster() {
    let address = SocketAddr::from(([10, 0, 0, 1], 7380));
    let me = Me {
        name: "a".into(),
        id: NodeId(1),
        generation: 1,
        peer: address,
        client: address,
        cluster_client: address,
        admin: address,
        zone: String::new(),
        weight: 1,
        shards: 1,
        copies: 1,
        protocol: (1, 1),
        features: 0,
    };
    let (start, now) = (Start::Create(ClusterId(1)), Moment(0));
    let mut gossip = Gossip::new(me, start, Config::default(), now, 1).unwrap();
    gossip.advance(now);
    gossip.ready(now);
    let states: Vec<_> = gossip.members().map(|it: &Member| (it.said, it.state)).collect();
    assert_eq!(states, [(State::Alive, State::Alive)]);
}

#[test]
fn both_placements_give_each_slot_its_replicas() {
    let candidates = [1, 2, 3].map(|id| Candidate {
        name: format!("n{id}"),
        id: NodeId(id),
        zone: String::new(),
        weight: 1,
    });
    let teams: Teams = candidates.iter().map(|it| (it.name.clone(), 1)).collect();
    let by_teams = Placement::with_teams(&candidates, 3, &Workers::new(), &teams);
    for placement in [Placement::new(&candidates, 3).with_zone_limit(3), by_teams] {
        is::<(u16, u64)>((ALGORITHM, placement.digest()));
        assert!(Slot::all().all(|slot| placement.owners(slot).len() == 3));
    }
}
