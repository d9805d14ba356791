//! The budget for reply bytes in one turn. A short command may have a long reply, whose size is
//! unknown until it runs. Without this limit, the replies to many clients would all be in memory
//! before the client memory budget saw the first.

use std::time::Duration;

use piccolo_schema::ids::Slot;

/// Bytes of replies after which further requests wait: a few milliseconds of copying.
const REPLY_BYTES_MAX: usize = 8 << 20;
/// The cost of a microsecond of script time, in bytes. Requests wait after 8 ms of scripts.
const BYTES_PER_SCRIPT_MICROSECOND: usize = 1 << 10;

/// The budget spent since held requests were last resumed.
#[derive(Debug, Default)]
pub(super) struct TurnBudget {
    spent_bytes: usize,
    /// The slot at which the budget last ran out. The slots after it go first next time.
    pub(super) exhausted_at: Option<Slot>,
}

impl TurnBudget {
    #[inline]
    pub(super) fn spend_time(&mut self, time: Duration) {
        self.spend(time.as_micros() as usize * BYTES_PER_SCRIPT_MICROSECOND);
    }

    #[inline]
    pub(super) fn spend(&mut self, bytes: usize) {
        self.spent_bytes += bytes;
    }

    #[inline]
    pub(super) fn is_exhausted(&self) -> bool {
        self.spent_bytes > REPLY_BYTES_MAX
    }

    #[inline]
    pub(super) fn reset(&mut self) {
        self.spent_bytes = 0;
    }
}
