//! Encoding of link frames.

mod long;

use std::ops::Range;

use capnp::message::{Builder, ScratchSpaceHeapAllocator};

use super::merge::merge_append;
use super::{
    Challenge, Fetch, Hello, Offer, Outcome, ROUTE_RANGES, ReplySource, Request, RequestKind,
    Validity, Welcome, packed,
};
use crate::database::Database;
use crate::framing;
use crate::ids::{NodeId, Slot, Term, Version};
use crate::limits::FRAME_BYTES_TARGET;
use crate::peer_capnp as wire;
use crate::slot_message::{Body, Change, ChangeKind, Config, DiskInfo, Route, SlotMessage};

/// The messages of one turn of a shard for one link, buffered until they are written as a frame.
#[derive(Debug, Default)]
pub struct Batch {
    /// The bodies of all buffered requests, replies and reply chunks, concatenated.
    body_buffer: Vec<u8>,
    requests: Vec<BufferedRequest>,
    /// The outcomes to send, each with the id of its request.
    replies: Vec<(u64, BufferedOutcome)>,
    /// The consensus messages for replicas on the peer.
    slot_messages: Vec<(SlotMessage, DiskInfo)>,
    /// The estimated encoded size of all `slot_messages` together.
    slot_message_bytes: usize,
    /// The slot leaders to announce to the peer.
    routes: Vec<Route>,
    /// The digests of this node's routes, one per slot range, if they are to be sent.
    route_digests: Option<Box<[u64; ROUTE_RANGES]>>,
    /// The announcements of long replies that wait here until the peer fetches them.
    reply_offers: Vec<Offer>,
    /// The decisions to fetch or decline long replies that the peer has offered.
    reply_fetches: Vec<Fetch>,
    /// Chunks of fetched long replies: the id of the request, and a range of `body_buffer`.
    reply_chunks: Vec<(u64, Range<usize>)>,
    /// The memory in which frames are built. Reusing it saves allocating and zeroing it each time.
    scratch: Vec<u8>,
}

/// The most scratch memory that a link retains: enough for a busy turn.
const RETAINED_SCRATCH_BYTES: usize = 256 << 10;

/// The header of a frame with one segment.
const FRAME_HEADER_BYTES: usize = 8;

/// A batch is packed only if it has at least this many slot messages and routes, and at most this
/// many bytes for each. Keys and values have few zero bytes.
const PACKED_ITEMS_MIN: usize = 4;
const PACKED_ITEM_BYTES_MAX: usize = 256;

/// A request to a peer that waits for the next frame. `body` is a range of a shared buffer.
#[derive(Debug)]
struct BufferedRequest {
    id: u64,
    slot: Slot,
    database: Database,
    kind: wire::request::Kind,
    resp3: bool,
    /// The requester's redirect round for this slot.
    fence: u32,
    /// The requester's remaining timeout.
    patience_ms: u16,
    validity: Validity,
    body: Range<usize>,
}

/// An `Outcome` that waits for the next frame, with its reply as a range of a shared buffer.
#[derive(Debug)]
enum BufferedOutcome {
    Done(Range<usize>, ReplySource),
    Bounced(Route),
    Unknown,
}

impl BufferedOutcome {
    /// An estimate of the encoded size: the body plus a fixed overhead.
    fn bytes(&self) -> usize {
        64 + match self {
            Self::Done(body, _) => body.len(),
            Self::Bounced(_) | Self::Unknown => 0,
        }
    }
}

/// A part of each list of a batch: the items of one frame, or those not yet written.
#[derive(Debug)]
struct Items<'a> {
    routes: &'a [Route],
    slot_messages: &'a [(SlotMessage, DiskInfo)],
    requests: &'a [BufferedRequest],
    replies: &'a [(u64, BufferedOutcome)],
    /// At most one item, which holds all digests.
    route_digests: &'a [Box<[u64; ROUTE_RANGES]>],
    offers: &'a [Offer],
    fetches: &'a [Fetch],
    chunks: &'a [(u64, Range<usize>)],
}

