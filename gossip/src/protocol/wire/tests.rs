//! Tests of the encoding: round trips, size limits, newer versions and invalid input.

use piccolo_schema::limits::{DATAGRAM_BYTES_MAX, NAME_BYTES_MAX};

use super::*;
use crate::config::DATAGRAM_BYTES_MIN;
use crate::member::tests::member;
use crate::protocol::auth::Keys;
use crate::protocol::cipher::ENCRYPTION_BYTES;
use crate::protocol::credentials::{Accepted, ClusterName, PROOFS_MAX, PasswordProofs};
use crate::protocol::keyring::Secret;
use crate::protocol::report::tests::full_report;

fn message(body: Body, updates: Vec<Member>) -> Message {
    let (cluster, from, to) = (ClusterId(u128::MAX - 1), NodeId(7 << 100), NodeId(3));
    let (from_name, credentials) = ("node-1".to_owned(), Credentials::default());
    Message { cluster, from, from_name, to, updates, body, credentials }
}

/// A message with the longest names, and with the most proofs if its type has any.
fn largest_message(body: Body, updates: Vec<Member>) -> Message {
    let name = ClusterName { text: "c".repeat(NAME_BYTES_MAX), named_by: NodeId(u128::MAX) };
    let has_proofs = matches!(body, Body::Join(_) | Body::Ping(_) | Body::Ack { .. });
    let proofs = PasswordProofs { salt: u64::MAX, tags: vec![u64::MAX; PROOFS_MAX] };
    let accepted = Some(Accepted::Also(Secret::Password(Keys::from_bytes([0xff; 16]))));
    let credentials =
        Credentials { name: Some(name), proofs: has_proofs.then_some(proofs), accepted };
    Message { from_name: "n".repeat(NAME_BYTES_MAX), credentials, ..message(body, updates) }
}

/// The largest possible update: packing does not shrink it.
fn largest_update(number: usize) -> Member {
    let ip = [0x2fff_u16; 8];
    let address = SocketAddr::from((ip, 0xffff));
    Member {
        name: format!("{number:x<NAME_BYTES_MAX$}"),
        id: NodeId(u128::MAX),
        generation: u64::MAX,
        incarnation: u32::MAX,
        state: State::Suspect,
        said: State::Leaving,
        peer: address,
        client: address,
        cluster_client: address,
        admin: address,
        zone: "z".repeat(NAME_BYTES_MAX),
        weight: u16::MAX,
        shards: u16::MAX,
        copies: u8::MAX,
        returns: true,
        protocol: (u16::MAX, u16::MAX),
        features: u64::MAX,
        accusers: vec![NodeId(u128::MAX); ACCUSERS_MAX as usize],
        since: Moment(0),
    }
}

fn bodies() -> Vec<Body> {
    let address = SocketAddr::from(([10, 1, 2, 3], 7380));
    let ballot = Ballot { round: 5, node: NodeId(9) };
    let join = Join {
        expected_nodes: 3,
        is_reply: true,
        promised: ballot,
        accepted: Some((ballot, ClusterId(8))),
        proposed: Some(ClusterId(4)),
        wanted_cluster: ClusterId(5),
        ..Join::default()
    };
    vec![
        Body::Ping(u32::MAX),
        Body::Ack { sequence: 1, by: NodeId(u128::MAX) },
        Body::PingRequest { sequence: 2, target: NodeId(1), address },
        Body::Join(Join::default()),
        Body::Join(join),
        Body::Welcome(Locator::default()),
        Body::Refuse(Refusal::NameTaken(address)),
        Body::Refuse(Refusal::StaleGeneration(u64::MAX)),
        Body::Gossip,
        Body::WrongId,
        Body::Digest(u64::MAX),
        Body::Nack(u32::MAX),
        Body::Refuse(Refusal::Version((2, 3))),
        Body::Refuse(Refusal::Full(10_000)),
        Body::Refuse(Refusal::NotInRoster),
        Body::Refuse(Refusal::ClusterName { name: "c".repeat(NAME_BYTES_MAX), is_serving: true }),
        Body::Refuse(Refusal::Password { is_serving: false }),
        Body::Table,
        Body::LongHeartbeatReply {
            sent: Moment(1),
            epoch: u64::MAX,
            clock: None,
            is_grant_long: true,
        },
        Body::MembershipClaim(u32::MAX),
        Body::ReportRequest(NodeId(u128::MAX)),
    ]
}

