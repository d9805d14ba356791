//! Counts the segments that a recording has stored, to notice when the store loses one.

use super::segment::Segment;
use crate::backup::store::Object;

const SEGMENTS_BETWEEN_CHECKS_MIN: usize = 5;
/// A check lists all of a recording's files, so a longer recording is checked less often.
const LISTED_NAMES_PER_SEGMENT: usize = 100;

#[derive(Default)]
pub(super) struct StoredSegments {
    count: usize,
    unchecked: usize,
}

impl StoredSegments {
    /// Returns whether a check is due.
    pub(super) fn add_one(&mut self) -> bool {
        self.count += 1;
        let interval = SEGMENTS_BETWEEN_CHECKS_MIN.max(self.count / LISTED_NAMES_PER_SEGMENT);
        self.unchecked = (self.unchecked + 1) % interval;
        self.unchecked == 0
    }

    /// Whether a listing has the backup and each of its segments.
    pub(super) fn are_all_in(&self, objects: &[Object], backup: &str) -> bool {
        let segments = objects.iter().filter_map(|it| Segment::parse(&it.name));
        objects.iter().any(|it| it.name == backup)
            && segments.filter(|(owner, _)| *owner == backup).count() >= self.count
    }
}
