//! The table of this shard's unanswered requests: those in flight and those that are parked.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use piccolo_ring::group::Lane;
use piccolo_schema::arena::Arena;
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::limits::BODY_BYTES_MAX;
use piccolo_schema::link::Offer;
use piccolo_schema::time::Moment;

use super::table::PendingTable;
use crate::shard::clients::reply_order::ReplyTo;
use crate::shard::mesh::work::{DEADLINE, SlotRequestHeader, extra_timeout};
use crate::shard::protocol::Kind;
use crate::shard::protocol::step::Step;
use crate::shard::replicas::routes::Destination;

/// Delay before a parked request is retried.
pub(super) const PARKED_RETRY_DELAY: Duration = Duration::from_millis(5);

/// Maximum bytes of unanswered commands for all connections of a shard; each connection may still
/// have one. Every command is kept until it is answered.
const REQUESTS_BYTES_MAX: usize = 256 << 20;

/// Time between two scans for overdue requests.
const OVERDUE_SCAN_INTERVAL: Duration = Duration::from_millis(100);

/// A request sent for a client. It is kept until it is answered, because it may need a retry at
/// another destination.
#[derive(Debug)]
pub(super) struct PendingRequest {
    /// Sequence number among this shard's requests.
    pub(super) seq: u64,
    /// The request's metadata, with the redirect round in which it was last sent.
    pub(super) head: SlotRequestHeader,
    /// Whether the request may change keys.
    pub(super) write: bool,
    /// The encoded command or commands, kept for a retry.
    pub(super) body: Bytes,
    /// The client or task that gets the answer, and the position in its reply order.
    pub(super) reply_to: ReplyTo,
    /// The current destination; `None` while the request is parked.
    pub(super) destination: Option<Destination>,
    /// The long reply that a peer has offered. If set, the request has been executed.
    pub(super) incoming_reply: Option<Box<IncomingReply>>,
    /// Its destination has reported that it is executing the request.
    pub(super) is_running: bool,
    /// How long after its deadline a peer with a slow clock may still start it.
    pub(super) drift_micros: u32,
    /// In a cache, how many scans for overdue requests have found it unanswered.
    pub(super) scan_count: u8,
}

impl PendingRequest {
    /// A request that is not sent yet.
    #[inline]
    pub(super) fn new(
        head: SlotRequestHeader,
        write: bool,
        body: Bytes,
        reply_to: ReplyTo,
    ) -> Self {
        Self {
            seq: 0,
            head,
            write,
            body,
            reply_to,
            destination: None,
            incoming_reply: None,
            is_running: false,
            drift_micros: 0,
            scan_count: 0,
        }
    }

    /// Such a request keeps no later one waiting, because its client waits for it, and a sequence
    /// has its own order. Its batch could otherwise not reach the slot's next leader.
    fn is_submission(&self) -> bool {
        self.head.kind == Kind::Step && matches!(Step::decode(&self.body), Some(Step::Submit(_)))
    }

    /// The link on which it was sent, if it went to a peer.
    pub(super) fn sent_on_link(&self) -> Option<(NodeId, Lane)> {
        if let Some(Destination::Peer(node, lane)) = self.destination {
            Some((node, lane))
        } else {
            None
        }
    }
}

/// A long reply that a peer has offered, and the chunks received so far.
#[derive(Debug)]
pub(super) struct IncomingReply {
    total_bytes: usize,
    received: Vec<u8>,
}

impl IncomingReply {
    pub(super) fn new(offer: Offer) -> Self {
        Self { total_bytes: offer.bytes as usize, received: Vec::new() }
    }

    /// Length of the whole reply.
    pub(super) fn total_bytes(&self) -> usize {
        self.total_bytes
    }

    /// Appends the next chunk, and returns the reply once it is complete.
    pub(super) fn add_chunk(&mut self, chunk: &[u8]) -> Option<Vec<u8>> {
        let remaining = self.total_bytes.min(BODY_BYTES_MAX).saturating_sub(self.received.len());
        self.received.reserve_exact(remaining);
        self.received.extend_from_slice(chunk);
        (self.received.len() >= self.total_bytes).then(|| std::mem::take(&mut self.received))
    }
}

/// The timeout for the answer to a short command.
#[derive(Debug, Clone, Copy)]
pub(super) struct RequestTimeout(pub(super) Duration);

impl Default for RequestTimeout {
    fn default() -> Self {
        Self(DEADLINE)
    }
}