impl Items<'_> {
    /// Splits off the items of the next frame; `None` if nothing is left. The frame takes from
    /// each list what fits in `FRAME_BYTES_TARGET`, and at least one item.
    fn take_frame(&mut self) -> Option<Self> {
        let bytes = &mut 0;
        let frame = Self {
            routes: take(&mut self.routes, bytes, |_| 40),
            slot_messages: take(&mut self.slot_messages, bytes, |(it, _)| slot_message_bytes(it)),
            requests: take(&mut self.requests, bytes, |head| 64 + head.body.len()),
            replies: take(&mut self.replies, bytes, |(_, head)| head.bytes()),
            route_digests: take(&mut self.route_digests, bytes, |_| 600),
            offers: take(&mut self.offers, bytes, |_| 16),
            fetches: take(&mut self.fetches, bytes, |_| 16),
            chunks: take(&mut self.chunks, bytes, |(_, part)| 32 + part.len()),
        };
        (*bytes > 0).then_some(frame)
    }
}

/// Splits off the first items that fit in a frame that has `bytes` so far, and adds their sizes.
fn take<'a, T>(list: &mut &'a [T], bytes: &mut usize, size_of: impl Fn(&T) -> usize) -> &'a [T] {
    let mut count = 0;
    for size in list.iter().map(size_of) {
        if *bytes > 0 && *bytes + size > FRAME_BYTES_TARGET {
            break;
        }
        *bytes += size;
        count += 1;
    }
    list.split_off(..count).unwrap_or_default()
}

impl Batch {
    /// Whether there is nothing to write.
    pub fn is_empty(&self) -> bool {
        self.requests.is_empty()
            && self.replies.is_empty()
            && self.slot_messages.is_empty()
            && self.routes.is_empty()
            && self.route_digests.is_none()
            && self.reply_offers.is_empty()
            && self.reply_fetches.is_empty()
            && self.reply_chunks.is_empty()
    }

    /// The approximate size of the batch, for comparing with `FRAME_BYTES_TARGET`.
    pub fn bytes(&self) -> usize {
        self.body_buffer.len()
            + self.slot_message_bytes
            + 64 * (self.requests.len() + self.replies.len())
            + 40 * self.routes.len()
    }

    /// Adds a request; its body is copied.
    pub fn push_request(&mut self, request: &Request<'_>) {
        self.push_limited_request(request, Validity::default());
    }

    /// As [`Self::push_request`], for a request with a [`Validity`].
    pub fn push_limited_request(&mut self, request: &Request<'_>, validity: Validity) {
        let kind = match request.kind {
            RequestKind::Command => wire::request::Kind::Command,
            RequestKind::Unit => wire::request::Kind::Unit,
            RequestKind::Sweep => wire::request::Kind::Sweep,
        };
        self.push_request_as(kind, request, validity);
    }

    /// Adds a request whose command is for a follower with a read permit.
    pub fn push_follower_read(&mut self, request: &Request<'_>) {
        self.push_request_as(wire::request::Kind::FollowerRead, request, Validity::default());
    }

    #[inline]
    fn push_request_as(
        &mut self,
        kind: wire::request::Kind,
        request: &Request<'_>,
        validity: Validity,
    ) {
        let body = self.copy_body(request.body);
        let Request { id, slot, database, kind: _, resp3, fence, patience_ms, body: _ } = *request;
        self.requests.push(BufferedRequest {
            id,
            slot,
            database,
            kind,
            resp3,
            fence,
            patience_ms,
            validity,
            body,
        });
    }

    /// Adds a reply; its body is copied.
    pub fn push_reply(&mut self, id: u64, outcome: &Outcome<'_>) {
        let head = match outcome {
            Outcome::Done(body) => {
                BufferedOutcome::Done(self.copy_body(body), ReplySource::Unstated)
            }
            Outcome::Bounced(route) => BufferedOutcome::Bounced(*route),
            Outcome::Unknown => BufferedOutcome::Unknown,
        };
        self.replies.push((id, head));
    }

    /// Adds an [`Outcome::Done`] that says who wrote it; `reply` is copied.
    pub fn push_reply_from(&mut self, source: ReplySource, id: u64, reply: &[u8]) {
        let head = BufferedOutcome::Done(self.copy_body(reply), source);
        self.replies.push((id, head));
    }

