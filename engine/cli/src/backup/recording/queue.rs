//! The temporary files of a recording that wait for the store. Waiting segments are joined, so a
//! slow store gets fewer and longer files instead of falling behind.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Seek, SeekFrom};

use super::segment::{Coverage, Segment};
use crate::backup::take::follow::Finished;

/// Each file takes a descriptor. At least 200 of them are filled, with about 12 GiB.
const FILES_MAX: usize = 300;
/// A file of this size takes no further segment, and is not copied into another.
const FILE_BYTES_TARGET: u64 = 64 << 20;
/// From this many waiting files on, a database's repeated flushes are listed as one.
const FILES_TO_JOIN_FLUSHES: usize = 4;
/// From this many on, the times next to a gap become a part of it.
const FILES_TO_JOIN_GAPS: usize = 100;

#[derive(Default)]
pub(super) struct Queue(VecDeque<Finished>);

impl Queue {
    /// Whether no more waits than with a store that keeps up.
    pub(super) fn is_short(&self) -> bool {
        self.0.len() <= FILES_TO_JOIN_FLUSHES
    }

    pub(super) fn is_full(&self) -> bool {
        self.0.len() >= FILES_MAX
    }

    pub(super) fn push(&mut self, mut next: Finished) -> io::Result<()> {
        let count = self.0.len();
        if let Some(Finished::Segment(file, segment)) = self.0.back_mut()
            && let Finished::Segment(next_file, next) = &mut next
            && may_join(segment, next, count)
            && file.metadata()?.len().max(next_file.metadata()?.len()) < FILE_BYTES_TARGET
        {
            let appended = append(file, next_file);
            return appended.map(|()| segment.extend(*next));
        }
        self.0.push_back(next);
        Ok(())
    }

    pub(super) fn pop(&mut self) -> Option<Finished> {
        self.0.pop_front()
    }
}

/// A listing reads only names, so a gap needs a file of its own, and a flush must begin a file.
fn may_join(last: &Segment, next: &Segment, waiting_files: usize) -> bool {
    let listed_flushes = if waiting_files >= FILES_TO_JOIN_FLUSHES { last.flushed.0 } else { 0 };
    let has_gap = last.coverage.max(next.coverage) == Coverage::Gap;
    waiting_files >= FILES_TO_JOIN_GAPS || (!has_gap && next.flushed.0 & !listed_flushes == 0)
}

/// If the disk is full, `file` keeps its earlier segments.
fn append(file: &mut File, next: &mut File) -> io::Result<()> {
    let end = file.seek(SeekFrom::End(0))?;
    next.rewind()?;
    io::copy(next, file).map(drop).or_else(|error| file.set_len(end).and(Err(error)))
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;
    use crate::backup::store::file_in_tmpdir;

    /// The start and the number of segments of each file, after `count` segments of a second.
    fn queued(count: u64, alter: impl Fn(u64, &mut Segment)) -> Vec<(u64, u64)> {
        let mut queue = Queue::default();
        for second in 0..count {
            let mut file = file_in_tmpdir().unwrap().0;
            file.write_all(b"x").unwrap();
            let mut segment = Segment::of_seconds(second, second + 1, Coverage::Full);
            alter(second, &mut segment);
            queue.push(Finished::Segment(file, segment)).unwrap();
        }
        let describe = |finished| {
            let Finished::Segment(file, segment) = finished else { panic!("a backup") };
            (segment.from.0 / 1000, file.metadata().unwrap().len())
        };
        queue.0.into_iter().map(describe).collect()
    }

    #[test]
    fn waiting_segments_are_joined_but_gaps_and_flushes_keep_their_times() {
        let files = queued(1000, |second, segment| match second {
            100 => segment.coverage = Coverage::Gap,
            200 => segment.flushed.0 = 1,
            _ => {}
        });
        assert_eq!(files, [(0, 100), (100, 1), (101, 99), (200, 800)]);
    }

    #[test]
    fn small_segments_never_fill_the_queue() {
        assert_eq!(queued(400, |_, it| it.flushed.0 = 1).len(), FILES_TO_JOIN_FLUSHES);
        assert_eq!(queued(400, |_, it| it.coverage = Coverage::Gap).len(), FILES_TO_JOIN_GAPS);
    }
}
