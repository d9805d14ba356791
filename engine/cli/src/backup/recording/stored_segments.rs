//! Counts the segments that a recording has stored, to notice when the store loses one.

use piccolo_schema::time::UnixMillis;

use super::segment::Segment;
use crate::backup::store::Object;

const SEGMENTS_BETWEEN_CHECKS_MIN: usize = 5;
/// A check lists all of a recording's files, so a longer recording is checked less often.
const LISTED_NAMES_PER_SEGMENT: usize = 100;

#[derive(Clone, Copy, Default)]
pub(super) struct StoredSegments {
    count: usize,
    unchecked: usize,
    end: UnixMillis,
}

impl StoredSegments {
    /// Returns whether a check is due.
    pub(super) fn add(&mut self, segment: Segment) -> bool {
        self.count += 1;
        self.end = segment.to;
        let interval = SEGMENTS_BETWEEN_CHECKS_MIN.max(self.count / LISTED_NAMES_PER_SEGMENT);
        self.unchecked = (self.unchecked + 1) % interval;
        self.unchecked == 0
    }

    /// Whether a listing has the backup and each counted segment. It may have later ones too.
    pub(super) fn are_all_in(self, objects: &[Object], backup: &str) -> bool {
        let segments = objects.iter().filter_map(|it| Segment::parse(&it.name));
        let counted = segments.filter(|(owner, it)| *owner == backup && it.to <= self.end);
        objects.iter().any(|it| it.name == backup) && counted.count() >= self.count
    }
}