    /// Adds the announcement of a long reply, which stays on this node until it is fetched.
    pub fn push_offer(&mut self, offer: Offer) {
        self.reply_offers.push(offer);
    }

    /// Fetches or declines an offered reply.
    pub fn push_fetch(&mut self, fetch: Fetch) {
        self.reply_fetches.push(fetch);
    }

    /// Adds the next chunk of a long reply; it is copied.
    pub fn push_part(&mut self, id: u64, bytes: &[u8]) {
        let bytes = self.copy_body(bytes);
        self.reply_chunks.push((id, bytes));
    }

    /// Adds a consensus message for the peer's replica of a slot.
    #[inline]
    pub fn push_slot(&mut self, message: SlotMessage) {
        self.slot_message_bytes += slot_message_bytes(&message);
        self.slot_messages.push((message, DiskInfo::None));
    }

    /// As [`Self::push_slot`], but an append that continues the last message is merged into it. A
    /// pipeline of writes to one slot then needs one acknowledgement.
    #[inline]
    pub fn push_or_merge_slot(&mut self, message: SlotMessage) {
        self.push_slot_with_disk_info(message, DiskInfo::None);
    }

    /// As [`Self::push_or_merge_slot`], for a message with a [`DiskInfo`].
    #[inline]
    pub fn push_slot_with_disk_info(&mut self, mut message: SlotMessage, info: DiskInfo) {
        self.take_slot_message(&mut message, info);
    }

    /// As [`Self::push_slot_with_disk_info`], and [takes](SlotMessage::take) the message.
    #[inline]
    pub fn take_slot_message(&mut self, message: &mut SlotMessage, info: DiskInfo) {
        self.slot_message_bytes += slot_message_bytes(message);
        let is_like = |(last, last_info): &&mut (SlotMessage, DiskInfo)| {
            last.slot == message.slot && *last_info == info
        };
        let last = self.slot_messages.last_mut().filter(is_like);
        if !last.is_some_and(|(last, _)| merge_append(last, message)) {
            self.slot_messages.push((message.take(), info));
        }
    }

    /// Whether an acknowledgement in the batch lets its changes commit before their fsync.
    pub fn has_applied_acks(&self) -> bool {
        let mut infos = self.slot_messages.iter().map(|(_, info)| info);
        infos.any(|info| matches!(info, DiskInfo::Position { applied_counts: true, .. }))
    }

    /// Makes the acknowledgements in the batch count only as far as their changes are durable.
    pub fn limit_acks_to_durable(&mut self) {
        for (_, info) in &mut self.slot_messages {
            if let DiskInfo::Position { applied_counts, .. } = info {
                *applied_counts = false;
            }
        }
    }

    /// Adds the announcement of a slot's leader.
    pub fn push_route(&mut self, route: Route) {
        self.routes.push(route);
    }

    /// Sets the digests of the sender's routes.
    pub fn set_route_digests(&mut self, route_digests: [u64; ROUTE_RANGES]) {
        self.route_digests = Some(Box::new(route_digests));
    }

    /// Appends the batch to `buffer` and clears it. It is one frame, or several if it exceeds
    /// [`FRAME_BYTES_TARGET`]. An empty batch writes nothing.
    pub fn write(&mut self, buffer: &mut Vec<u8>) {
        if self.is_empty() {
            return;
        }
        let mut scratch = std::mem::take(&mut self.scratch);
        let mut rest = Items {
            routes: &self.routes,
            slot_messages: &self.slot_messages,
            requests: &self.requests,
            replies: &self.replies,
            route_digests: self.route_digests.as_slice(),
            offers: &self.reply_offers,
            fetches: &self.reply_fetches,
            chunks: &self.reply_chunks,
        };
        while let Some(items) = rest.take_frame() {
            self.write_frame(&items, &mut scratch, buffer);
        }
        self.scratch = scratch;
        self.clear();
    }

