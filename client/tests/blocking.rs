//! The blocking client against nodes that misbehave in ways that real ones seldom do.

#![expect(clippy::unwrap_used, reason = "this is a test all through, its helpers included")]

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use piccolo_client::kv::{
    self, Answer, Entry, Item, Node, Op, PREFACE, Range, Reason, Refusal, Reply, Topology, Value,
    Welcome,
};
use piccolo_client::{Call, Client, Error, Options, Outcome, SetHow};
use piccolo_schema::ids::ClusterId;

/// A mock node's response to a request: an answer, or `None` to close the connection.
type Behavior = fn(&Op<'_>) -> Option<Answer<'static>>;

/// Starts a mock node. Each connection uses the next of `behaviors`, and the last one repeats.
fn node(behaviors: Vec<Behavior>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    thread::spawn(move || {
        let mut behaviors = behaviors.into_iter();
        let mut behavior = behaviors.next().unwrap();
        for stream in listener.incoming() {
            let now = behavior;
            behavior = behaviors.next().unwrap_or(behavior);
            thread::spawn(move || serve_connection(stream.unwrap(), now));
        }
    });
    address
}

fn serve_connection(mut stream: TcpStream, behavior: Behavior) {
    let mut inbox = Vec::new();
    let mut buffer = vec![0; 64 << 10];
    let mut greeted = false;
    loop {
        let Ok(bytes @ 1..) = stream.read(&mut buffer) else { return };
        inbox.extend_from_slice(&buffer[..bytes]);
        if !greeted && inbox.len() >= PREFACE.len() {
            assert_eq!(inbox.drain(..PREFACE.len()).as_slice(), PREFACE);
            greeted = true;
        }
        let mut out = Vec::new();
        let mut should_close = false;
        while let Some(extent) = kv::extent(&inbox, 1 << 20).unwrap() {
            if inbox.len() < extent.frame + extent.behind {
                break;
            }
            kv::read(&inbox[..extent.frame], |item| match item {
                Item::Hello(_) => kv::write_welcome(&welcome(), &mut out),
                Item::Request(request) => match behavior(&request.op) {
                    Some(answer) if !should_close => {
                        kv::write_reply(&Reply { id: request.id, answer }, &mut out);
                    }
                    _ => should_close = true,
                },
                other => panic!("{other:?}"),
            })
            .unwrap();
            inbox.drain(..extent.frame + extent.behind);
        }
        if stream.write_all(&out).is_err() || should_close {
            return;
        }
    }
}

fn welcome() -> Welcome<'static> {
    let cluster = ClusterId(1);
    Welcome { protocol: 1, features: 0, cluster, node: "n", value_bytes_max: 1 << 20 }
}

