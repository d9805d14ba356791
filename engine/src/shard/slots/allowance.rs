//! How much is replied at once. A short command may have a long reply, and nobody knows before it
//! is executed: without an end to each turn a crowd's replies would all be in memory before the
//! budget of clients saw the first.

use std::time::Duration;

use piccolo_schema::ids::Slot;

/// Bytes of replies after which further work waits: some milliseconds of copying.
const REPLY_BYTES_MAX: usize = 8 << 20;
/// What a microsecond of scripts counts for: after 8 ms of them further work waits.
const MICROSECOND_BYTES: usize = 1 << 10;

/// What has been replied since work that waits had its turn.
#[derive(Debug, Default)]
pub(super) struct Allowance {
    spent_bytes: usize,
    /// The slot at which it was used up last: those behind it come first next time.
    pub(super) ended_at: Option<Slot>,
}

impl Allowance {
    #[inline]
    pub(super) fn spend_time(&mut self, time: Duration) {
        self.spend(time.as_micros() as usize * MICROSECOND_BYTES);
    }

    #[inline]
    pub(super) fn spend(&mut self, bytes: usize) {
        self.spent_bytes += bytes;
    }

    #[inline]
    pub(super) fn is_used_up(&self) -> bool {
        self.spent_bytes > REPLY_BYTES_MAX
    }

    #[inline]
    pub(super) fn renew(&mut self) {
        self.spent_bytes = 0;
    }
}