    /// Appends `items` to `buffer` as one frame, built in `scratch`.
    fn write_frame(&self, items: &Items<'_>, scratch: &mut Vec<u8>, buffer: &mut Vec<u8>) {
        let words = self.bytes().min(FRAME_BYTES_TARGET) / 8 + 32;
        // The segment has the offset that it will have in its frame. Both buffers tend to start on
        // a page, and AMD processors copy several times slower to an address just ahead.
        let segment = FRAME_HEADER_BYTES..FRAME_HEADER_BYTES + words * 8;
        scratch.resize(scratch.len().max(segment.end), 0);
        let mut message = Builder::new(ScratchSpaceHeapAllocator::new(&mut scratch[segment]));
        let frame = message.init_root::<wire::frame::Builder<'_>>();
        let mut batch = frame.init_batch();
        self.write_requests(items.requests, &mut batch);
        self.write_replies(items.replies, &mut batch);
        let mut slot_messages = batch.reborrow().init_slots(items.slot_messages.len() as u32);
        for (i, (slot_message, info)) in items.slot_messages.iter().enumerate() {
            write_slot_message(slot_messages.reborrow().get(i as u32), slot_message, *info);
        }
        let mut routes = batch.reborrow().init_routes(items.routes.len() as u32);
        for (i, route) in items.routes.iter().enumerate() {
            write_route(routes.reborrow().get(i as u32), route);
        }
        if let [route_digests] = items.route_digests {
            let mut list = batch.reborrow().init_route_digests(ROUTE_RANGES as u32);
            for (i, digest) in route_digests.iter().enumerate() {
                list.set(i as u32, *digest);
            }
        }
        self.write_long_reply_messages(items, &mut batch);
        if self.should_pack() {
            packed::append(&message, buffer);
        } else {
            framing::append(&message, buffer);
        }
    }

    fn should_pack(&self) -> bool {
        let items = self.slot_messages.len() + self.routes.len();
        items >= PACKED_ITEMS_MIN
            && self.bytes() <= items * PACKED_ITEM_BYTES_MAX
            && (!self.routes.is_empty()
                || self
                    .slot_messages
                    .iter()
                    .any(|(message, _)| packed::is_control_message(message)))
    }

    /// Writes the offers, fetches and chunks of long replies.
    fn write_long_reply_messages(&self, items: &Items<'_>, batch: &mut wire::batch::Builder<'_>) {
        if !items.offers.is_empty() {
            let mut list = batch.reborrow().init_offers(items.offers.len() as u32);
            for (i, offer) in items.offers.iter().enumerate() {
                let mut to = list.reborrow().get(i as u32);
                to.set_id(offer.id);
                to.set_bytes(offer.bytes);
            }
        }
        if !items.fetches.is_empty() {
            let mut list = batch.reborrow().init_fetches(items.fetches.len() as u32);
            for (i, fetch) in items.fetches.iter().enumerate() {
                let mut to = list.reborrow().get(i as u32);
                to.set_id(fetch.id);
                to.set_wanted(fetch.wanted);
            }
        }
        if !items.chunks.is_empty() {
            let mut list = batch.reborrow().init_parts(items.chunks.len() as u32);
            for (i, (id, bytes)) in items.chunks.iter().enumerate() {
                let mut to = list.reborrow().get(i as u32);
                to.set_id(*id);
                to.set_bytes(&self.body_buffer[bytes.clone()]);
            }
        }
    }

    fn write_requests(&self, heads: &[BufferedRequest], batch: &mut wire::batch::Builder<'_>) {
        let mut list = batch.reborrow().init_requests(heads.len() as u32);
        for (i, head) in heads.iter().enumerate() {
            let mut request = list.reborrow().get(i as u32);
            request.set_id(head.id);
            request.set_slot(head.slot.number());
            request.set_kind(head.kind);
            request.set_database(head.database.number());
            request.set_resp3(head.resp3);
            request.set_fence(head.fence);
            request.set_patience_ms(head.patience_ms);
            request.set_term(head.validity.term.0);
            request.set_deadline(head.validity.deadline.0);
            request.set_body(&self.body_buffer[head.body.clone()]);
        }
    }