impl RequestTimeout {
    /// The deadline for a command of `bytes` that is sent at `now`.
    #[inline]
    pub(super) fn deadline(self, now: Moment, bytes: usize) -> Moment {
        now + (self.0 + extra_timeout(bytes))
    }
}

/// All unanswered requests of a shard.
#[derive(Debug, Default)]
pub(super) struct Requests {
    table: PendingTable<PendingRequest>,
    /// Total bytes of the stored bodies.
    bytes: usize,
    pub(super) bytes_max: RequestBytesMax,
    /// The sequence number of the latest request.
    last_seq: u64,
    /// Requests that cannot be sent now. Every later request on the same slot is parked behind
    /// them, so that none overtakes them.
    parked: BTreeMap<Slot, ParkedRequests>,
    /// When the last scan for overdue requests ran.
    overdue_scanned_at: Moment,
    pub(super) request_timeout: RequestTimeout,
    pub(super) redirect_rounds: RedirectRounds,
    /// An arena into which short request bodies are copied, to save an allocation for each.
    pub(super) short_body_arena: Arena,
}

/// The limit on the stored bodies of a shard.
#[derive(Debug)]
pub(super) struct RequestBytesMax(pub(super) usize);

impl Default for RequestBytesMax {
    fn default() -> Self {
        Self(REQUESTS_BYTES_MAX)
    }
}

/// The parked requests of one slot.
#[derive(Debug)]
struct ParkedRequests {
    /// (sequence number, request id), sorted.
    ids: VecDeque<(u64, u64)>,
    /// When they are retried.
    retry_at: Moment,
}

/// A request's destination and redirect round.
type DestinationAndRound = (Destination, u32);

/// For some slots, the paths with requests in flight, each with its lowest sequence number.
#[derive(Debug, Default)]
pub(super) struct InFlightPathsBySlot(BTreeMap<Slot, Vec<(DestinationAndRound, u64)>>);

impl InFlightPathsBySlot {
    /// Records a request in flight on `path`. Only the lowest `seq` of each path is kept.
    pub(super) fn record(&mut self, slot: Slot, seq: u64, path: DestinationAndRound) {
        let paths = self.0.entry(slot).or_default();
        match paths.iter_mut().find(|(other, _)| *other == path) {
            Some((_, first)) => *first = seq.min(*first),
            None => paths.push((path, seq)),
        }
    }

    /// Whether an earlier request on the slot is in flight on another path, so that the request
    /// with sequence number `seq` might overtake it.
    pub(super) fn overtakes(&self, slot: Slot, seq: u64, path: DestinationAndRound) -> bool {
        let paths = self.0.get(&slot);
        paths.is_some_and(|paths| paths.iter().any(|(other, first)| *other != path && *first < seq))
    }
}

/// The current redirect round of each slot: a number that requests carry, and that rises when one
/// is redirected, so that later requests cannot overtake it.
#[derive(Debug, Default)]
pub(super) struct RedirectRounds {
    /// Empty until the first redirect.
    current_round_by_slot: Vec<u32>,
    /// Number of finished rounds, over all slots.
    pub(super) ended_round_count: u64,
}

impl RedirectRounds {
    #[inline]
    pub(super) fn current_round_of(&self, slot: Slot) -> u32 {
        self.current_round_by_slot.get(slot.index()).copied().unwrap_or(0)
    }

    /// Ends the round in which a request was sent: later requests carry the next number. Further
    /// redirects from that round do not advance it again, or requests would appear to have seen a
    /// redirect that is still in flight.
    pub(super) fn end_redirect_round(&mut self, sent: &SlotRequestHeader) {
        self.current_round_by_slot.resize(Slot::COUNT.into(), 0);
        let round = &mut self.current_round_by_slot[sent.slot.index()];
        if *round == sent.redirect_round {
            *round = round.wrapping_add(1);
            self.ended_round_count += 1;
        }
    }
}

impl Requests {
    /// Stores a request under the next sequence number, and returns its id.
    pub(super) fn insert(&mut self, request: PendingRequest) -> u64 {
        self.last_seq += 1;
        self.bytes += request.body.len();
        self.table.insert(PendingRequest { seq: self.last_seq, ..request })
    }

    /// Gives a request a new id, so that a late answer to the old id is ignored. Drops any partly
    /// received long reply.
    pub(super) fn assign_new_request_id(&mut self, id: u64) -> Option<u64> {
        let request = self.table.remove(id)?;
        Some(self.table.insert(PendingRequest {
            incoming_reply: None,
            is_running: false,
            ..request
        }))
    }

