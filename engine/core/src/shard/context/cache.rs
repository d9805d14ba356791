//! A shard's copy of a [cache's list of active nodes](crate::cache), which it reads without a lock.

use std::sync::Arc;

use piccolo_schema::ids::NodeId;
use piccolo_schema::shard_message::cache::ActiveList;
use piccolo_schema::time::Moment;

use super::Context;
use crate::cache::SharedCache;

/// The state of the cache at the shard's current time.
#[derive(Debug)]
pub(crate) struct CacheView {
    pub(crate) shared: Arc<SharedCache>,
    /// The list that the shard has applied to its slots.
    pub(crate) list: Arc<ActiveList>,
    /// Until then, a node that `list` has excluded may still serve.
    pub(crate) former_leases_end: Moment,
    pub(crate) has_lease: bool,
}

impl CacheView {
    pub(super) fn new(shared: Arc<SharedCache>) -> Self {
        Self { shared, list: Arc::default(), former_leases_end: Moment(0), has_lease: false }
    }
}

impl Context {
    /// Whether the node has entered a cluster with `--cache`.
    #[inline]
    pub(crate) fn is_cache(&self) -> bool {
        self.cache.is_some()
    }

    /// Whether the cluster is a cache in which this node may serve its slots now.
    pub(crate) fn has_cache_lease(&self) -> bool {
        self.cache.as_ref().is_some_and(|cache| cache.has_lease)
    }

    /// Whether the cluster is a cache in which this node may not serve its slots now.
    #[inline]
    pub(crate) fn lacks_cache_lease(&self) -> bool {
        self.cache.as_ref().is_some_and(|cache| !cache.has_lease)
    }

    /// The nodes of a cache that may hold slots.
    pub(crate) fn active_cache_nodes(&self) -> impl Iterator<Item = NodeId> {
        self.cache.iter().flat_map(|cache| cache.list.nodes.keys().copied())
    }

    /// Whether the cluster is a cache in which `node` may hold no slots.
    #[inline]
    pub(crate) fn is_inactive(&self, node: NodeId) -> bool {
        self.cache.as_ref().is_some_and(|cache| !cache.list.contains(node))
    }
}
