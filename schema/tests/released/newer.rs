//! Forward compatibility: a reader skips only the unknown parts of a newer node's messages.

use capnp::raw::get_struct_data_section as data;
use piccolo_schema::arena::Arena;
use piccolo_schema::database::Database;
use piccolo_schema::ids::{Era, Slot, Term, Version};
use piccolo_schema::kv::{self, Answer, Reason, Refusal};
use piccolo_schema::link::{self, Batch, Item, Outcome, Request, RequestKind};
use piccolo_schema::slot_message::{Body, Change, ChangeKind, Changes, SlotMessage};
use piccolo_schema::{framing, kv_capnp, peer_capnp};

/// A tag that no union and no enum has.
const UNKNOWN_TAG: [u8; 2] = [0xfe, 0x7f];

/// Overwrites the 16-bit field at index `$at` of the data section that `$part` finds with the
/// unknown tag.
macro_rules! alter {
    ($frame:ident, $root:ty, $at:expr, $part:expr) => {
        let place = {
            let message = framing::open(&$frame).unwrap();
            let part: fn($root) -> &[u8] = $part;
            part(message.get_root().unwrap())[2 * $at..].as_ptr() as usize
                - $frame.as_ptr() as usize
        };
        $frame[place..place + 2].copy_from_slice(&UNKNOWN_TAG);
    };
}

fn batch(root: peer_capnp::frame::Reader<'_>) -> peer_capnp::batch::Reader<'_> {
    let Ok(peer_capnp::frame::Batch(batch)) = root.which() else { panic!("no batch") };
    batch.unwrap()
}

fn decoded_items(frame: &[u8]) -> Vec<String> {
    let mut decoded_items = Vec::new();
    link::read(frame, &mut Arena::default(), |item| match item {
        Item::Coming(..) => {}
        Item::Slot(message, _) => decoded_items.push(format!("{:?}", message.body)),
        Item::Request { request, .. } => decoded_items.push(format!("request {}", request.id)),
        Item::Reply(id, Outcome::Unknown, _) => decoded_items.push(format!("fate of {id} unknown")),
        item => decoded_items.push(format!("{item:?}")),
    })
    .unwrap();
    decoded_items
}

fn message(body: Body) -> SlotMessage {
    SlotMessage { slot: Slot::default(), era: Era::FIRST, term: Term(1), body }
}

fn frame(fill: impl FnOnce(&mut Batch)) -> Vec<u8> {
    let (mut batch, mut frame) = (Batch::default(), Vec::new());
    fill(&mut batch);
    batch.write(&mut frame);
    frame
}

#[test]
fn a_link_skips_only_the_unknown_items() {
    let mut messages = frame(|batch| {
        batch.push_slot(message(Body::Dismiss(1)));
        batch.push_slot(message(Body::Dismiss(2)));
    });
    alter!(messages, peer_capnp::frame::Reader<'_>, 1, |root| {
        data(batch(root).get_slots().unwrap().get(0))
    });
    assert_eq!(decoded_items(&messages), ["Dismiss(2)"]);
    let mut work = frame(|batch| {
        for id in [3, 4] {
            let (slot, kind, body) = (Slot::default(), RequestKind::Command, &b"body"[..]);
            let (resp3, fence, patience_ms) = (false, 0, 1);
            batch.push_request(&Request {
                id,
                slot,
                database: Database::FIRST,
                kind,
                resp3,
                fence,
                patience_ms,
                body,
            });
            batch.push_reply(id, &Outcome::Done(b"+OK\r\n"));
        }
    });
    alter!(work, peer_capnp::frame::Reader<'_>, 5, |root| {
        data(batch(root).get_requests().unwrap().get(0))
    });
    alter!(work, peer_capnp::frame::Reader<'_>, 4, |root| {
        data(batch(root).get_replies().unwrap().get(0))
    });
    assert_eq!(decoded_items(&work)[..2], ["request 4", "fate of 3 unknown"]);
    alter!(work, peer_capnp::frame::Reader<'_>, 0, |root| data(root));
    assert!(decoded_items(&work).is_empty());
}

/// Skipping a change would leave a gap in the slot, which is worse than a snapshot.
#[test]
fn an_unknown_change_is_marked_unreadable_and_not_skipped() {
    let (prev, committed) = (Version::ZERO, Version::ZERO);
    let change = |seq| Change { version: Version { term: Term(1), seq }, kind: ChangeKind::Empty };
    let changes = Changes::from_iter([1, 2].map(change));
    let mut append = frame(|batch| {
        batch.push_slot(message(Body::Append { prev, committed, changes }));
    });
    alter!(append, peer_capnp::frame::Reader<'_>, 0, |root| {
        let message = batch(root).get_slots().unwrap().get(0);
        let Ok(peer_capnp::slot_message::Append(append)) = message.which() else { panic!("one") };
        data(append.unwrap().get_changes().unwrap().get(0))
    });
    let decoded_items = decoded_items(&append);
    assert!(
        decoded_items[0].contains(r#"Data(b"\0")"#) && decoded_items[0].contains("Empty"),
        "{decoded_items:?}"
    );
}

#[test]
fn a_native_client_tolerates_unknown_answers_and_reasons() {
    let mut reply = Vec::new();
    kv::write_reply(&kv::Reply { id: 5, answer: Answer::Absent }, &mut reply);
    alter!(reply, kv_capnp::frame::Reader<'_>, 4, |root| {
        let Ok(kv_capnp::frame::Replies(replies)) = root.which() else { panic!("no replies") };
        data(replies.unwrap().get(0))
    });
    let unknown = |item: kv::Item<'_>| {
        let kv::Item::Reply(kv::Reply { id: 5, answer: Answer::Unknown(_) }) = item else {
            panic!("{item:?}")
        };
    };
    kv::read(&reply, unknown).unwrap();
    let mut refusal = Vec::new();
    kv::write_refusal(&Refusal { reason: Reason::Busy, detail: "why" }, &mut refusal);
    alter!(refusal, kv_capnp::frame::Reader<'_>, 0, |root| {
        let Ok(kv_capnp::frame::Refuse(refusal)) = root.which() else { panic!("no refusal") };
        data(refusal.unwrap())
    });
    let expected = kv::Item::Refuse(Refusal { reason: Reason::Malformed, detail: "why" });
    kv::read(&refusal, |item| assert_eq!(item, expected)).unwrap();
}
