//! Caches the replies to CLUSTER SLOTS, SHARDS and NODES.
//!
//! Clients request them in bursts, for instance after a node failure. So the encoded replies are
//! kept until a route or a member changes.

use std::sync::Arc;

use crate::shard::slots::routes::Routes;

/// The kind of a cached reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Listing {
    Slots,
    Shards,
    Nodes,
}

/// Kinds of cached replies, times the versions of RESP.
const CACHED_REPLIES: usize = 6;

/// The encoded replies about nodes and routes.
#[derive(Debug, Default)]
pub(crate) struct TopologyCache {
    /// The number of route changes when `cached` was encoded.
    routes: u64,
    cached: [Option<Arc<[u8]>>; CACHED_REPLIES],
}

impl TopologyCache {
    /// The cached reply of a kind; on a miss, `encode` builds it.
    pub(crate) fn reply(
        &mut self,
        kind: Listing,
        resp3: bool,
        routes: &Routes,
        encode: impl FnOnce() -> Vec<u8>,
    ) -> Arc<[u8]> {
        if self.routes != routes.changes() {
            self.cached = Default::default();
            self.routes = routes.changes();
        }
        let index = kind as usize * 2 + usize::from(resp3);
        if let Some(cached) = &self.cached[index] {
            return cached.clone();
        }
        let reply: Arc<[u8]> = encode().into();
        self.cached[index] = Some(reply.clone());
        reply
    }
}
