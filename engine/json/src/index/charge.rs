//! Counts the memory of indexes. The store cannot, because a read may build an index.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

/// Bytes that count in a total until this is dropped.
#[derive(Debug)]
pub(super) struct Charge {
    total_bytes: Option<Arc<AtomicUsize>>,
    bytes: usize,
}

impl Charge {
    pub(super) fn new(total_bytes: Option<Arc<AtomicUsize>>) -> Self {
        Self { total_bytes, bytes: 0 }
    }

    /// An empty charge to the same total.
    pub(super) fn another(&self) -> Self {
        Self::new(self.total_bytes.clone())
    }

    pub(super) fn add(&mut self, bytes: usize) {
        self.set(self.bytes + bytes);
    }

    pub(super) fn set(&mut self, bytes: usize) {
        if let Some(total) = self.total_bytes.as_ref().filter(|_| bytes != self.bytes) {
            total.fetch_add(bytes.wrapping_sub(self.bytes), Relaxed);
        }
        self.bytes = bytes;
    }
}

impl Clone for Charge {
    fn clone(&self) -> Self {
        let mut copy = self.another();
        copy.set(self.bytes);
        copy
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}