fn entry(value: &'static [u8]) -> Answer<'static> {
    let value_bytes = value.len() as u32;
    let value = Some(Value::Here(value));
    Answer::Entry(Entry { version: 1, expires_at_ms: 0, meta: b"", value_bytes, value })
}

#[expect(clippy::unnecessary_wraps, reason = "it is an `Act`")]
fn good(op: &Op<'_>) -> Option<Answer<'static>> {
    Some(match op {
        Op::Topology => Answer::Topology(Topology::default()),
        Op::Get(_) => entry(b"good"),
        _ => Answer::Written { version: 7, created: true },
    })
}

/// Answers only topology requests.
fn silent(op: &Op<'_>) -> Option<Answer<'static>> {
    matches!(op, Op::Topology).then(|| Answer::Topology(Topology::default()))
}

/// No test waits for the timeout: it only guards against a hang.
fn options() -> Options {
    Options { timeout: Duration::from_mins(1), ..Options::default() }
}

#[test]
fn a_read_is_tried_again_on_a_new_connection() {
    let mut client = Client::connect(&[node(vec![silent, good])], options()).unwrap();
    assert_eq!(client.get(b"k").unwrap().unwrap().value, b"good");
}

#[test]
fn a_write_that_got_no_answer_is_unknown_and_not_repeated() {
    let mut client = Client::connect(&[node(vec![silent, good])], options()).unwrap();
    let results =
        client.batch(&[Call::get(b"a"), Call::set(b"b", b"", SetHow::default()), Call::get(b"c")]);
    assert!(matches!(results[1], Err(Error::Unknown { .. })), "{results:?}");
    assert!(results[0].is_ok() && results[2].is_ok(), "{results:?}");
    assert_eq!(client.set(b"b", b""), Ok(7));
}

#[test]
fn only_a_write_without_a_reply_may_execute_later() {
    let unknown: Behavior = |op| silent(op).or(Some(Answer::Unknown("UNKNOWN the leader changed")));
    for (act, may_execute_later) in [(unknown, false), (silent, true)] {
        let mut client = Client::connect(&[node(vec![act, good])], options()).unwrap();
        let error = client.set(b"k", b"").unwrap_err();
        assert!(matches!(error, Error::Unknown { .. }), "{error}");
        assert_eq!(error.may_execute_later(), may_execute_later, "{error}");
    }
}

#[test]
fn an_unreachable_node_is_named_in_the_error() {
    let closed = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    let error = Client::connect(&[&closed], options()).unwrap_err();
    assert!(matches!(&error, Error::Unreachable { detail } if detail.contains(&closed)), "{error}");
    let mut client = Client::connect(&[closed, node(vec![good])], options()).unwrap();
    assert_eq!(client.set(b"k", b"v"), Ok(7));
}

/// Starts a mock of a leaving node, which refuses in RESP before it knows the client's protocol.
fn leaving() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            stream.read_exact(&mut [0; 1]).unwrap();
            stream.write_all(b"-ERR this node is leaving\r\n").unwrap();
            // Read until the client closes. Otherwise its unread bytes would reset the connection.
            while stream.read(&mut [0; 4096]).is_ok_and(|bytes| bytes > 0) {}
        }
    });
    address
}

#[test]
fn a_leaving_node_is_reported_and_the_next_seed_is_used() {
    let leaving = leaving();
    let error = Client::connect(&[&leaving], options()).unwrap_err();
    let detail = "this node is leaving".to_owned();
    assert_eq!(error, Error::Refused { reason: Reason::Leaving, detail });
    let mut client = Client::connect(&[leaving, node(vec![good])], options()).unwrap();
    assert_eq!(client.set(b"k", b"v"), Ok(7));
}

/// Starts a mock node that closes after its topology reply, and then signals the receiver.
fn hangs_up() -> (String, mpsc::Receiver<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (closed_sender, closed_receiver) = mpsc::channel();
    thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        drop(listener);
        let mut inbox = Vec::new();
        stream.read_exact(&mut [0; PREFACE.len()]).unwrap();
        let mut should_close = false;
        while !should_close {
            let mut out = Vec::new();
            let mut buffer = [0; 4096];
            let bytes = stream.read(&mut buffer).unwrap();
            inbox.extend_from_slice(&buffer[..bytes]);
            while let Some(extent) = kv::extent(&inbox, 1 << 20).unwrap() {
                kv::read(&inbox[..extent.frame], |item| match item {
                    Item::Hello(_) => kv::write_welcome(&welcome(), &mut out),
                    Item::Request(request) => {
                        let answer = Answer::Topology(Topology::default());
                        kv::write_reply(&Reply { id: request.id, answer }, &mut out);
                        should_close = true;
                    }
                    other => panic!("{other:?}"),
                })
                .unwrap();
                inbox.drain(..extent.frame);
            }
            stream.write_all(&out).unwrap();
        }
        drop(stream);
        closed_sender.send(()).unwrap();
    });
    (address, closed_receiver)
}

#[test]
fn the_first_write_after_a_node_has_hung_up_goes_to_another_one() {
    let (gone, closed_receiver) = hangs_up();
    let mut client = Client::connect(&[gone, node(vec![good])], options()).unwrap();
    closed_receiver.recv().unwrap();
    assert_eq!(client.set(b"k", b"v"), Ok(7));
}

