//! No more is asked than the others answer. Questions that pile up on a narrow link, or before a
//! node that is short of processor, would all be answered too late to count.

use std::time::Duration;

use piccolo_schema::time::Moment;

/// Time without a question or an answer after which what is open counts as lost: links break, and
/// a node that knows other members says nothing.
const SILENCE: Duration = Duration::from_millis(500);

/// The questions of a shard that are on their way.
#[derive(Debug, Default)]
pub(super) struct Window {
    open: usize,
    stirred: Moment,
}

impl Window {
    pub(super) fn asked(&mut self, now: Moment) {
        (self.open, self.stirred) = (self.open_at(now) + 1, now);
    }

    pub(super) fn answered(&mut self, now: Moment) {
        (self.open, self.stirred) = (self.open.saturating_sub(1), now);
    }

    /// Questions whose answers are still to be expected.
    pub(super) fn open_at(&self, now: Moment) -> usize {
        if now.since(self.stirred) < SILENCE { self.open } else { 0 }
    }
}
