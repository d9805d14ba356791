//! NOLOOP: remembers which client sent a write, so that the client is not told of its own change.

use std::collections::{BTreeSet, VecDeque};

use crate::shard::transport::ConnectionId;

/// How many writes are remembered. For an older one its client gets a needless invalidation.
const WRITES_MAX: usize = 4096;

/// The clients that track with NOLOOP, and their latest writes.
#[derive(Debug, Default)]
pub(crate) struct Noloop {
    clients: BTreeSet<ConnectionId>,
    /// The request id and client of each recent write, ordered by id, which rises until it wraps
    /// around.
    writes: VecDeque<(u64, ConnectionId)>,
}

impl Noloop {
    #[inline]
    pub(crate) fn has_clients(&self) -> bool {
        !self.clients.is_empty()
    }

    /// Turns NOLOOP on or off for a client.
    pub(super) fn set(&mut self, client: ConnectionId, is_noloop: bool) {
        if is_noloop {
            self.clients.insert(client)
        } else {
            self.clients.remove(&client)
        };
    }

    /// Remembers which client sent a write request, if that client uses NOLOOP.
    #[cold]
    pub(crate) fn record_write(&mut self, request: u64, client: ConnectionId) {
        if self.clients.contains(&client) {
            self.writes.drain(..self.writes.len().saturating_sub(WRITES_MAX));
            self.writes.push_back((request, client));
        }
    }

    /// The client with NOLOOP that sent this request.
    pub(super) fn writer(&self, request: i64) -> Option<ConnectionId> {
        let at = self.writes.binary_search_by_key(&request.cast_unsigned(), |(id, _)| *id).ok()?;
        Some(self.writes[at].1).filter(|client| self.clients.contains(client))
    }
}
