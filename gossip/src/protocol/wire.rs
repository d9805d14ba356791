//! Encoding and decoding of messages as packed Cap'n Proto. Most of an update is zeros and
//! pointers, so packing fits twice as many into a datagram.

use std::net::{IpAddr, SocketAddr};

use capnp::message::{Builder, HeapAllocator, Reader, ReaderOptions};
use capnp::serialize::OwnedSegments;
use capnp::serialize_packed;
use piccolo_schema::gossip_capnp as wire;
use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::locator::{Locator, LocatorRequest};
use piccolo_schema::peer_capnp::id;
use piccolo_schema::time::Moment;

use super::clock::ClockReading;
use super::credentials::Credentials;
use super::leave::{LeaveAnswer, LeaveMessage, LeaveRequest};
use super::message::{
    Ballot, Body, HeartbeatMessage, HeartbeatQuery, HeartbeatReply, Join, Message, Refusal,
};
use super::reject::Malformed;
use super::report::Report;
use crate::member::{
    ACCUSERS_MAX, Member, State, TextFault, check_name, check_zone, is_unicast_destination,
};
use crate::table::DIGEST_RANGES;
use crate::takeovers::NameFault;

/// Maximum number of updates in a datagram: more of the shortest than 1400 bytes can hold.
const UPDATES_MAX: u32 = 64;

/// Words of a message without updates. Range digests are the largest body.
const BASE_MESSAGE_CAPNP_WORDS: u32 = 96;

/// Words of a typical update.
const TYPICAL_UPDATE_CAPNP_WORDS: u32 = 40;

/// Traversal limit for one datagram, in words. Packed zeros expand up to a thousandfold, and no
/// valid message needs as much.
const TRAVERSAL_WORDS_MAX: usize = 8 << 10;

/// Encodes a message with as many of its updates, in order, as fit into `bytes_max`. Returns the
/// datagram and the number of updates in it.
pub(crate) fn encode_fitting(message: &Message, bytes_max: usize) -> (Vec<u8>, usize) {
    let mut count = message.updates.len().min(UPDATES_MAX as usize);
    loop {
        let datagram = encode(message, count);
        if datagram.len() <= bytes_max || count == 0 {
            return (datagram, count);
        }
        count = (count * bytes_max / datagram.len()).min(count - 1);
    }
}

/// Packs a message with its first `count` updates. A short heartbeat has only its body.
fn encode(message: &Message, count: usize) -> Vec<u8> {
    // The default first segment is 8 KiB of zeros, and most datagrams take a tenth of it.
    let words = BASE_MESSAGE_CAPNP_WORDS + count as u32 * TYPICAL_UPDATE_CAPNP_WORDS;
    let mut builder = Builder::new(HeapAllocator::new().first_segment_words(words));
    let datagram = builder.init_root::<wire::datagram::Builder<'_>>();
    if matches!(message.body, Body::ShortHeartbeat { .. }) {
        write_body(datagram, &message.body);
    } else {
        write_message(datagram, message, count);
    }
    pack(&builder)
}

pub(super) fn pack(builder: &Builder<HeapAllocator>) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(512);
    if let Err(error) = serialize_packed::write_message(&mut bytes, builder) {
        unreachable!("writing into memory failed: {error}");
    }
    bytes
}

/// Fills in a datagram: its ids, the sender's name, the body, and the first `count` updates.
fn write_message(mut datagram: wire::datagram::Builder<'_>, message: &Message, count: usize) {
    write_id(datagram.reborrow().init_cluster(), message.cluster.0);
    write_id(datagram.reborrow().init_from(), message.from.0);
    datagram.set_from_name(message.from_name.as_str());
    write_id(datagram.reborrow().init_to(), message.to.0);
    write_body(datagram.reborrow(), &message.body);
    message.credentials.write(datagram.reborrow(), message.from);
    let mut updates = datagram.init_updates(count as u32);
    for (index, member) in message.updates.iter().take(count).enumerate() {
        write_member(updates.reborrow().get(index as u32), member);
    }
}

