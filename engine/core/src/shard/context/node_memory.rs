//! Lets INFO in a script read the memory that all shards have published.

use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Weak};

use piccolo_command::script::gauges::NodeMemory;

use super::Context;
use crate::stats::counters::SharedCounters;

/// The reference is weak, because the counters own this value.
#[derive(Debug)]
struct PublishedMemory(AssertUnwindSafe<Weak<[SharedCounters]>>);

impl NodeMemory for PublishedMemory {
    fn used_and_max_bytes(&self) -> Option<(u64, u64)> {
        let shards = self.0.upgrade()?;
        Some((shards.iter().map(|it| it.bytes.get()).sum(), shards[0].memory_bytes_max.get()))
    }
}

impl Context {
    pub(super) fn show_memory_to_scripts(&self) {
        let memory = PublishedMemory(AssertUnwindSafe(Arc::downgrade(&self.shared)));
        self.own_shared_counters().scripts.node_memory.get_or_init(|| Box::new(memory));
    }
}
