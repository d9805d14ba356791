//! Decoding of link frames.

use super::merge::MERGED_CHANGES_MAX;
use super::{
    Challenge, Fetch, Hello, Item, Offer, Outcome, ROUTE_RANGES, ReplySource, Request, RequestKind,
    Validity, Welcome, packed,
};
use crate::arena::Arena;
use crate::database::Database;
use crate::framing;
use crate::ids::{ClusterId, Era, NodeId, Slot, Term, Version};
use crate::limits::VOTERS_MAX;
use crate::peer_capnp as wire;
use crate::slot_message::{
    Body, Change, ChangeKind, Changes, Config, DiskInfo, Route, SlotMessage,
};
use crate::time::Moment;

/// A violation of the link protocol. It is always the sender's fault, and closes the link.
#[derive(Debug, thiserror::Error)]
pub enum Malformed {
    /// Not Cap'n Proto, or beyond the reader's limits.
    #[error("not a readable message: {0}")]
    Encoding(#[from] capnp::Error),
    /// A variant that this version does not know and cannot skip.
    #[error("a message of an unknown kind ({0})")]
    Kind(u16),
    /// A slot number past the last.
    #[error("slot {0} does not exist")]
    Slot(u16),
    /// A list longer than the protocol allows.
    #[error("{count} entries in a list exceed the limit of {max}")]
    TooMany {
        /// The announced count.
        count: u32,
        /// The limit.
        max: usize,
    },
    /// An implausibly high term, era, sequence number or database number.
    #[error("the number {0} is implausibly high")]
    Number(u64),
    /// Text that is not UTF-8.
    #[error("text that is not UTF-8")]
    Text(#[from] std::str::Utf8Error),
}

impl From<capnp::NotInSchema> for Malformed {
    fn from(unknown: capnp::NotInSchema) -> Self {
        Self::Kind(unknown.0)
    }
}

/// Records that no follower can decode. Replaces a change of a kind that this version does not
/// know. No record begins with this byte. A change must not be skipped, and a follower that cannot
/// decode records gets a snapshot.
const UNKNOWN_CHANGE_RECORDS: &[u8] = &[0];

/// Decodes one whole frame and passes each item to `take`, in order. Records are copied into
/// `arena`. Items of an unknown kind are skipped: their sender is newer, and copes without a reply.
///
/// # Errors
///
/// The frame is malformed. Items before the error have been passed on: close the link.
pub fn read(
    frame: &[u8],
    arena: &mut Arena,
    mut take: impl FnMut(Item<'_>),
) -> Result<(), Malformed> {
    let message = framing::open(frame)?;
    let Ok(variant) = message.get_root::<wire::frame::Reader<'_>>()?.which() else { return Ok(()) };
    match variant {
        wire::frame::Hello(hello) => {
            let hello = hello?;
            let relay_to = NodeId(read_id(hello.get_relay_to()?));
            take(Item::Hello { hello: read_hello(hello)?, relay_to });
        }
        wire::frame::Challenge(challenge) => take(Item::Challenge(read_challenge(challenge?)?)),
        wire::frame::Proof(mac) => take(Item::Proof(read_id(mac?))),
        wire::frame::Welcome(welcome) => take(Item::Welcome(read_welcome(welcome?)?)),
        wire::frame::Refuse(why) => take(Item::Refuse(why?.to_str()?)),
        wire::frame::Clock(_) => {}
        wire::frame::Batch(batch) => {
            let unpacked;
            let mut batch = batch?;
            if batch.has_packed() {
                unpacked = packed::open(batch.get_packed()?)?;
                let inner = unpacked.get_root::<wire::frame::Reader<'_>>()?.which();
                let Ok(wire::frame::Batch(inner)) = inner else { return Ok(()) };
                batch = inner?;
            }
            read_batch(batch, arena, &mut take)?;
        }
    }
    Ok(())
}

fn read_hello(hello: wire::hello::Reader<'_>) -> Result<Hello, Malformed> {
    Ok(Hello {
        cluster: ClusterId(read_id(hello.get_cluster()?)),
        from: NodeId(read_id(hello.get_from()?)),
        to: NodeId(read_id(hello.get_to()?)),
        shard: hello.get_shard(),
        bulk: hello.get_bulk(),
        protocol: (hello.get_protocol_min(), hello.get_protocol_max()),
        features: hello.get_features(),
        nonce: read_id(hello.get_nonce()?),
    })
}

fn read_challenge(challenge: wire::challenge::Reader<'_>) -> Result<Challenge, Malformed> {
    Ok(Challenge {
        nonce: read_id(challenge.get_nonce()?),
        mac: read_id(challenge.get_mac()?),
        former_mac: read_id(challenge.get_former_mac()?),
    })
}

fn read_welcome(welcome: wire::welcome::Reader<'_>) -> Result<Welcome, Malformed> {
    Ok(Welcome {
        from: NodeId(read_id(welcome.get_from()?)),
        protocol: welcome.get_protocol(),
        features: welcome.get_features(),
    })
}

/// Passes on routes, slot messages, a prefetch hint per request, requests, replies, offers,
/// fetches, chunks and route digests, in that order. Skips slot messages and requests of an unknown
/// kind; a reply of an unknown kind becomes `Unknown`.
fn read_batch(
    batch: wire::batch::Reader<'_>,
    arena: &mut Arena,
    take: &mut impl FnMut(Item<'_>),
) -> Result<(), Malformed> {
    for route in batch.get_routes()? {
        take(Item::Route(read_route(route)?));
    }
    arena.rewind();
    for message in batch.get_slots()? {
        let Ok(body) = message.which() else { continue };
        let disk = read_disk_info(message, &body)?;
        take(Item::Slot(read_slot_message(message, body, arena)?, disk));
    }
    let requests = batch.get_requests()?;
    for request in requests {
        take(Item::Coming(read_slot(request.get_slot())?, request.get_body()?));
    }
    for request in requests {
        let Ok(kind) = request.get_kind() else { continue };
        let validity =
            Validity { term: Term(request.get_term()), deadline: Moment(request.get_deadline()) };
        let request = Request {
            id: request.get_id(),
            slot: read_slot(request.get_slot())?,
            kind: match kind {
                wire::request::Kind::Command | wire::request::Kind::FollowerRead => {
                    RequestKind::Command
                }
                wire::request::Kind::Unit => RequestKind::Unit,
                wire::request::Kind::Sweep => RequestKind::Sweep,
            },
            database: Database::of_node(request.get_database())
                .ok_or(Malformed::Number(request.get_database().into()))?,
            resp3: request.get_resp3(),
            fence: request.get_fence(),
            patience_ms: request.get_patience_ms(),
            body: request.get_body()?,
        };
        let is_follower_read = kind == wire::request::Kind::FollowerRead;
        take(Item::Request { request, validity, is_follower_read });
    }
    for reply in batch.get_replies()? {
        let (outcome, reply_source) = read_reply(reply)?;
        take(Item::Reply(reply.get_id(), outcome, reply_source));
    }
    for offer in batch.get_offers()? {
        take(Item::Offer(Offer { id: offer.get_id(), bytes: offer.get_bytes() }));
    }
    for fetch in batch.get_fetches()? {
        take(Item::Fetch(Fetch { id: fetch.get_id(), wanted: fetch.get_wanted() }));
    }
    for part in batch.get_parts()? {
        take(Item::Part(part.get_id(), part.get_bytes()?));
    }
    let digests = batch.get_route_digests()?;
    if !digests.is_empty() {
        check_count(digests.len(), ROUTE_RANGES)?;
        let mut all = Box::new([0; ROUTE_RANGES]);
        all.iter_mut().zip(digests).for_each(|(to, from)| *to = from);
        take(Item::RouteDigests(all));
    }
    Ok(())
}

#[inline]
fn read_reply(reply: wire::reply::Reader<'_>) -> Result<(Outcome<'_>, ReplySource), Malformed> {
    let outcome = match reply.which() {
        Ok(wire::reply::Done(body)) => Outcome::Done(body?),
        Ok(wire::reply::Bounced(route)) => Outcome::Bounced(read_route(route?)?),
        Ok(wire::reply::Unknown(())) | Err(_) => Outcome::Unknown,
    };
    let reply_source = match reply.get_source() {
        Ok(wire::reply::Source::Command) => ReplySource::Command,
        Ok(wire::reply::Source::Cluster) => ReplySource::Cluster,
        Ok(wire::reply::Source::Unstated) | Err(_) => ReplySource::Unstated,
    };
    Ok((outcome, reply_source))
}

#[inline]
fn read_slot_message(
    message: wire::slot_message::Reader<'_>,
    body: wire::slot_message::WhichReader<'_>,
    arena: &mut Arena,
) -> Result<SlotMessage, Malformed> {
    use wire::slot_message as w;
    let term = read_term(message.get_term())?;
    let body = match body {
        w::Append(append) => {
            let append = append?;
            let list = append.get_changes()?;
            let mut changes = Changes::with_capacity(MERGED_CHANGES_MAX.min(list.len() as usize));
            for change in list {
                changes.push(read_change(change, arena)?);
            }
            Body::Append {
                prev: read_version(append.get_prev()?)?,
                committed: read_version(append.get_committed()?)?,
                changes,
            }
        }
        w::Follow(follow) => read_short_append(term, follow, arena)?,
        w::Ack(ack) => Body::Ack {
            last: validated_version(ack.get_last_term(), ack.get_last_seq())?,
            member: true,
            epoch: ack.get_epoch(),
            config: ack.get_config(),
        },
        w::Absent(()) => Body::NOT_HELD,
        w::Open(open) => {
            let open = open?;
            Body::Open { snapshot: open.get_snapshot(), ring: open.get_ring() }
        }
        w::Piece(piece) => {
            let piece = piece?;
            Body::Piece {
                snapshot: piece.get_snapshot(),
                records: arena.keep(piece.get_records()?),
            }
        }
        w::Close(close) => {
            let close = close?;
            Body::Close {
                snapshot: close.get_snapshot(),
                last: read_version(close.get_last()?)?,
                committed: read_version(close.get_committed()?)?,
                config: read_config(close.get_config()?)?,
            }
        }
        w::Stand(last) => Body::Stand(read_version(last?)?),
        w::Canvass(canvass) => {
            let canvass = canvass?;
            Body::Canvass {
                pre: canvass.get_pre(),
                last: read_version(canvass.get_last()?)?,
                given_up: read_term(canvass.get_given_up())?,
            }
        }
        w::Vote(pre) => Body::Vote { pre },
        w::Dismiss(version) => Body::Dismiss(version),
        w::Inquire(term) => Body::Inquire(read_term(term)?),
        w::Released(term) => Body::Released(read_term(term)?),
    };
    Ok(SlotMessage {
        slot: read_slot(message.get_slot())?,
        era: read_era(message.get_era())?,
        term,
        body,
    })
}

/// Decodes what a message adds for durable voters. Of an unknown kind, only the durable position of
/// an acknowledgement is read.
#[inline]
fn read_disk_info(
    message: wire::slot_message::Reader<'_>,
    body: &wire::slot_message::WhichReader<'_>,
) -> Result<DiskInfo, Malformed> {
    Ok(match message.get_disk() {
        Ok(wire::DiskInfo::None) => DiskInfo::None,
        Ok(wire::DiskInfo::FsyncRequest) => DiskInfo::FsyncRequest,
        Ok(wire::DiskInfo::MayHaveForgotten) => DiskInfo::MayHaveForgotten,
        Ok(wire::DiskInfo::VotesSeparately) => DiskInfo::VotesSeparately,
        kind => match body {
            wire::slot_message::Ack(ack) if kind == Ok(wire::DiskInfo::Checksum) => {
                DiskInfo::Checksum(ack.get_durable())
            }
            wire::slot_message::Ack(ack) => DiskInfo::Position {
                durable: Version::unpacked(ack.get_durable()),
                applied_counts: kind == Ok(wire::DiskInfo::AppliedCounts),
            },
            wire::slot_message::Close(close) if kind == Ok(wire::DiskInfo::ElectedAt) => {
                DiskInfo::ElectedAt(Version::unpacked(close.clone()?.get_elected_at()))
            }
            _ => DiskInfo::None,
        },
    })
}

/// Decodes the short form of an append, with the single change that most appends have.
#[inline]
fn read_short_append(
    term: Term,
    follow: wire::slot_message::follow::Reader<'_>,
    arena: &mut Arena,
) -> Result<Body, Malformed> {
    let kind = ChangeKind::Data(arena.keep(follow.get_records()?));
    let change = Change { version: validated_version(term.0, follow.get_seq())?, kind };
    Ok(Body::Append {
        prev: validated_version(follow.get_prev_term(), follow.get_prev_seq())?,
        committed: validated_version(follow.get_committed_term(), follow.get_committed_seq())?,
        changes: Changes::from_buf([change]),
    })
}

/// Decodes one replicated change. A change of an unknown kind becomes undecodable records, so that
/// the follower gets a snapshot.
fn read_change(change: wire::change::Reader<'_>, arena: &mut Arena) -> Result<Change, Malformed> {
    let kind = match change.which() {
        Ok(wire::change::Empty(())) => ChangeKind::Empty,
        Ok(wire::change::Data(records)) => ChangeKind::Data(arena.keep(records?)),
        Ok(wire::change::Config(config)) => ChangeKind::Config(read_config(config?)?),
        Err(_) => ChangeKind::Data(arena.keep(UNKNOWN_CHANGE_RECORDS)),
    };
    Ok(Change { version: read_version(change.get_version()?)?, kind })
}

/// Decodes the voters and learners of a slot. Fails if there are more than `VOTERS_MAX + 1` voters,
/// or learners.
fn read_config(config: wire::config::Reader<'_>) -> Result<Config, Malformed> {
    let ids = |list: capnp::struct_list::Reader<'_, wire::id::Owned>| {
        // One more than a stable group has, since members change one at a time.
        check_count(list.len(), VOTERS_MAX + 1)?;
        Ok::<_, Malformed>(list.iter().map(|id| NodeId(read_id(id))).collect())
    };
    Ok(Config {
        version: config.get_version(),
        voters: ids(config.get_voters()?)?,
        learners: ids(config.get_learners()?)?,
    })
}

fn read_route(route: wire::route::Reader<'_>) -> Result<Route, Malformed> {
    Ok(Route {
        slot: read_slot(route.get_slot())?,
        era: read_era(route.get_era())?,
        term: read_term(route.get_term())?,
        leader: NodeId(read_id(route.get_leader()?)),
    })
}

#[inline]
fn read_slot(number: u16) -> Result<Slot, Malformed> {
    Slot::new(number).ok_or(Malformed::Slot(number))
}

/// Accepts only a term that leaves room for later elections: incrementing must never overflow.
#[inline]
fn read_term(term: u32) -> Result<Term, Malformed> {
    let term_max = Term::MAX.0 / 2;
    if term > term_max { Err(Malformed::Number(u64::from(term))) } else { Ok(Term(term)) }
}

/// Converts a number from the wire to an era. Refuses an era in the upper half of the range, so
/// that later eras cannot overflow.
#[inline]
fn read_era(era: u64) -> Result<Era, Malformed> {
    if era > u64::MAX / 2 { Err(Malformed::Number(era)) } else { Ok(Era(era)) }
}

/// Decodes a version. Refuses a term or sequence number in the upper half of its range.
fn read_version(from: wire::version::Reader<'_>) -> Result<Version, Malformed> {
    validated_version(from.get_term(), from.get_seq())
}

/// Builds a version from a term and a sequence number on the wire. Refuses a term or sequence
/// number in the upper half of its range.
#[inline]
fn validated_version(term: u32, seq: u64) -> Result<Version, Malformed> {
    if seq >= 1 << 39 {
        return Err(Malformed::Number(seq));
    }
    Ok(Version { term: read_term(term)?, seq })
}

/// Joins the two halves of a 128-bit number: a node or cluster id, a nonce or a MAC.
pub(crate) fn read_id(id: wire::id::Reader<'_>) -> u128 {
    (u128::from(id.get_high()) << 64) | u128::from(id.get_low())
}

fn check_count(count: u32, max: usize) -> Result<(), Malformed> {
    if count as usize > max { Err(Malformed::TooMany { count, max }) } else { Ok(()) }
}