/// Writes the short form, which truncates times to milliseconds and holds a 32-bit epoch.
fn write_short_heartbeat(
    mut to: wire::beat::Builder<'_>,
    pair: u64,
    beat: &HeartbeatMessage,
    clock: Option<ClockReading>,
    report: Option<&Report>,
) {
    to.set_pair(pair);
    if let Some(clock) = clock {
        clock.write(to.reborrow().init_clock());
    }
    if let Some(HeartbeatQuery { sent, asks, .. }) = beat.question {
        to.set_sent(sent.0 / 1000);
        to.set_asks(asks);
        if let Some(report) = report {
            report.write(to.reborrow().init_report());
        }
    }
    if let Some(HeartbeatReply { sent, epoch }) = beat.answer {
        to.set_answers(sent.0 / 1000);
        // Never saturates: the caller stores epochs in 24 bits.
        to.set_epoch(u32::try_from(epoch).unwrap_or(u32::MAX));
    }
}

fn write_body(mut to: wire::datagram::Builder<'_>, body: &Body) {
    match *body {
        Body::Ping(sequence) => to.set_ping(sequence),
        Body::Ack { sequence, by } => {
            let mut ack = to.init_ack();
            ack.set_sequence(sequence);
            write_id(ack.init_by(), by.0);
        }
        Body::Nack(sequence) => to.set_nack(sequence),
        Body::PingRequest { sequence, target, address } => {
            let mut request = to.init_ping_request();
            request.set_sequence(sequence);
            write_id(request.reborrow().init_target(), target.0);
            write_address(request.init_address(), address);
        }
        Body::Join(ref join) => write_join(to.init_join(), join),
        Body::Welcome(ref locator) => {
            to.set_welcome(());
            if !locator.is_plain() {
                to.set_locator(locator.encode().as_bytes());
            }
        }
        Body::Refuse(ref refusal) => write_refusal(to, refusal),
        Body::RefuseName(NameFault::Reserved) => to.set_name_reserved(()),
        Body::RefuseName(NameFault::RolledBack) => to.set_rolled_back(()),
        Body::ConfirmRollback => to.set_confirm_rollback(()),
        Body::Gossip => to.set_gossip(()),
        Body::WrongId => to.set_mismatch(()),
        Body::Digest(digest) => to.set_digest(digest),
        Body::RangeDigests { ref digests, is_reply } => {
            let mut ranges = to.init_ranges();
            ranges.set_answer(is_reply);
            let mut list = ranges.init_digests(digests.len() as u32);
            for (index, digest) in digests.iter().enumerate() {
                list.set(index as u32, *digest);
            }
        }
        Body::Table => to.set_table(()),
        Body::LongHeartbeat { sent, requests_lease, ref report } => {
            let mut heartbeat = to.init_heartbeat();
            heartbeat.set_sent(sent.0);
            heartbeat.set_asks(requests_lease);
            report.write(heartbeat.init_report());
        }
        Body::LongHeartbeatReply { sent, epoch, clock, is_grant_long } => {
            let mut support = to.init_support();
            support.set_sent(sent.0);
            support.set_epoch(epoch);
            support.set_long_grant(is_grant_long);
            if let Some(clock) = clock {
                clock.write(support.init_clock());
            }
        }
        Body::MembershipClaim(reachable) => to.set_claimed(reachable),
        Body::ReportRequest(member) => write_id(to.init_report_request(), member.0),
        Body::RelayedReport { member, ref report } => {
            let mut to = to.init_relayed_report();
            write_id(to.reborrow().init_member(), member.0);
            report.write(to.init_report());
        }
        Body::Leave(LeaveMessage::Request(ref request)) => request.write(to.init_leave_request()),
        Body::Leave(LeaveMessage::Answer(ref answer)) => answer.write(to.init_leave_answer()),
        Body::ShortHeartbeat { pair_tag, ref beat, clock, ref report, is_grant_long } => {
            let mut to = to.init_beat();
            to.set_long_grant(is_grant_long);
            write_short_heartbeat(to, pair_tag, beat, clock, report.as_deref());
        }
    }
}

fn write_refusal(to: wire::datagram::Builder<'_>, refusal: &Refusal) {
    let mut to = to.init_refuse();
    match *refusal {
        Refusal::Locator(ref locator) => to.set_locator(locator.encode().as_bytes()),
        Refusal::NameTaken(by) => write_address(to.init_name_taken(), by),
        Refusal::StaleGeneration(generation) => to.set_stale(generation),
        Refusal::Version((oldest, newest)) => {
            let mut versions = to.init_version();
            versions.set_oldest(oldest);
            versions.set_newest(newest);
        }
        Refusal::Full(members) => to.set_full(members),
        Refusal::NotInRoster => to.set_unlisted(()),
        Refusal::ClusterName { ref name, is_serving } => {
            to.set_cluster_name(name.as_str());
            to.set_serving(is_serving);
        }
        Refusal::Password { is_serving } => {
            to.set_password(());
            to.set_serving(is_serving);
        }
    }
}