    pub(super) fn get(&self, id: u64) -> Option<&PendingRequest> {
        self.table.get(id)
    }

    pub(super) fn get_mut(&mut self, id: u64) -> Option<&mut PendingRequest> {
        self.table.get_mut(id)
    }

    pub(super) fn remove(&mut self, id: u64) -> Option<PendingRequest> {
        self.table.remove(id).inspect(|request| self.bytes -= request.body.len())
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &PendingRequest> {
        self.table.iter().map(|(_, request)| request)
    }

    /// The ids of the matching requests, oldest first.
    pub(super) fn ids(&self, matches: impl Fn(&PendingRequest) -> bool) -> Vec<u64> {
        let entries = self.table.iter().filter(|(_, request)| matches(request));
        let mut found: Vec<(u64, u64)> = entries.map(|(id, request)| (request.seq, id)).collect();
        found.sort_unstable();
        found.into_iter().map(|(_, id)| id).collect()
    }

    /// The paths of the requests on `slots`, which must be sorted. One pass over all requests, so
    /// that resending the requests of a lost link takes linear time, not quadratic.
    pub(super) fn in_flight_paths(&self, slots: &[Slot]) -> InFlightPathsBySlot {
        let mut paths = InFlightPathsBySlot::default();
        for (_, request) in self.table.iter() {
            // Nothing can overtake a request that is running, or whose reply is offered.
            if let Some(to) = request.destination
                && !request.is_running
                && request.incoming_reply.is_none()
                && slots.binary_search(&request.head.slot).is_ok()
                && !request.is_submission()
            {
                paths.record(request.head.slot, request.seq, (to, request.head.redirect_round));
            }
        }
        paths
    }

    /// Sets what a retry of the request sends.
    pub(super) fn replace_body(&mut self, id: u64, body: Bytes) {
        if let Some(request) = self.table.get_mut(id) {
            self.bytes = self.bytes + body.len() - request.body.len();
            request.body = body;
        }
    }

    pub(super) fn len(&self) -> usize {
        self.table.len()
    }

    pub(super) fn shrink(&mut self) {
        self.table.shrink();
    }

    /// When the next retry or scan for overdue requests is due.
    pub(super) fn deadline(&self) -> Moment {
        let parked =
            self.parked.values().map(|parked| parked.retry_at).min().unwrap_or(Moment::NEVER);
        if self.table.len() == 0 {
            parked
        } else {
            parked.min(self.overdue_scanned_at + OVERDUE_SCAN_INTERVAL)
        }
    }

    /// Parks a request, to be retried by time `retry_at` with all other parked requests of its
    /// slot.
    pub(super) fn park(&mut self, id: u64, retry_at: Moment) {
        let Some(request) = self.get_mut(id) else { return };
        request.destination = None;
        let (slot, seq) = (request.head.slot, request.seq);
        let new = || ParkedRequests { ids: VecDeque::new(), retry_at };
        let parked = self.parked.entry(slot).or_insert_with(new);
        parked.retry_at = parked.retry_at.min(retry_at);
        // A redirected request may be older than those already parked.
        let index = parked.ids.partition_point(|(other, _)| *other < seq);
        parked.ids.insert(index, (seq, id));
    }

    #[inline]
    pub(super) fn has_parked(&self, slot: Slot) -> bool {
        self.parked.contains_key(&slot)
    }

    /// The slots whose parked requests are due for a retry, sorted.
    pub(super) fn parked_slots_due_for_retry(&self, now: Moment) -> Vec<Slot> {
        self.parked
            .iter()
            .filter(|(_, parked)| parked.retry_at <= now)
            .map(|(slot, _)| *slot)
            .collect()
    }

    /// Removes the parked requests of a slot and returns their ids in the original order.
    pub(super) fn unpark(&mut self, slot: Slot) -> impl Iterator<Item = u64> + use<> {
        self.parked.remove(&slot).into_iter().flat_map(|parked| parked.ids).map(|(_, id)| id)
    }

    pub(super) fn is_scan_due(&self, now: Moment) -> bool {
        now.since(self.overdue_scanned_at) >= OVERDUE_SCAN_INTERVAL
    }

    /// The requests past their deadline, if a scan is due.
    pub(super) fn scan_for_overdue_ids(&mut self, now: Moment) -> Vec<u64> {
        if !self.is_scan_due(now) {
            return Vec::new();
        }
        self.overdue_scanned_at = now;
        self.ids(|request| {
            // A slot that still holds a write refuses it by its next tick, which says more than
            // UNKNOWN.
            let is_local =
                matches!(request.destination, Some(Destination::Here | Destination::Sibling(_)));
            let grace =
                if is_local && request.write { OVERDUE_SCAN_INTERVAL } else { Duration::ZERO };
            let drift = Duration::from_micros(request.drift_micros.into());
            request.head.deadline <= now && now.since(request.head.deadline) >= grace + drift
        })
    }

    /// Whether no request is in flight or parked.
    #[inline]
    pub(super) fn is_idle(&self) -> bool {
        self.table.len() == 0 && self.parked.is_empty()
    }

    /// Whether the requests of all connections together exceed the shard's limit.
    #[inline]
    pub(super) fn is_full(&self) -> bool {
        self.bytes > self.bytes_max.0
    }

    /// The requests in flight to a peer.
    pub(super) fn in_flight_to(
        &mut self,
        node: NodeId,
    ) -> impl Iterator<Item = &mut PendingRequest> {
        let all = self.table.values_mut();
        all.filter(move |request| request.sent_on_link().is_some_and(|(peer, _)| peer == node))
    }

    /// The reads in flight to a peer, except those followed by a write of the same client and slot.
    pub(super) fn retryable_reads_sent_to(&mut self, node: NodeId) -> Vec<u64> {
        let slot_and_connection =
            |request: &PendingRequest| (request.head.slot, request.reply_to.connection_id);
        let mut writes = BTreeMap::new();
        for request in self.in_flight_to(node).filter(|request| request.write) {
            let last: &mut u64 = writes.entry(slot_and_connection(request)).or_default();
            *last = request.seq.max(*last);
        }
        self.ids(|request| {
            request.sent_on_link().is_some_and(|(peer, _)| peer == node)
                && !request.write
                && writes.get(&slot_and_connection(request)).is_none_or(|last| request.seq > *last)
        })
    }
}

#[cfg(test)]
mod tests {
    use piccolo_schema::ids::ClusterId;
    use piccolo_schema::key_slot::slot_of;
    use piccolo_schema::link::RequestKind;
    use piccolo_schema::time::Now;

