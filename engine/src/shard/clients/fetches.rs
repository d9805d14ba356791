//! Long replies on their way here from other nodes. A link carries a part of each in turn: if all
//! came at once, much of many would be here, counted for nobody, and none of it whole.

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_schema::limits::BODY_BYTES_MAX;
use piccolo_schema::link::Offer;
use piccolo_schema::time::Moment;

use crate::shard::stream::StreamKey;

/// Bytes of long replies that are fetched at once, unless one alone has more.
const COMING_BYTES_MAX: usize = 16 << 20;

/// How long the first one waits for clients to read what they have. Then it comes all the same, and
/// whoever has most unread is cut off if that is too much.
const PATIENCE: Duration = Duration::from_secs(2);

/// Of those that are wanted, so many are looked at: smaller ones pass by one that has to wait.
const LOOKS_MAX: usize = 64;

/// Which are fetched, and which are wanted.
#[derive(Debug, Default)]
pub(crate) struct Fetches {
    /// Bytes by the numbers of their requests.
    pub(super) coming: BTreeMap<u64, usize>,
    /// Whose turn comes then, in order.
    pub(super) wanted: BTreeMap<u64, StreamKey>,
    /// Since when there is no room for the first.
    pub(super) waits_since: Option<Moment>,
    /// Clients for which the next one may be due.
    pub(super) due: Vec<StreamKey>,
}

impl Fetches {
    #[inline]
    pub(crate) fn is_idle(&self) -> bool {
        self.wanted.is_empty() && self.due.is_empty()
    }

    /// The first of those that are wanted, with their clients.
    pub(super) fn first_wanted(&self) -> Vec<(u64, StreamKey)> {
        self.wanted.iter().take(LOOKS_MAX).map(|(id, key)| (*id, *key)).collect()
    }

    /// Whether so many bytes more may be fetched, if clients may have so much more in all: beyond
    /// that somebody would be cut off, who perhaps reads as fast as he can.
    pub(super) fn takes(&self, bytes: usize, room: usize) -> bool {
        let coming: usize = self.coming.values().sum();
        let alone = coming == 0 && bytes <= room;
        alone || coming + bytes <= COMING_BYTES_MAX.min(room / 2)
    }

    /// The first one has to wait. Whether it has waited for long enough.
    pub(super) fn is_over_due(&mut self, now: Moment) -> bool {
        let since = *self.waits_since.get_or_insert(now);
        self.coming.is_empty() && now.since(since) >= PATIENCE
    }
}

/// A long reply on its way here.
#[derive(Debug)]
pub(crate) struct Coming {
    bytes: usize,
    come: Vec<u8>,
}

impl Coming {
    pub(crate) fn new(offer: Offer) -> Self {
        Self { bytes: offer.bytes as usize, come: Vec::new() }
    }

    /// Of all of it.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Takes in the next part, and returns the reply once it is whole.
    pub(super) fn take(&mut self, part: &[u8]) -> Option<Vec<u8>> {
        let room = self.bytes.min(BODY_BYTES_MAX).saturating_sub(self.come.len());
        self.come.reserve_exact(room.max(part.len()));
        self.come.extend_from_slice(part);
        (self.come.len() >= self.bytes).then(|| std::mem::take(&mut self.come))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_come_at_once_and_one_always_if_there_is_any_room() {
        let mut fetches = Fetches::default();
        let mut fetched = 0;
        while fetches.takes(5 << 20, 1 << 30) {
            fetches.coming.insert(fetched, 5 << 20);
            fetched += 1;
        }
        assert_eq!(fetched, 3);
        assert!(!fetches.takes(1 << 20, 20 << 20), "clients have much to read");
        fetches.coming.clear();
        assert!(fetches.takes(64 << 20, 64 << 20), "it would never come");
        assert!(!fetches.takes(64 << 20, 63 << 20), "somebody would be cut off for it");
        let now = Moment(0) + PATIENCE;
        assert!(!fetches.is_over_due(now) && !fetches.is_over_due(now + PATIENCE / 2));
        assert!(fetches.is_over_due(now + PATIENCE), "it comes in the end");
    }
}