fn write_join(mut to: wire::join::Builder<'_>, join: &Join) {
    to.set_answer(join.is_reply);
    if join.wanted_cluster.is_some() {
        write_id(to.reborrow().init_wanted(), join.wanted_cluster.0);
    }
    if !join.accepted_locator.is_plain() {
        to = to.init_hidden();
        to.set_locator(join.accepted_locator.encode().as_bytes());
    }
    if join.locator_request != LocatorRequest::exactly(Locator::plain()) {
        to.set_request(join.locator_request.encode().as_bytes());
    }
    to.set_expect(join.expected_nodes);
    write_ballot(to.reborrow().init_promised(), join.promised);
    if let Some((ballot, cluster)) = join.accepted {
        write_ballot(to.reborrow().init_accepted(), ballot);
        write_id(to.reborrow().init_cluster(), cluster.0);
    }
    if let Some(cluster) = join.proposed {
        write_id(to.reborrow().init_proposed(), cluster.0);
    }
}

fn write_ballot(mut to: wire::ballot::Builder<'_>, ballot: Ballot) {
    to.set_round(ballot.round);
    write_id(to.init_node(), ballot.node.0);
}

fn write_member(mut to: wire::update::Builder<'_>, member: &Member) {
    to.set_name(member.name.as_str());
    write_id(to.reborrow().init_id(), member.id.0);
    to.set_generation(member.generation);
    to.set_incarnation(member.incarnation);
    to.set_state(state_to_wire(member.state));
    to.set_said(state_to_wire(member.said));
    write_address(to.reborrow().init_peer(), member.peer);
    write_address(to.reborrow().init_client(), member.client);
    write_address(to.reborrow().init_cluster_client(), member.cluster_client);
    write_address(to.reborrow().init_admin(), member.admin);
    to.set_zone(member.zone.as_str());
    to.set_weight(member.weight);
    to.set_shards(member.shards);
    to.set_copies(member.copies);
    to.set_returns(member.returns);
    to.set_protocol_min(member.protocol.0);
    to.set_protocol_max(member.protocol.1);
    to.set_features(member.features);
    let mut accusers = to.init_accusers(member.accusers.len() as u32);
    for (index, accuser) in member.accusers.iter().enumerate() {
        write_id(accusers.reborrow().get(index as u32), accuser.0);
    }
}

fn state_to_wire(state: State) -> wire::State {
    match state {
        State::Joining => wire::State::Joining,
        State::Alive => wire::State::Alive,
        State::Leaving => wire::State::Leaving,
        State::Suspect => wire::State::Suspect,
        State::Dead => wire::State::Dead,
        State::Left => wire::State::Left,
    }
}

fn write_address(mut to: wire::address::Builder<'_>, address: SocketAddr) {
    match address.ip() {
        IpAddr::V4(ip) => to.set_ip(&ip.octets()),
        IpAddr::V6(ip) => to.set_ip(&ip.octets()),
    }
    to.set_port(address.port());
}

pub(super) fn write_id(mut to: id::Builder<'_>, id: u128) {
    to.set_high((id >> 64) as u64);
    to.set_low(id as u64);
}

/// Decodes one datagram. No part of a malformed datagram is used.
///
/// # Errors
///
/// What is wrong with it.
pub(crate) fn decode(datagram: &[u8]) -> Result<Message, Malformed> {
    let reader = unpack(datagram)?;
    let message = reader.get_root::<wire::datagram::Reader<'_>>()?;
    if matches!(message.which(), Ok(wire::datagram::Which::Beat(_))) {
        return Ok(message_without_ids(read_body(message)?));
    }
    let from = NodeId(read_id(message.get_from()?));
    if !from.is_some() {
        return Err(Malformed::NoId);
    }
    Ok(Message {
        cluster: ClusterId(read_id(message.get_cluster()?)),
        from,
        from_name: read_name(message.get_from_name()?)?,
        to: NodeId(read_id(message.get_to()?)),
        updates: read_updates(message)?,
        body: read_body(message)?,
        credentials: Credentials::read(message, from)?,
    })
}