    fn write_replies(
        &self,
        heads: &[(u64, BufferedOutcome)],
        batch: &mut wire::batch::Builder<'_>,
    ) {
        let mut list = batch.reborrow().init_replies(heads.len() as u32);
        for (i, (id, head)) in heads.iter().enumerate() {
            let mut reply = list.reborrow().get(i as u32);
            reply.set_id(*id);
            match head {
                BufferedOutcome::Done(body, source) => {
                    reply.set_source(match source {
                        ReplySource::Unstated => wire::reply::Source::Unstated,
                        ReplySource::Command => wire::reply::Source::Command,
                        ReplySource::Cluster => wire::reply::Source::Cluster,
                    });
                    reply.set_done(&self.body_buffer[body.clone()]);
                }
                BufferedOutcome::Bounced(route) => write_route(reply.init_bounced(), route),
                BufferedOutcome::Unknown => reply.set_unknown(()),
            }
        }
    }

    /// Appends `body` to the body buffer, and returns its range there.
    fn copy_body(&mut self, body: &[u8]) -> Range<usize> {
        let start = self.body_buffer.len();
        self.body_buffer.extend_from_slice(body);
        start..self.body_buffer.len()
    }

    /// Empties the batch, and frees the buffer memory beyond what a busy turn needs.
    fn clear(&mut self) {
        self.body_buffer.clear();
        self.requests.clear();
        self.replies.clear();
        self.slot_messages.clear();
        self.slot_message_bytes = 0;
        self.routes.clear();
        self.route_digests = None;
        self.reply_offers.clear();
        self.reply_fetches.clear();
        self.reply_chunks.clear();
        // Do not retain the memory of one huge value forever.
        self.body_buffer.shrink_to(4 * FRAME_BYTES_TARGET);
        if self.scratch.len() > RETAINED_SCRATCH_BYTES {
            self.scratch = Vec::new();
        }
    }
}

/// An estimate of the encoded size: the records plus fixed overheads.
fn slot_message_bytes(message: &SlotMessage) -> usize {
    72 + match &message.body {
        Body::Append { changes, .. } => changes.iter().map(change_bytes).sum(),
        Body::Piece { records, .. } => records.len(),
        _ => 64,
    }
}

/// An estimate of the encoded size: the records plus a fixed overhead.
fn change_bytes(change: &Change) -> usize {
    64 + match &change.kind {
        ChangeKind::Data(records) => records.len(),
        ChangeKind::Empty | ChangeKind::Config(_) => 64,
    }
}

/// Appends the first frame from the connecting node.
pub fn write_hello(hello: &Hello, buffer: &mut Vec<u8>) {
    write_relay_hello(hello, NodeId::NONE, buffer);
}

/// As [`write_hello`], and asks the receiver to relay the link to `relay_to`, if that is a node.
pub fn write_relay_hello(hello: &Hello, relay_to: NodeId, buffer: &mut Vec<u8>) {
    let mut message = Builder::new_default();
    let mut to = message.init_root::<wire::frame::Builder<'_>>().init_hello();
    write_id(to.reborrow().init_cluster(), hello.cluster.0);
    write_id(to.reborrow().init_from(), hello.from.0);
    write_id(to.reborrow().init_to(), hello.to.0);
    to.set_shard(hello.shard);
    to.set_bulk(hello.bulk);
    to.set_protocol_min(hello.protocol.0);
    to.set_protocol_max(hello.protocol.1);
    to.set_features(hello.features);
    if relay_to.is_some() {
        write_id(to.reborrow().init_relay_to(), relay_to.0);
    }
    write_id(to.init_nonce(), hello.nonce);
    framing::append(&message, buffer);
}

/// Appends the first frame back, if the cluster has a key.
pub fn write_challenge(challenge: &Challenge, buffer: &mut Vec<u8>) {
    let mut message = Builder::new_default();
    let mut to = message.init_root::<wire::frame::Builder<'_>>().init_challenge();
    write_id(to.reborrow().init_nonce(), challenge.nonce);
    write_id(to.reborrow().init_mac(), challenge.mac);
    if challenge.former_mac != 0 {
        write_id(to.init_former_mac(), challenge.former_mac);
    }
    framing::append(&message, buffer);
}

