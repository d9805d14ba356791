//! Replies that tell which node leads which slots.
//!
//! Clients ask in storms, for instance when a node has gone: replies are kept, encoded, until a
//! route or a member changes.

use std::sync::Arc;

use crate::shard::slots::routes::Routes;

/// A reply that is kept.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Listing {
    Slots,
    Shards,
    Nodes,
}

/// Kinds of replies that are kept, times the versions of RESP.
const KEPT: usize = 6;

/// What has been encoded of nodes and routes.
#[derive(Debug, Default)]
pub(crate) struct TopologyCache {
    /// The state of the routes when `kept` was encoded.
    routes: u64,
    kept: [Option<Arc<[u8]>>; KEPT],
}

impl TopologyCache {
    /// The reply of a kind, encoded by `encode` unless it is kept still.
    pub(crate) fn reply(
        &mut self,
        kind: Listing,
        resp3: bool,
        routes: &Routes,
        encode: impl FnOnce() -> Vec<u8>,
    ) -> Arc<[u8]> {
        if self.routes != routes.changes() {
            self.kept = Default::default();
            self.routes = routes.changes();
        }
        let place = kind as usize * 2 + usize::from(resp3);
        if let Some(kept) = &self.kept[place] {
            return kept.clone();
        }
        let reply: Arc<[u8]> = encode().into();
        self.kept[place] = Some(reply.clone());
        reply
    }
}