#[test]
fn later_calls_on_a_key_do_not_overtake_a_write_with_an_unknown_outcome() {
    let mut client = Client::connect(&[node(vec![silent, good])], options()).unwrap();
    let set = |key| Call::set(key, b"", SetHow::default());
    // More than a link's window: the rest was certainly not sent, and would be retried.
    let mut calls = vec![set(b"a"); 1200];
    calls.push(set(b"b"));
    let results = client.batch(&calls);
    assert!(matches!(results[0], Err(Error::Unknown { .. })), "{:?}", results[0]);
    assert!(matches!(results[1199], Err(Error::Unreachable { .. })), "{:?}", results[1199]);
    assert!(results[1200].is_ok(), "{:?}", results[1200]);
}

#[test]
fn refusals_come_with_their_reason() {
    let behavior: Behavior = |op| match op {
        Op::Increment(_) => {
            Some(Answer::Refused(Refusal { reason: Reason::WrongType, detail: "no number" }))
        }
        other => good(other),
    };
    let mut client = Client::connect(&[node(vec![behavior])], options()).unwrap();
    let error = client.increment(b"k", 1).unwrap_err();
    let detail = "no number".to_owned();
    assert_eq!(error, Error::Refused { reason: Reason::WrongType, detail });
    let long = vec![0; (1 << 20) + 1];
    assert!(matches!(client.set(b"k", &long), Err(Error::TooLong { bytes: 1_048_577, .. })));
}

#[test]
fn calls_fall_back_to_another_node_if_the_leader_is_unreachable() {
    // The first node leads nothing and names an unreachable leader, so calls fall back to it.
    let behavior: Behavior = |op| match op {
        Op::Topology => {
            let node = Node { client: "127.0.0.1:1".into(), ..Node::default() };
            let leaders = vec![Range { first: 0, last: 16_383, node: 0 }];
            Some(Answer::Topology(Topology { nodes: vec![node], leaders }))
        }
        other => good(other),
    };
    let mut client = Client::connect(&[node(vec![behavior])], options()).unwrap();
    assert_eq!(client.ring().owner(b"k").unwrap().client, "127.0.0.1:1");
    let keys: Vec<String> = (0..5000).map(|i| i.to_string()).collect();
    let calls: Vec<_> = keys.iter().map(|key| Call::get(key.as_bytes())).collect();
    for result in client.batch(&calls) {
        assert!(matches!(result, Ok(Outcome::Entry(entry)) if entry.value == b"good"));
    }
}

#[test]
fn local_reads_go_to_the_first_seed_unless_their_batch_writes_or_the_seed_fails() {
    #[expect(clippy::unnecessary_wraps, reason = "it is a `Behavior`")]
    fn seed(op: &Op<'_>) -> Option<Answer<'static>> {
        let Op::Topology = op else { return Some(entry(b"seed")) };
        let nodes = vec![Node { client: node(vec![good]), ..Node::default() }];
        let leaders = vec![Range { first: 0, last: 16_383, node: 0 }];
        Some(Answer::Topology(Topology { nodes, leaders }))
    }
    let failing: Behavior = |op| seed(op).filter(|_| matches!(op, Op::Topology));
    let cut_off: Behavior = |op| match op {
        Op::Topology => seed(op),
        _ => Some(Answer::Refused(Refusal { reason: Reason::NotServed, detail: "no quorum" })),
    };
    for (behavior, value) in [(seed as Behavior, b"seed"), (failing, b"good"), (cut_off, b"good")] {
        let mut client = Client::connect(&[node(vec![behavior])], Options::default()).unwrap();
        assert_eq!(client.get(b"k").unwrap().unwrap().value, b"good");
        client.set_local_reads(true);
        assert_eq!(client.get(b"k").unwrap().unwrap().value, value);
        let outcomes = client.batch(&[Call::set(b"k", b"v", SetHow::default()), Call::get(b"k")]);
        assert!(matches!(&outcomes[1], Ok(Outcome::Entry(it)) if it.value == b"good"));
    }
}
