//! The latest committed steps of a shard, numbered.

use std::collections::VecDeque;

use piccolo_schema::time::Moment;
use piccolo_schema::watch::{News, Poll, Step};

/// Polls that it takes to read all that is kept, about.
const PAGES: usize = 32;

/// More steps than a shard makes in a microsecond.
const STEPS_EACH_MICROSECOND: u64 = 256;

/// Steps, of which the oldest make room for new ones.
#[derive(Debug)]
pub(super) struct Recent {
    steps: VecDeque<Step>,
    /// The number of the oldest.
    first: u64,
    bytes: usize,
    bytes_max: usize,
}

impl Recent {
    /// Numbers begin above all that the shard gave before `now`, so that no old cursor fits.
    pub(super) fn new(bytes_max: usize, now: Moment) -> Self {
        let first = 1 + now.0 * STEPS_EACH_MICROSECOND;
        Self { steps: VecDeque::new(), first, bytes: 0, bytes_max }
    }

    pub(super) fn push(&mut self, step: Step) {
        self.bytes += step.bytes();
        self.steps.push_back(step);
        while let Some(oldest) = self.steps.pop_front_if(|_| self.bytes > self.bytes_max) {
            self.bytes -= oldest.bytes();
            self.first += 1;
        }
    }

    /// Whether every step from `cursor` on is here.
    pub(super) fn reaches(&self, cursor: u64) -> bool {
        (self.first..=self.end()).contains(&cursor)
    }

    /// Fills in a page of steps, from as near to `cursor` as there are any.
    pub(super) fn read(&self, cursor: u64, poll: &Poll, news: &mut News) {
        news.cursor = cursor.clamp(self.first, self.end());
        let mut bytes = 0;
        for step in self.steps.range((news.cursor - self.first) as usize..) {
            if bytes >= self.bytes_max / PAGES {
                news.has_more = true;
                return;
            }
            bytes += step.bytes();
            news.steps.extend(poll.part_of(step));
            news.cursor += 1;
        }
    }

    fn end(&self) -> u64 {
        self.first + self.steps.len() as u64
    }
}