#[test]
fn every_message_round_trips() {
    for body in bodies() {
        let sent = message(body, vec![member("a", 1), largest_update(1)]);
        let (datagram, count) = encode_fitting(&sent, DATAGRAM_BYTES_MAX);
        assert_eq!((count, decode(&datagram)), (2, Ok(sent)));
    }
    let digests = Box::new([u64::MAX / 3; DIGEST_RANGES]);
    let sent = largest_message(Body::RangeDigests { digests, is_reply: true }, Vec::new());
    let (datagram, _) = encode_fitting(&sent, DATAGRAM_BYTES_MIN);
    assert!(datagram.len() <= DATAGRAM_BYTES_MIN - ENCRYPTION_BYTES, "{}", datagram.len());
    assert_eq!(decode(&datagram), Ok(sent));
}

#[test]
fn leave_messages_round_trip_in_the_smallest_datagram() {
    use crate::{LeaveAction as Action, LeaveResult as Outcome};
    let (number, change_count) = (u64::MAX, u64::MAX - 1);
    let request = |action| LeaveRequest { number, action, change_count, proof: vec![7; 32] };
    let answer = |result, reason: String| LeaveAnswer {
        number,
        result,
        change_count,
        is_leaving: true,
        slots_left: 3,
        slots_without_other_replica: 2,
        stays_member: result == Outcome::Done,
        is_finished: result == Outcome::Stale,
        blocked_because: Some(reason),
    };
    let round_trip = |leave| {
        let sent = largest_message(Body::Leave(leave), Vec::new());
        let (datagram, _) = encode_fitting(&sent, DATAGRAM_BYTES_MIN);
        assert!(datagram.len() <= DATAGRAM_BYTES_MIN - ENCRYPTION_BYTES, "{}", datagram.len());
        decode(&datagram).unwrap().body
    };
    for action in [Action::Query, Action::Watch, Action::Start, Action::Cancel, Action::StartUrgent]
    {
        let sent = LeaveMessage::Request(request(action));
        assert_eq!(round_trip(sent.clone()), Body::Leave(sent));
    }
    for result in [Outcome::Done, Outcome::Stale, Outcome::Denied] {
        let [sent, cut] =
            [2000, 400].map(|it| LeaveMessage::Answer(answer(result, "x".repeat(it))));
        assert_eq!(round_trip(sent), Body::Leave(cut));
    }
}

/// These messages carry no updates, so the report may fill the datagram.
#[test]
fn the_largest_report_round_trips_in_the_smallest_datagram() {
    let report = || Box::new(full_report());
    for body in [
        Body::LongHeartbeat { sent: Moment(u64::MAX), requests_lease: true, report: report() },
        Body::RelayedReport { member: NodeId(u128::MAX), report: report() },
    ] {
        let sent = largest_message(body, Vec::new());
        let (datagram, _) = encode_fitting(&sent, DATAGRAM_BYTES_MIN);
        assert!(datagram.len() <= DATAGRAM_BYTES_MIN - ENCRYPTION_BYTES, "{}", datagram.len());
        assert_eq!(decode(&datagram), Ok(sent));
    }
}

#[test]
fn as_many_updates_as_fit_are_sent_and_the_largest_always_fits() {
    let usual: Vec<_> = (1..40).map(|id| member(&format!("node-{id}"), id)).collect();
    for (updates, at_least) in [(usual, 10), ((0..40).map(largest_update).collect(), 2)] {
        let sent = message(Body::Table, updates);
        let (datagram, count) = encode_fitting(&sent, DATAGRAM_BYTES_MAX);
        assert!(datagram.len() <= DATAGRAM_BYTES_MAX && count >= at_least, "only {count}");
        let received = decode(&datagram).unwrap();
        assert_eq!(received.updates, sent.updates[..count]);
    }
    for body in bodies() {
        let sent = largest_message(body, vec![largest_update(1)]);
        let (_, count) = encode_fitting(&sent, DATAGRAM_BYTES_MIN - ENCRYPTION_BYTES);
        assert_eq!(count, 1, "{:?} has no room for one update", sent.body);
    }
}

fn longest_locator() -> Locator {
    let tag = "a".repeat(piccolo_schema::locator::KEY_GROUPS_BYTES_MAX - 2);
    Locator::decode(format!("{{{tag}}} 0,1,2,3,4,5,6,7,8,9,10,11,12,13,14,15").as_bytes()).unwrap()
}