/// Unpacks a datagram that holds exactly one message.
pub(super) fn unpack(mut datagram: &[u8]) -> Result<Reader<OwnedSegments>, Malformed> {
    let mut options = ReaderOptions::new();
    options.traversal_limit_in_words(Some(TRAVERSAL_WORDS_MAX)).nesting_limit(8);
    let reader = serialize_packed::read_message(&mut datagram, options)?;
    if !datagram.is_empty() {
        return Err(Malformed::Encoding);
    }
    Ok(reader)
}

/// A message without ids or name, which `Gossip::resolve_short_heartbeat` fills in.
const fn message_without_ids(body: Body) -> Message {
    let (cluster, from, to) = (ClusterId::NONE, NodeId::NONE, NodeId::NONE);
    let credentials = Credentials { name: None, proofs: None, accepted: None };
    Message { cluster, from, from_name: String::new(), to, updates: Vec::new(), body, credentials }
}

/// Reads the short form. Times are in milliseconds; zero means that the request or reply is absent.
fn read_short_heartbeat(beat: wire::beat::Reader<'_>) -> Result<Body, Malformed> {
    let report =
        if beat.has_report() { Some(Box::new(Report::read(beat.get_report()?))) } else { None };
    let moment = |millis: u64| (millis > 0).then_some(Moment(millis.saturating_mul(1000)));
    let (asks, has_report) = (beat.get_asks(), report.is_some());
    let question = moment(beat.get_sent()).map(|sent| HeartbeatQuery { sent, asks, has_report });
    let epoch = u64::from(beat.get_epoch());
    let answer = moment(beat.get_answers()).map(|sent| HeartbeatReply { sent, epoch });
    Ok(Body::ShortHeartbeat {
        pair_tag: beat.get_pair(),
        is_grant_long: beat.get_long_grant(),
        beat: Box::new(HeartbeatMessage { question, answer }),
        report,
        clock: beat.has_clock().then_some(ClockReading::read(beat.get_clock()?)),
    })
}

/// Reads the body. An unknown message type reads as `Body::Gossip`, so its updates still count.
fn read_body(message: wire::datagram::Reader<'_>) -> Result<Body, Malformed> {
    use wire::datagram::Which;
    // Forward compatibility: an unknown message type still delivers its updates.
    let Ok(which) = message.which() else { return Ok(Body::Gossip) };
    Ok(match which {
        Which::Ping(sequence) => Body::Ping(sequence),
        Which::Ack(ack) => {
            let ack = ack?;
            Body::Ack { sequence: ack.get_sequence(), by: NodeId(read_id(ack.get_by()?)) }
        }
        Which::Nack(sequence) => Body::Nack(sequence),
        Which::PingRequest(request) => {
            let request = request?;
            Body::PingRequest {
                sequence: request.get_sequence(),
                target: NodeId(read_id(request.get_target()?)),
                address: read_unicast_address(request.get_address()?)?,
            }
        }
        Which::Join(join) => Body::Join(read_join(join?)?),
        Which::Welcome(()) => Body::Welcome(read_locator(message.get_locator()?)?),
        Which::Refuse(refuse) => Body::Refuse(read_refusal(refuse?)?),
        Which::NameReserved(()) => Body::RefuseName(NameFault::Reserved),
        Which::RolledBack(()) => Body::RefuseName(NameFault::RolledBack),
        Which::ConfirmRollback(()) => Body::ConfirmRollback,
        Which::Gossip(()) => Body::Gossip,
        Which::Mismatch(()) => Body::WrongId,
        Which::Digest(digest) => Body::Digest(digest),
        Which::Ranges(ranges) => read_ranges(ranges?)?,
        Which::Table(()) => Body::Table,
        Which::Heartbeat(heartbeat) => {
            let heartbeat = heartbeat?;
            let (sent, requests_lease) = (Moment(heartbeat.get_sent()), heartbeat.get_asks());
            Body::LongHeartbeat {
                sent,
                requests_lease,
                report: Box::new(Report::read(heartbeat.get_report()?)),
            }
        }
        Which::Support(support) => {
            let support = support?;
            Body::LongHeartbeatReply {
                sent: Moment(support.get_sent()),
                epoch: support.get_epoch(),
                is_grant_long: support.get_long_grant(),
                clock: support.has_clock().then_some(ClockReading::read(support.get_clock()?)),
            }
        }
        Which::Claimed(reachable) => Body::MembershipClaim(reachable),
        Which::ReportRequest(member) => Body::ReportRequest(NodeId(read_id(member?))),
        Which::RelayedReport(relayed) => {
            let relayed = relayed?;
            let report = Box::new(Report::read(relayed.get_report()?));
            Body::RelayedReport { member: NodeId(read_id(relayed.get_member()?)), report }
        }
        Which::LeaveRequest(it) => Body::Leave(LeaveMessage::Request(LeaveRequest::read(it?)?)),
        Which::LeaveAnswer(it) => Body::Leave(LeaveMessage::Answer(LeaveAnswer::read(it?)?)),
        Which::Beat(beat) => read_short_heartbeat(beat?)?,
    })
}

