//! Divides a transfer into parts, runs a few at a time, and shows the progress.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::thread;

use crate::backup::{BackupError, check_interrupt};
use crate::transfer::progress::Progress;

/// The unit of transfer and of retry. S3 wants at least 5 MiB.
pub(super) const PART_BYTES: u64 = 8 << 20;
const PARTS_IN_FLIGHT_MAX: usize = 3;

/// Returns the results in the order of the parts. No part starts after an error or a signal.
pub(super) fn transfer<T: Send>(
    verb: &'static str,
    bytes: Range<u64>,
    part_bytes: u64,
    transfer_part: impl Fn(Range<u64>) -> Result<T, BackupError> + Sync,
) -> Result<Vec<T>, BackupError> {
    if bytes.is_empty() {
        return Ok(Vec::new());
    }
    let mut progress = Progress::start(verb, bytes.end - bytes.start);
    let next = AtomicU64::new(bytes.start);
    let work = |sender: mpsc::Sender<_>| loop {
        let start = next.fetch_add(part_bytes, Ordering::Relaxed);
        if start >= bytes.end {
            break;
        }
        let part = start..bytes.end.min(start + part_bytes);
        let result = check_interrupt().and_then(|()| transfer_part(part));
        if result.is_err() {
            next.store(bytes.end, Ordering::Relaxed);
        }
        drop(sender.send((start, result)));
    };
    thread::scope(|scope| {
        let (sender, receiver) = mpsc::channel();
        for sender in vec![sender; PARTS_IN_FLIGHT_MAX] {
            scope.spawn(|| work(sender));
        }
        let mut results = BTreeMap::new();
        for (start, result) in receiver {
            results.insert(start, result?);
            progress.advance(0, part_bytes.min(bytes.end - start));
        }
        Ok(results.into_values().collect())
    })
}
