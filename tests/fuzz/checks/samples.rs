//! Valid protocol messages, which the tests corrupt.

use piccolo_resp::{Limits, Parsed, Parser};
use piccolo_schema::arena::Arena;
use piccolo_schema::ids::{Era, NodeId, Slot, Term};
use piccolo_schema::kv::{
    self, Answer, Condition, Expiry, GetKind, Op, Reason, Refusal, Reply, Request, Set, Value,
};
use piccolo_schema::link::{self, Batch, Fetch, Offer, Outcome};
use piccolo_schema::slot_message::Route;

/// Replies from a node to a native client.
pub(crate) fn replies() -> Vec<Vec<u8>> {
    let refusal = || Refusal { reason: Reason::Malformed, detail: "why" };
    let answers = [Answer::Absent, Answer::Refused(refusal())];
    let replies = (0..4).flat_map(|id| answers.iter().map(move |answer| (id, answer.clone())));
    let mut frames: Vec<Vec<u8>> = replies
        .map(|(id, answer)| written(|to| kv::write_reply(&Reply { id, answer }, to)))
        .collect();
    frames.push(written(|to| kv::write_refusal(&refusal(), to)));
    frames
}

/// Requests of a native client.
pub(crate) fn requests() -> Vec<Vec<u8>> {
    let (condition, expiry) = (Condition::Always, Expiry::Never);
    let set = Set { value: Value::Here(b"value"), meta: b"meta", condition, expiry };
    let ops = [Op::Get(GetKind::Whole), Op::Set(set), Op::Delete(Condition::Always)];
    let request = |op| Request { id: 1, key: b"key", op };
    ops.map(|op| written(|to| kv::write_request(&request(op), to))).to_vec()
}

/// Frames from one node to another.
pub(crate) fn batches() -> Vec<Vec<u8>> {
    let mut batch = Batch::default();
    batch.push_reply(1, &Outcome::Done(b"+OK\r\n"));
    batch.push_offer(Offer { id: 2, bytes: 1 << 20 });
    batch.push_fetch(Fetch { id: 3, wanted: true });
    batch.push_part(4, b"part");
    let plain = written(|to| batch.write(to));
    for slot in (0..8).map(Slot::of_hash) {
        batch.push_route(Route { slot, era: Era::FIRST, term: Term(1), leader: NodeId(2) });
    }
    vec![plain, written(|to| batch.write(to)), written(|to| link::write_refusal("why", to))]
}

/// Commands of a RESP client.
pub(crate) fn commands() -> Vec<Vec<u8>> {
    let commands: [&[u8]; 3] = [
        b"*3\r\n$3\r\nSET\r\n$3\r\nkey\r\n$5\r\nvalue\r\n",
        b"*2\r\n$3\r\nGET\r\n$3\r\nkey\r\n",
        b"SET key 'a value'\r\n",
    ];
    commands.map(<[u8]>::to_vec).to_vec()
}

fn written(write: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut bytes = Vec::new();
    write(&mut bytes);
    bytes
}

/// The samples must be valid, or their corrupted forms would be rejected too early to test much.
#[test]
fn each_sample_is_valid() {
    for frame in [replies(), requests()].concat() {
        let mut items = 0;
        kv::read(&frame, |_| items += 1).expect("a valid frame");
        assert!(items > 0);
    }
    for frame in batches() {
        let mut items = 0;
        link::read(&frame, &mut Arena::default(), |_| items += 1).expect("a valid frame");
        assert!(items > 0);
    }
    for command in commands() {
        let parsed = Parser::new(Limits::default()).next(&command, 0, &mut Vec::new());
        let whole = matches!(parsed, Ok(Parsed::Command { end, .. } | Parsed::Rewritten { end, .. })
            if end == command.len());
        assert!(whole, "{parsed:?}");
    }
}