fn read_refusal(refuse: wire::refuse::Reader<'_>) -> Result<Refusal, Malformed> {
    let is_serving = refuse.get_serving();
    Ok(match refuse.which()? {
        wire::refuse::NameTaken(by) => Refusal::NameTaken(read_unicast_address(by?)?),
        wire::refuse::Stale(generation) => Refusal::StaleGeneration(generation),
        wire::refuse::Version(versions) => {
            let versions = versions?;
            Refusal::Version((versions.get_oldest(), versions.get_newest()))
        }
        wire::refuse::Full(members) => Refusal::Full(members),
        wire::refuse::Unlisted(()) => Refusal::NotInRoster,
        wire::refuse::Locator(text) => Refusal::Locator(read_locator(text?)?),
        wire::refuse::ClusterName(name) => {
            Refusal::ClusterName { name: read_name(name?)?, is_serving }
        }
        wire::refuse::Password(()) => Refusal::Password { is_serving },
    })
}

/// Reads an anti-entropy message with one digest per range of the member table.
fn read_ranges(ranges: wire::ranges::Reader<'_>) -> Result<Body, Malformed> {
    let list = ranges.get_digests()?;
    let mut digests = Box::new([0; DIGEST_RANGES]);
    if list.len() as usize != digests.len() {
        return Err(Malformed::Ranges { count: list.len() });
    }
    for (index, digest) in digests.iter_mut().enumerate() {
        *digest = list.get(index as u32);
    }
    Ok(Body::RangeDigests { digests, is_reply: ranges.get_answer() })
}

fn read_join(outer: wire::join::Reader<'_>) -> Result<Join, Malformed> {
    let join = if outer.has_hidden() { outer.get_hidden()? } else { outer };
    let accepted = read_ballot(join.get_accepted()?)?;
    let cluster = ClusterId(read_id(join.get_cluster()?));
    let proposed = ClusterId(read_id(join.get_proposed()?));
    Ok(Join {
        expected_nodes: join.get_expect(),
        is_reply: outer.get_answer(),
        promised: read_ballot(join.get_promised()?)?,
        accepted: (accepted.round > 0 && cluster.is_some()).then_some((accepted, cluster)),
        proposed: proposed.is_some().then_some(proposed),
        wanted_cluster: ClusterId(read_id(outer.get_wanted()?)),
        accepted_locator: read_locator(join.get_locator()?)?,
        locator_request: match join.get_request()? {
            [] => LocatorRequest::exactly(Locator::plain()),
            text => LocatorRequest::decode(text).ok_or(Malformed::Encoding)?,
        },
    })
}

fn read_locator(text: &[u8]) -> Result<Locator, Malformed> {
    match text {
        [] => Ok(Locator::default()),
        text => Locator::decode(text).ok_or(Malformed::Encoding),
    }
}

fn read_ballot(ballot: wire::ballot::Reader<'_>) -> Result<Ballot, Malformed> {
    Ok(Ballot { round: ballot.get_round(), node: NodeId(read_id(ballot.get_node()?)) })
}

/// Reads the updates, skipping those with an unknown state. Any other invalid update is an error.
fn read_updates(message: wire::datagram::Reader<'_>) -> Result<Vec<Member>, Malformed> {
    let updates = message.get_updates()?;
    if updates.len() > UPDATES_MAX {
        return Err(Malformed::TooMany { count: updates.len() });
    }
    // Forward compatibility: an update with an unknown state does not invalidate the others.
    updates.iter().filter(|update| update.get_state().is_ok()).map(read_member).collect()
}

