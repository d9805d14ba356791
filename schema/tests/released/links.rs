//! One sample of every released message on the links between nodes.

use piccolo_schema::arena::Arena;
use piccolo_schema::database::Database;
use piccolo_schema::framing::frame_bytes;
use piccolo_schema::ids::{ClusterId, Era, NodeId, Slot, Term, Version};
use piccolo_schema::link::{
    self, Batch, Challenge, Fetch, Hello, Offer, Outcome, ROUTE_RANGES, Request, RequestKind,
    Welcome,
};
use piccolo_schema::slot_message::{
    Body, Change, ChangeKind, Changes, Config, Records, Route, SlotMessage,
};

const ME: NodeId = NodeId(5 << 80 | 6);
const AT: Version = Version { term: Term(7), seq: 1 << 38 | 8 };
const BEFORE: Version = Version { term: Term(6), seq: 9 };
const ROUTE: Route =
    Route { slot: Slot::of_hash(77), era: Era(3 << 32 | 4), term: Term(5), leader: ME };

/// The samples as this build encodes them.
pub(crate) fn written() -> Vec<u8> {
    let mut buffer = Vec::new();
    let hello = Hello {
        cluster: ClusterId(1 << 100 | 2),
        from: ME,
        to: NodeId(3 << 90 | 4),
        shard: 11,
        bulk: true,
        protocol: (1, 2),
        features: 1 << 40,
        nonce: (12 << 70) + 13,
    };
    link::write_hello(&hello, &mut buffer);
    link::write_challenge(
        &Challenge { nonce: 14 << 70, mac: u128::MAX - 15, former_mac: 0 },
        &mut buffer,
    );
    link::write_proof((16 << 80) + 17, &mut buffer);
    link::write_welcome(&Welcome { from: ME, protocol: 1, features: 18 }, &mut buffer);
    link::write_refusal("another cluster", &mut buffer);
    batch().write(&mut buffer);
    for body in bodies() {
        let mut batch = Batch::default();
        let (slot, era, term) = (Slot::of_hash(200), Era(6 << 32), AT.term);
        batch.push_slot(SlotMessage { slot, era, term, body });
        batch.write(&mut buffer);
    }
    buffer
}

/// The items that this build decodes from these frames.
pub(crate) fn read(mut buffer: &[u8]) -> Vec<String> {
    let mut read = Vec::new();
    while !buffer.is_empty() {
        let (frame, rest) = buffer.split_at(frame_bytes(buffer).unwrap().unwrap());
        link::read(frame, &mut Arena::default(), |item| read.push(format!("{item:?}"))).unwrap();
        buffer = rest;
    }
    read
}

fn batch() -> Batch {
    let mut batch = Batch::default();
    let kinds = [RequestKind::Command, RequestKind::Unit, RequestKind::Sweep];
    for (id, kind) in (1_u64 << 33..).zip(kinds) {
        let (slot, resp3, fence, patience_ms) = (Slot::of_hash(255), true, 19, 4321);
        let body = b"*1\r\n$4\r\nPING\r\n";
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
    }
    for outcome in [Outcome::Done(b"+PONG\r\n"), Outcome::Bounced(ROUTE), Outcome::Unknown] {
        batch.push_reply(20, &outcome);
    }
    batch.push_route(ROUTE);
    batch.set_route_digests(std::array::from_fn::<u64, ROUTE_RANGES, _>(|range| range as u64));
    batch.push_offer(Offer { id: 21, bytes: 300_000 });
    batch.push_fetch(Fetch { id: 22, wanted: true });
    batch.push_part(23, b"a part");
    batch
}

fn bodies() -> Vec<Body> {
    let config =
        || Config { version: 24, voters: vec![ME, NodeId(25)], learners: vec![NodeId(26)] };
    let change = |version, kind| Change { version, kind };
    let (records, next) = (|| Records::from_static(b"records"), AT.next());
    let follow = Changes::from_iter([change(next, ChangeKind::Data(records()))]);
    let several = [ChangeKind::Empty, ChangeKind::Data(records()), ChangeKind::Config(config())];
    let several = several.into_iter().map(|kind| change(next, kind)).collect();
    vec![
        Body::Append { prev: AT, committed: BEFORE, changes: Changes::new() },
        Body::Append { prev: AT, committed: BEFORE, changes: follow },
        Body::Append { prev: BEFORE, committed: AT, changes: several },
        Body::Ack { last: AT, member: true, epoch: 27, config: 28 },
        Body::NOT_HELD,
        Body::Open { snapshot: 29, ring: 30 },
        Body::Piece { snapshot: 31, records: records() },
        Body::Close { snapshot: 32, last: AT, committed: BEFORE, config: config() },
        Body::Stand(AT),
        Body::Canvass { pre: true, last: AT, given_up: BEFORE.term },
        Body::Canvass { pre: false, last: BEFORE, given_up: Term(0) },
        Body::Vote { pre: true },
        Body::Vote { pre: false },
        Body::Dismiss(33),
        Body::Inquire(Term(34)),
        Body::Released(Term(35)),
    ]
}