/// Appends the answer to a challenge.
pub fn write_proof(mac: u128, buffer: &mut Vec<u8>) {
    let mut message = Builder::new_default();
    write_id(message.init_root::<wire::frame::Builder<'_>>().init_proof(), mac);
    framing::append(&message, buffer);
}

/// Appends the frame that completes the handshake.
pub fn write_welcome(welcome: &Welcome, buffer: &mut Vec<u8>) {
    let mut message = Builder::new_default();
    let mut to = message.init_root::<wire::frame::Builder<'_>>().init_welcome();
    write_id(to.reborrow().init_from(), welcome.from.0);
    to.set_protocol(welcome.protocol);
    to.set_features(welcome.features);
    framing::append(&message, buffer);
}

/// Appends a refusal, which ends a failed handshake.
pub fn write_refusal(why: &str, buffer: &mut Vec<u8>) {
    let mut message = Builder::new_default();
    message.init_root::<wire::frame::Builder<'_>>().set_refuse(why);
    framing::append(&message, buffer);
}

/// Appends a frame of a little over `bytes` that has no items, and that every release ignores.
pub fn write_padding(bytes: u32, buffer: &mut Vec<u8>) {
    let mut message = Builder::new_default();
    let mut frame = message.init_root::<wire::frame::Builder<'_>>();
    // A field that is overwritten keeps its space in the message.
    frame.reborrow().init_refuse(bytes);
    frame.init_batch();
    framing::append(&message, buffer);
}

fn write_slot_message(
    mut to: wire::slot_message::Builder<'_>,
    message: &SlotMessage,
    info: DiskInfo,
) {
    let (disk, disk_number) = encode_disk_info(info);
    to.set_disk(disk);
    to.set_slot(message.slot.number());
    to.set_term(message.term.0);
    to.set_era(message.era.0);
    match &message.body {
        Body::Append { prev, committed, changes } => {
            write_append(to, message.term, *prev, *committed, changes);
        }
        Body::Ack { member: false, .. } => to.set_absent(()),
        Body::Ack { last, epoch, config, .. } => {
            let mut ack = to.init_ack();
            ack.set_config(*config);
            ack.set_durable(disk_number);
            ack.set_epoch(*epoch);
            ack.set_last_term(last.term.0);
            ack.set_last_seq(last.seq);
        }
        Body::Open { snapshot, ring } => {
            let mut open = to.init_open();
            open.set_snapshot(*snapshot);
            open.set_ring(*ring);
        }
        Body::Piece { snapshot, records } => {
            let mut piece = to.init_piece();
            piece.set_snapshot(*snapshot);
            piece.set_records(records);
        }
        Body::Close { snapshot, last, committed, config } => {
            let mut close = to.init_close();
            close.set_snapshot(*snapshot);
            close.set_elected_at(disk_number);
            write_version(close.reborrow().init_last(), *last);
            write_version(close.reborrow().init_committed(), *committed);
            write_config(close.init_config(), config);
        }
        Body::Stand(last) => write_version(to.init_stand(), *last),
        Body::Canvass { pre, last, given_up } => {
            let mut canvass = to.init_canvass();
            canvass.set_pre(*pre);
            canvass.set_given_up(given_up.0);
            write_version(canvass.init_last(), *last);
        }
        Body::Vote { pre } => to.set_vote(*pre),
        Body::Dismiss(version) => to.set_dismiss(*version),
        Body::Inquire(term) => to.set_inquire(term.0),
        Body::Released(term) => to.set_released(term.0),
    }
}

/// The kind of a [`DiskInfo`], and its number or zero.
fn encode_disk_info(info: DiskInfo) -> (wire::DiskInfo, u64) {
    match info {
        DiskInfo::None => (wire::DiskInfo::None, 0),
        DiskInfo::FsyncRequest => (wire::DiskInfo::FsyncRequest, 0),
        DiskInfo::Position { durable, applied_counts: true } => {
            (wire::DiskInfo::AppliedCounts, durable.packed())
        }
        DiskInfo::Position { durable, .. } => (wire::DiskInfo::OnlyDurableCounts, durable.packed()),
        DiskInfo::MayHaveForgotten => (wire::DiskInfo::MayHaveForgotten, 0),
        DiskInfo::VotesSeparately => (wire::DiskInfo::VotesSeparately, 0),
        DiskInfo::ElectedAt(version) => (wire::DiskInfo::ElectedAt, version.packed()),
        DiskInfo::Checksum(checksum) => (wire::DiskInfo::Checksum, checksum),
    }
}

/// Writes an append. One with a single data change of `term`, as most are, has a shorter encoding.
fn write_append(
    to: wire::slot_message::Builder<'_>,
    term: Term,
    prev: Version,
    committed: Version,
    changes: &[Change],
) {
    if let [Change { version, kind: ChangeKind::Data(records) }] = changes
        && version.term == term
    {
        let mut follow = to.init_follow();
        follow.set_prev_term(prev.term.0);
        follow.set_prev_seq(prev.seq);
        follow.set_committed_term(committed.term.0);
        follow.set_committed_seq(committed.seq);
        follow.set_seq(version.seq);
        follow.set_records(records);
        return;
    }
    let mut append = to.init_append();
    write_version(append.reborrow().init_prev(), prev);
    write_version(append.reborrow().init_committed(), committed);
    let mut list = append.init_changes(changes.len() as u32);
    for (i, change) in changes.iter().enumerate() {
        write_change(list.reborrow().get(i as u32), change);
    }
}

fn write_change(mut to: wire::change::Builder<'_>, change: &Change) {
    write_version(to.reborrow().init_version(), change.version);
    match &change.kind {
        ChangeKind::Empty => to.set_empty(()),
        ChangeKind::Data(records) => to.set_data(records),
        ChangeKind::Config(config) => write_config(to.init_config(), config),
    }
}

fn write_config(mut to: wire::config::Builder<'_>, config: &Config) {
    to.set_version(config.version);
    let mut voters = to.reborrow().init_voters(config.voters.len() as u32);
    for (i, voter) in config.voters.iter().enumerate() {
        write_id(voters.reborrow().get(i as u32), voter.0);
    }
    let mut learners = to.init_learners(config.learners.len() as u32);
    for (i, learner) in config.learners.iter().enumerate() {
        write_id(learners.reborrow().get(i as u32), learner.0);
    }
}

fn write_route(mut to: wire::route::Builder<'_>, route: &Route) {
    to.set_slot(route.slot.number());
    to.set_term(route.term.0);
    to.set_era(route.era.0);
    write_id(to.init_leader(), route.leader.0);
}

fn write_version(mut to: wire::version::Builder<'_>, version: Version) {
    to.set_term(version.term.0);
    to.set_seq(version.seq);
}

/// Writes a 128-bit number as two halves: a node or cluster id, a nonce or a MAC.
pub(crate) fn write_id(mut to: wire::id::Builder<'_>, id: u128) {
    to.set_high((id >> 64) as u64);
    to.set_low(id as u64);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::arena::Arena;
    use crate::framing::frame_bytes;
    use crate::limits::BODY_BYTES_MAX;
    use crate::link::{Item, read};

    /// However large a turn's batch is, each frame stays within the receiver's limit, and every
    /// item arrives once and in order.
    #[test]
    fn a_large_turn_is_written_as_several_frames() {
        let mut batch = Batch::default();
        let large = vec![b'x'; FRAME_BYTES_TARGET * 3 / 5];
        for id in 0..20 {
            let (kind, slot) = (RequestKind::Command, Slot::default());
            let body = if id % 3 == 0 { &large[..] } else { b"small" };
            let (resp3, fence, patience_ms) = (false, 0, 5000);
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
            batch.push_reply(id, &Outcome::Done(body));
            batch.push_offer(Offer { id, bytes: id as u32 });
            batch.push_fetch(Fetch { id, wanted: id % 3 == 0 });
            batch.push_part(id, body);
        }
        batch.set_route_digests([7; ROUTE_RANGES]);
        let mut buffer = Vec::new();
        batch.write(&mut buffer);
        assert!(batch.is_empty());
        let (mut at, mut frames) = (0, 0);
        let (mut requests, mut replies, mut digests) = (Vec::new(), Vec::new(), 0);
        let (mut offers, mut fetches, mut parts) = (Vec::new(), Vec::new(), Vec::new());
        while at < buffer.len() {
            let bytes = frame_bytes(&buffer[at..]).unwrap().unwrap();
            assert!(bytes < FRAME_BYTES_TARGET + 4096);
            read(&buffer[at..at + bytes], &mut Arena::default(), |item| match item {
                Item::Request { request, .. } => requests.push((request.id, request.body.len())),
                Item::Reply(id, Outcome::Done(body), _) => replies.push((id, body.len())),
                Item::RouteDigests(_) => digests += 1,
                Item::Offer(offer) => offers.push((offer.id, offer.bytes)),
                Item::Fetch(fetch) => fetches.push((fetch.id, fetch.wanted)),
                Item::Part(id, bytes) => parts.push((id, bytes.len())),
                Item::Coming(..) => {}
                _ => panic!("nothing else was said"),
            })
            .unwrap();
            (at, frames) = (at + bytes, frames + 1);
        }
        let sizes = (0..20).map(|id| (id, if id % 3 == 0 { large.len() } else { 5 }));
        assert_eq!((&requests, digests), (&sizes.collect(), 1));
        assert_eq!((&replies, &parts), (&requests, &requests));
        assert_eq!(offers, (0..20).map(|id| (id, id as u32)).collect::<Vec<_>>());
        assert_eq!(fetches, (0..20).map(|id| (id, id % 3 == 0)).collect::<Vec<_>>());
        assert!(frames > 5, "{frames} frames");
    }

    /// The handshake frames survive a round trip.
    #[test]
    fn a_handshake_survives_a_round_trip() {
        let hello = Hello {
            cluster: crate::ids::ClusterId(1 << 100),
            from: NodeId(2),
            to: NodeId(3),
            shard: 4,
            bulk: true,
            protocol: (5, 6),
            features: 7,
            nonce: 8 << 90,
        };
        let challenge = Challenge { nonce: 9 << 64, mac: u128::MAX, former_mac: 8 };
        let mut buffer = Vec::new();
        write_hello(&hello, &mut buffer);
        write_challenge(&challenge, &mut buffer);
        write_proof(10, &mut buffer);
        let mut decoded = Vec::new();
        while !buffer.is_empty() {
            let rest = buffer.split_off(frame_bytes(&buffer).unwrap().unwrap());
            read(&buffer, &mut Arena::default(), |item| decoded.push(format!("{item:?}"))).unwrap();
            buffer = rest;
        }
        assert_eq!(
            decoded,
            [
                format!("{:?}", Item::Hello { hello, relay_to: NodeId::NONE }),
                format!("{:?}", Item::Challenge(challenge)),
                format!("{:?}", Item::Proof(10)),
            ]
        );
    }

    /// The longest request and the longest reply each make a frame that the receiver accepts.
    #[test]
    fn the_longest_bodies_fit_into_frames() {
        let body = &vec![0; BODY_BYTES_MAX][..];
        let (kind, slot) = (RequestKind::Unit, Slot::default());
        let (id, resp3, fence, patience_ms) = (1, false, 0, 5000);
        let mut batch = Batch::default();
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
        batch.push_reply(2, &Outcome::Done(body));
        let mut buffer = Vec::new();
        batch.write(&mut buffer);
        let first = frame_bytes(&buffer).unwrap().unwrap();
        assert_eq!(frame_bytes(&buffer[first..]), Ok(Some(buffer.len() - first)));
    }

    /// A term near the maximum is refused, before incrementing it could overflow.
    #[test]
    fn a_term_near_the_maximum_is_malformed() {
        let mut route = Route {
            slot: Slot::default(),
            era: crate::ids::Era::FIRST,
            term: Term(5),
            leader: NodeId(1),
        };
        let refused = |route: Route| {
            let (mut batch, mut buffer) = (Batch::default(), Vec::new());
            batch.push_route(route);
            batch.write(&mut buffer);
            read(&buffer, &mut Arena::default(), |_| ()).is_err()
        };
        assert!(!refused(route));
        route.term = Term::MAX;
        assert!(refused(route));
        (route.term, route.era) = (Term(5), crate::ids::Era(u64::MAX));
        assert!(refused(route));
    }
}