/// Reads one update, and validates its name, zone, id, addresses, accusers and states.
fn read_member(update: wire::update::Reader<'_>) -> Result<Member, Malformed> {
    let zone = update.get_zone()?.to_str().map_err(|_| TextFault::NotPrintable);
    let zone = zone.and_then(|zone| check_zone(zone).map(|()| zone.to_owned()));
    let member = Member {
        name: read_name(update.get_name()?)?,
        id: NodeId(read_id(update.get_id()?)),
        generation: update.get_generation(),
        incarnation: update.get_incarnation(),
        state: read_state(update.get_state()?),
        said: read_state(update.get_said()?),
        peer: read_unicast_address(update.get_peer()?)?,
        client: read_address(update.get_client()?)?,
        cluster_client: read_address(update.get_cluster_client()?)?,
        admin: read_address(update.get_admin()?)?,
        zone: zone.map_err(|fault| Malformed::Text { what: "zone", fault })?,
        weight: update.get_weight(),
        shards: update.get_shards(),
        copies: update.get_copies(),
        returns: update.get_returns(),
        protocol: (update.get_protocol_min(), update.get_protocol_max()),
        features: update.get_features(),
        accusers: read_accusers(update)?,
        since: Moment::default(),
    };
    if !member.id.is_some() {
        return Err(Malformed::NoId);
    }
    if is_state_consistent(&member) { Ok(member) } else { Err(Malformed::Update) }
}

fn read_accusers(update: wire::update::Reader<'_>) -> Result<Vec<NodeId>, Malformed> {
    let accusers = update.get_accusers()?;
    if accusers.len() > ACCUSERS_MAX {
        return Err(Malformed::TooMany { count: accusers.len() });
    }
    Ok(accusers.iter().map(|accuser| NodeId(read_id(accuser))).collect())
}

/// Other members may mark a member suspect, dead or removed. Any other state must be the one that
/// the member announced itself.
fn is_state_consistent(member: &Member) -> bool {
    let said = member.said < State::Suspect;
    match member.state {
        State::Suspect => said,
        State::Dead => said && member.accusers.is_empty(),
        State::Left => (said || member.said == State::Left) && member.accusers.is_empty(),
        state => member.said == state && member.accusers.is_empty(),
    }
}

fn read_state(state: wire::State) -> State {
    match state {
        wire::State::Joining => State::Joining,
        wire::State::Alive => State::Alive,
        wire::State::Leaving => State::Leaving,
        wire::State::Suspect => State::Suspect,
        wire::State::Dead => State::Dead,
        wire::State::Left => State::Left,
    }
}

pub(super) fn read_name(name: capnp::text::Reader<'_>) -> Result<String, Malformed> {
    let name = name.to_str().map_err(|_| TextFault::NotPrintable);
    name.and_then(|name| check_name(name).map(|()| name.to_owned()))
        .map_err(|fault| Malformed::Text { what: "name", fault })
}

/// Reads an address that this node may have to send to.
fn read_unicast_address(address: wire::address::Reader<'_>) -> Result<SocketAddr, Malformed> {
    let address = read_address(address)?;
    if is_unicast_destination(address) { Ok(address) } else { Err(Malformed::Update) }
}

fn read_address(address: wire::address::Reader<'_>) -> Result<SocketAddr, Malformed> {
    let ip = address.get_ip()?;
    let parsed = if let Ok(ip) = <[u8; 4]>::try_from(ip) {
        IpAddr::from(ip)
    } else if let Ok(ip) = <[u8; 16]>::try_from(ip) {
        IpAddr::from(ip)
    } else {
        return Err(Malformed::Address { bytes: ip.len() });
    };
    Ok(SocketAddr::new(parsed, address.get_port()))
}

pub(super) fn read_id(id: id::Reader<'_>) -> u128 {
    (u128::from(id.get_high()) << 64) | u128::from(id.get_low())
}

impl From<capnp::Error> for Malformed {
    fn from(_: capnp::Error) -> Self {
        Self::Encoding
    }
}

impl From<capnp::NotInSchema> for Malformed {
    fn from(unknown: capnp::NotInSchema) -> Self {
        Self::Kind(unknown.0)
    }
}

#[cfg(test)]
mod tests;