    use super::*;
    use crate::shard::clients::session::ListenerKind;
    use crate::shard::context::control::Control;
    use crate::shard::protocol;
    use crate::shard::protocol::SlotRequest;
    use crate::shard::protocol::answer::Answer;
    use crate::shard::runtime::forwarding::table::RETAINED_CAPACITY_ITEMS;
    use crate::shard::testing::{connect, connection_ids, exchange, pair, single_shard, work};

    fn request(slot: Slot) -> PendingRequest {
        let head = SlotRequestHeader { slot, ..work(b"", RequestKind::Command, b"").head };
        let request = PendingRequest::new(head, true, Bytes::from_static(b"abc"), dummy_reply_to());
        PendingRequest { destination: Some(Destination::Unknown), ..request }
    }

    fn dummy_reply_to() -> ReplyTo {
        ReplyTo { connection_id: connection_ids(1)[0], reply_seq: 0, task_part_index: 0 }
    }

    #[test]
    fn the_memory_of_a_burst_of_forwarded_requests_is_freed() {
        let mut shards = pair(Now::default());
        let get = |key: usize| protocol::encode_command(&[b"GET", key.to_string().as_bytes()]);
        let gets: Vec<u8> = (0..4000).flat_map(get).collect();
        while shards[0].clients.forwarder.requests.len() <= 2 * RETAINED_CAPACITY_ITEMS {
            let client = connect(&mut shards[0]);
            shards[0].received(client, &gets);
            shards[0].turn();
        }
        while !shards[0].clients.forwarder.requests.is_idle()
            || shards[0].clients.connections.has_ready()
        {
            exchange(&mut shards);
        }
        let moment = Now::default().moment + crate::shard::clients::SHRINK_INTERVAL;
        shards[0].set_now(Now { moment, ..Now::default() });
        exchange(&mut shards);
        assert!(shards[0].clients.forwarder.requests.table.capacity() <= RETAINED_CAPACITY_ITEMS);
    }