fn join_with_longest_locator() -> Join {
    let (promised, cluster) = (Ballot { round: 9, node: NodeId(u128::MAX) }, ClusterId(u128::MAX));
    Join {
        expected_nodes: 3,
        is_reply: true,
        promised,
        accepted: Some((promised, cluster)),
        proposed: Some(cluster),
        wanted_cluster: cluster,
        accepted_locator: longest_locator(),
        locator_request: LocatorRequest::exactly(&longest_locator()),
    }
}

#[test]
fn the_longest_locator_leaves_room_for_the_updates_that_its_message_needs() {
    let update = Member { state: State::Leaving, accusers: Vec::new(), ..largest_update(1) };
    for (body, updates) in [
        (Body::Join(join_with_longest_locator()), 1),
        (Body::Welcome(longest_locator()), 2),
        (Body::Refuse(Refusal::Locator(longest_locator())), 0),
    ] {
        let mut sent = largest_message(body, vec![update.clone(); updates]);
        let (datagram, _) = encode_fitting(&sent, DATAGRAM_BYTES_MIN);
        assert_eq!(decode(&datagram).as_ref(), Ok(&sent));
        // Only a cluster key adds overhead, and a join then has no proofs.
        sent.credentials.proofs = None;
        let (datagram, _) = encode_fitting(&sent, DATAGRAM_BYTES_MIN - ENCRYPTION_BYTES);
        assert_eq!(decode(&datagram), Ok(sent));
    }
}

#[test]
fn the_released_fields_of_a_join_hide_a_proposal_with_a_locator() {
    let mut builder = Builder::new_default();
    write_join(builder.init_root(), &join_with_longest_locator());
    let join = builder.get_root_as_reader::<wire::join::Reader<'_>>().unwrap();
    assert_eq!(join.get_expect(), 0);
    assert!(!join.has_promised() && !join.has_cluster() && !join.has_proposed());
}

/// The bytes of a message before they are packed.
fn unpacked(message: &Message) -> Vec<u8> {
    let mut builder = Builder::new_default();
    write_message(builder.init_root(), message, message.updates.len());
    capnp::serialize::write_message_to_words(&builder)
}

fn decode_unpacked(bytes: &[u8]) -> Message {
    let reader = capnp::serialize::read_message(bytes, ReaderOptions::new()).unwrap();
    let mut builder = Builder::new_default();
    builder.set_root(reader.get_root::<wire::datagram::Reader<'_>>().unwrap()).unwrap();
    let mut packed = Vec::new();
    serialize_packed::write_message(&mut packed, &builder).unwrap();
    decode(&packed).unwrap()
}

#[test]
fn known_updates_from_a_newer_version_are_accepted() {
    let of = |body, state| {
        let suspect = Member { state, ..member("b", 2) };
        message(body, vec![suspect, member("a", 1)])
    };
    let first = of(Body::Gossip, State::Suspect);
    let bytes = unpacked(&first);
    assert_eq!(decode_unpacked(&bytes), first);
    // Finds the bytes of the message type, or of the state, by diffing two encodings.
    let later = |other: &Message| {
        let others = unpacked(other);
        let bytes = bytes.iter().zip(&others);
        bytes.map(|(byte, other)| if byte == other { *byte } else { 0xee }).collect::<Vec<_>>()
    };
    assert_eq!(decode_unpacked(&later(&of(Body::WrongId, State::Suspect))), first);
    let known = decode_unpacked(&later(&of(Body::Gossip, State::Dead))).updates;
    assert_eq!(known, first.updates[1..]);
}

#[test]
fn invalid_updates_are_rejected() {
    let nameless = Member { name: String::new(), ..member("a", 1) };
    let spaced = Member { zone: "a b".to_owned(), ..member("a", 1) };
    let nobody = Member { id: NodeId::NONE, ..member("a", 1) };
    let contrary = Member { said: State::Leaving, ..member("a", 1) };
    let nowhere = Member { peer: SocketAddr::from(([0, 0, 0, 0], 1)), ..member("a", 1) };
    for update in [nameless, spaced, nobody, contrary, nowhere] {
        let (datagram, _) = encode_fitting(&message(Body::Gossip, vec![update]), 1400);
        assert!(decode(&datagram).is_err());
    }
}
