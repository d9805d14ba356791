//! Limits how many long replies are fetched from other nodes at once. A link sends their chunks
//! round-robin, so fetching all at once would buffer many incomplete replies that no budget counts.

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_schema::limits::BODY_BYTES_MAX;
use piccolo_schema::link::Offer;
use piccolo_schema::time::Moment;

use crate::shard::transport::ConnectionId;

/// Maximum bytes of long replies being fetched at once, unless a single reply is longer.
const FETCHING_BYTES_MAX: usize = 16 << 20;

/// How long the first waiting fetch waits for clients to read their output. Then it starts anyway,
/// and if that exceeds the budget, the client with the most unread bytes is disconnected.
const FETCH_WAIT_MAX: Duration = Duration::from_secs(2);

/// Number of waiting fetches that are examined: smaller replies may pass one that must wait.
const CANDIDATES_MAX: usize = 64;

/// The long replies that are being fetched, and those that wait to be fetched.
#[derive(Debug, Default)]
pub(crate) struct Fetches {
    /// Sizes of the replies being fetched, by request id.
    pub(crate) fetching: BTreeMap<u64, usize>,
    /// The clients whose fetch has not started, by request id, which is the order of starting.
    pub(crate) wanted: BTreeMap<u64, ConnectionId>,
    /// Since when the first waiting fetch has not fit.
    pub(crate) waits_since: Option<Moment>,
    /// Clients whose next long reply may be due.
    pub(crate) due: Vec<ConnectionId>,
}

impl Fetches {
    #[inline]
    pub(crate) fn is_idle(&self) -> bool {
        self.wanted.is_empty() && self.due.is_empty()
    }

    /// The request ids and clients of the first waiting fetches.
    pub(crate) fn first_wanted(&self) -> Vec<(u64, ConnectionId)> {
        self.wanted
            .iter()
            .take(CANDIDATES_MAX)
            .map(|(id, connection_id)| (*id, *connection_id))
            .collect()
    }

    /// Whether a reply of `bytes` may be fetched with `available` bytes left in the clients'
    /// budget. Exceeding the budget would disconnect a client that may be reading as fast as it
    /// can.
    pub(crate) fn can_fetch(&self, bytes: usize, available: usize) -> bool {
        let fetching: usize = self.fetching.values().sum();
        let alone = fetching == 0 && bytes <= available;
        alone || fetching + bytes <= FETCHING_BYTES_MAX.min(available / 2)
    }

    /// Records that the first fetch must wait. Returns whether it has waited long enough.
    pub(crate) fn is_overdue(&mut self, now: Moment) -> bool {
        let since = *self.waits_since.get_or_insert(now);
        self.fetching.is_empty() && now.since(since) >= FETCH_WAIT_MAX
    }
}

/// A long reply that a peer has offered, and the chunks received so far.
#[derive(Debug)]
pub(crate) struct IncomingReply {
    bytes: usize,
    received: Vec<u8>,
}

impl IncomingReply {
    pub(crate) fn new(offer: Offer) -> Self {
        Self { bytes: offer.bytes as usize, received: Vec::new() }
    }

    /// Length of the whole reply.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Appends the next chunk, and returns the reply once it is complete.
    pub(crate) fn add_chunk(&mut self, chunk: &[u8]) -> Option<Vec<u8>> {
        let remaining = self.bytes.min(BODY_BYTES_MAX).saturating_sub(self.received.len());
        self.received.reserve_exact(remaining.max(chunk.len()));
        self.received.extend_from_slice(chunk);
        (self.received.len() >= self.bytes).then(|| std::mem::take(&mut self.received))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_replies_are_fetched_at_once_but_always_one_that_fits() {
        let mut fetches = Fetches::default();
        let mut fetched = 0;
        while fetches.can_fetch(5 << 20, 1 << 30) {
            fetches.fetching.insert(fetched, 5 << 20);
            fetched += 1;
        }
        assert_eq!(fetched, 3);
        assert!(!fetches.can_fetch(1 << 20, 20 << 20), "clients have much to read");
        fetches.fetching.clear();
        assert!(fetches.can_fetch(64 << 20, 64 << 20), "it would never come");
        assert!(!fetches.can_fetch(64 << 20, 63 << 20), "somebody would be cut off for it");
        let now = Moment(0) + FETCH_WAIT_MAX;
        assert!(!fetches.is_overdue(now) && !fetches.is_overdue(now + FETCH_WAIT_MAX / 2));
        assert!(fetches.is_overdue(now + FETCH_WAIT_MAX), "it comes in the end");
    }
}