    /// Request ids wrap around; sequence numbers do not.
    #[test]
    fn requests_keep_their_order_when_ids_wrap_around() {
        let slot = Slot::default();
        let mut requests = Requests::default();
        requests.table.last_generation = u32::MAX - 2;
        let ids: Vec<u64> = (0..5).map(|_| requests.insert(request(slot))).collect();
        assert!(!ids.is_sorted(), "{ids:x?}");
        assert_eq!(requests.ids(|_| true), ids);
        let seqs = ids.iter().map(|id| requests.get_mut(*id).unwrap().seq);
        let seqs: Vec<u64> = seqs.collect();
        let paths = requests.in_flight_paths(&[slot]);
        for (seq, first) in seqs.iter().zip([true, false, false, false, false]) {
            assert_eq!(paths.overtakes(slot, *seq, (Destination::Here, 0)), !first);
            assert!(!paths.overtakes(slot, *seq, (Destination::Unknown, 0)));
        }
        assert_eq!(requests.bytes, 15);
        let incoming = Some(Box::new(IncomingReply::new(Offer { id: ids[0], bytes: 300_000 })));
        requests.get_mut(ids[0]).unwrap().incoming_reply = incoming;
        let paths = requests.in_flight_paths(&[slot]);
        assert!(!paths.overtakes(slot, seqs[1], (Destination::Here, 0)), "the first is executed");
        for id in ids {
            assert!(requests.remove(id).is_some());
        }
        assert_eq!(requests.bytes, 0);
    }

    /// A client read a key and then wrote it. The write may still execute, so the read must stay
    /// before it.
    #[test]
    fn a_read_is_not_retried_if_a_write_of_its_client_follows() {
        let mut shard = single_shard(NodeId(1), Now::default());
        let address = ([127, 0, 0, 1], 9).into();
        let connection_ids = [0; 2].map(|_| shard.accept_client(address, ListenerKind::Client));
        let there = Some(Destination::Peer(NodeId(2), Lane::Ordinary));
        let mut send = |connection_id, write| {
            let reply_to = ReplyTo { connection_id, reply_seq: 0, task_part_index: 0 };
            shard.clients.forwarder.requests.insert(PendingRequest {
                write,
                destination: there,
                reply_to,
                ..request(Slot::default())
            })
        };
        let [first, _, later, others] = [
            send(connection_ids[0], false),
            send(connection_ids[0], true),
            send(connection_ids[0], false),
            send(connection_ids[1], false),
        ];
        shard.clients.forwarder.retry_reads_sent_to(
            &mut shard.clients.connections,
            &mut shard.env,
            NodeId(2),
        );
        let waits = |id| {
            shard
                .clients
                .forwarder
                .requests
                .get_mut(id)
                .is_some_and(|request| request.destination == there)
        };
        assert_eq!([first, later, others].map(waits), [true, false, false]);
        assert_eq!(shard.clients.forwarder.requests.len(), 4);
        // The retried reads have new ids, so that a late answer from that node is ignored.
        let late = Answer::Reply(b"$3\r\nold\r\n");
        shard.clients.io(&mut shard.slots, &mut shard.env).on_answer(others, late);
        assert_eq!(shard.clients.forwarder.requests.len(), 4);
    }

    /// Scanning all requests once per request would take minutes.
    #[test]
    #[ignore = "needs more time than `cargo test` has"]
    fn a_hundred_thousand_parked_requests_are_resent_in_one_turn() {
        let mut now = Now::default();
        let mut shard = single_shard(NodeId(1), now);
        for number in 0..100_000 {
            let key = number.to_string();
            let body = protocol::encode_command(&[b"SET", key.as_bytes(), b"v"]);
            let (slot, kind) = (slot_of(key.as_bytes()), RequestKind::Command);
            let database = piccolo_schema::database::Database::FIRST;
            let slot_request = SlotRequest {
                task_part_id: 0,
                slot,
                database,
                kind,
                is_write: true,
                body: body.into(),
            };
            let mut io = shard.clients.io(&mut shard.slots, &mut shard.env);
            io.forward(slot_request, false, dummy_reply_to());
        }
        shard.control(Control::Enter { cluster: ClusterId(7), create: true });
        now.moment = now.moment + PARKED_RETRY_DELAY;
        shard.set_now(now);
        shard.clients.tick_requests(&mut shard.slots, &mut shard.env);
        assert_eq!(
            (
                shard.clients.forwarder.requests.len(),
                shard.env.context.counters.entry_and_byte_totals.led()
            ),
            (0, 100_000)
        );
    }
}
