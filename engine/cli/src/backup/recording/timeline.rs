//! Which times the files of a store can restore, judged by their names.

use std::collections::BTreeMap;

use piccolo_schema::time::UnixMillis;

use super::segment::Segment;
use super::time::{Until, format};
use crate::backup::BackupError;
use crate::backup::catalog::{self, Entry};
use crate::backup::store::Store;
use crate::output;

/// A cut stands for later times up to this age. The rest of the promised 2 s allows for the shards'
/// different instants.
const CUT_AGE_MILLIS_MAX: u64 = 1900;

pub(super) struct Timeline {
    /// Oldest first.
    backups: Vec<Entry>,
    /// In order, by the name of their backup, which may be gone.
    segments: BTreeMap<String, Vec<Segment>>,
}

/// A backup and its first segments, which restore the times `from` their cut `to` a later one.
struct State<'a> {
    backup: &'a Entry,
    segments: &'a [Segment],
    from: UnixMillis,
    to: UnixMillis,
}

impl Timeline {
    pub(super) fn read(store: &Store) -> Result<Self, BackupError> {
        // A backup is stored before its segments, so it is listed after them.
        let (objects, mut segments) = (store.list("")?, BTreeMap::<_, Vec<_>>::new());
        for (backup, segment) in objects.iter().filter_map(|it| Segment::parse(&it.name)) {
            segments.entry(backup.to_owned()).or_default().push(segment);
        }
        Ok(Self { backups: catalog::list(store)?, segments })
    }

    /// The time of the last segment, even if it cannot be restored.
    pub(super) fn end(&self) -> Option<UnixMillis> {
        self.segments.values().flatten().map(|it| it.to).max()
    }

    /// The files that restore a time, or what the store lacks.
    pub(super) fn locate(&self, until: Until) -> Result<(&Entry, &[Segment]), String> {
        let end = self.end().ok_or("has no changes that `piccolo backup --follow` recorded")?;
        let time = if let Until::Time(time) = until { time } else { end };
        let covering = self.states().filter(|it| (it.from..=it.to).contains(&time));
        if let Some(state) = covering.max_by_key(|it| it.from) {
            return Ok((state.backup, state.segments));
        }
        let cuts = || self.states().map(|it| it.from);
        let before = cuts().filter(|it| *it < time).max().map(format);
        let after = cuts().filter(|it| *it > time).min().map(format);
        let (cause, time) = (self.gap_cause(time), format(time));
        let advice = match (before, after) {
            (Some(before), Some(after)) => format!("the nearest times are {before} and {after}"),
            (Some(nearest), None) | (None, Some(nearest)) => {
                format!("the nearest time is {nearest}")
            }
            (None, None) => "see --list".into(),
        };
        Err(format!("has a gap at {time} ({cause}): {advice}"))
    }

    /// The lines of `--list`.
    pub(super) fn describe(&self) -> Vec<String> {
        let mut events = Vec::new();
        for Entry { name, bytes, time, .. } in &self.backups {
            events.push((*time, format!("backup    {name} ({})", output::bytes(*bytes))));
        }
        let gap = |from: UnixMillis, to| {
            let cause = self.gap_cause(UnixMillis(from.0 + 1));
            (from, format!("GAP       until {}: {cause}", format(to)))
        };
        let mut covered = self.segments.values().flatten().map(|it| it.from).min();
        for (from, to) in self.ranges() {
            events.extend(covered.replace(to).filter(|it| *it < from).map(|it| gap(it, from)));
            events.push((from, format!("recorded  until {}", format(to))));
        }
        events.extend(covered.zip(self.end()).filter(|it| it.0 < it.1).map(|it| gap(it.0, it.1)));
        for Segment { from, to, flushed } in self.backups.iter().flat_map(|it| self.linked(it)) {
            let numbers: Vec<_> = flushed.numbers().map(|it| it.to_string()).collect();
            if !numbers.is_empty() {
                let seconds = to.0.saturating_sub(from.0).div_ceil(1000);
                let (numbers, from) = (numbers.join(", "), format(*from));
                let flush = format!("flushed   database {numbers} in the last {seconds} s");
                events.push((*to, format!("{flush}; to undo: --until {from}")));
            }
        }
        if events.is_empty() {
            return vec!["no backups".into()];
        }
        events.sort_by_key(|(time, _)| *time);
        events.into_iter().map(|(time, text)| format!("{}  {text}", format(time))).collect()
    }

    /// The names of the segments whose backups are gone.
    pub(super) fn orphans(&self) -> impl Iterator<Item = String> {
        let orphans = self.segments.iter().filter(|(name, _)| self.backup(name).is_none());
        orphans.flat_map(|(name, segments)| segments.iter().map(|it| it.name(name)))
    }

    pub(super) fn has_backup_after(&self, time: UnixMillis) -> bool {
        self.backups.iter().any(|it| it.time > time)
    }

    fn backup(&self, name: &str) -> Option<&Entry> {
        self.backups.iter().find(|it| it.name == name)
    }

    /// A backup's segments up to the first that is missing.
    fn linked(&self, backup: &Entry) -> &[Segment] {
        let segments = self.segments.get(&backup.name).map_or(&[][..], Vec::as_slice);
        let mut time = backup.time;
        let linked =
            segments.iter().take_while(|it| std::mem::replace(&mut time, it.to) == it.from);
        &segments[..linked.count()]
    }

    /// Leaves out backups without `--follow`, which may have writes from just after their time.
    fn states(&self) -> impl Iterator<Item = State<'_>> {
        self.backups.iter().filter(|it| self.segments.contains_key(&it.name)).flat_map(|backup| {
            let linked = self.linked(backup);
            (0..=linked.len()).map(move |count| {
                let segments = &linked[..count];
                let from = segments.last().map_or(backup.time, |it| it.to);
                let limit = UnixMillis(from.0.saturating_add(CUT_AGE_MILLIS_MAX));
                let to = linked.get(count).map_or(from, |next| next.to.min(limit));
                State { backup, segments, from, to }
            })
        })
    }

    /// The times that can be restored, in order.
    fn ranges(&self) -> Vec<(UnixMillis, UnixMillis)> {
        let mut ranges: Vec<_> = self.states().map(|it| (it.from, it.to)).collect();
        ranges.sort_unstable();
        ranges.dedup_by(|next, range| {
            let overlaps = next.0 <= range.1;
            if overlaps {
                range.1 = range.1.max(next.1);
            }
            overlaps
        });
        ranges
    }

    /// Why a time cannot be restored.
    fn gap_cause(&self, time: UnixMillis) -> String {
        for (name, segments) in &self.segments {
            let backup = self.backup(name);
            let start = backup.map_or(segments[0].from, |it| it.time);
            if start <= time && segments.iter().any(|it| time <= it.to) {
                let Some(backup) = backup else { return format!("{name} is missing") };
                let end = self.linked(backup).last().map_or(start, |it| it.to);
                return if time <= end {
                    "leaders changed, or the recorder was held up".into()
                } else {
                    format!("{name}.{:013}-* is missing", end.0)
                };
            }
        }
        "nothing was recorded".into()
    }
}

#[cfg(test)]
mod tests {
    use super::super::segment::FlushedDatabases;
    use super::*;

    /// Recordings, each with a name and the seconds of its cuts.
    fn timeline(recordings: &[(&str, &[u64])]) -> Timeline {
        let mut timeline = Timeline { backups: Vec::new(), segments: BTreeMap::new() };
        for &(name, cuts) in recordings {
            let time = |at: usize| UnixMillis(1000 * cuts[at]);
            let flushed = FlushedDatabases(0);
            let segment = |at| Segment { from: time(at - 1), to: time(at), flushed };
            let kind = catalog::Kind::Recorded;
            timeline.backups.push(Entry { name: name.into(), bytes: 0, time: time(0), kind });
            timeline.segments.insert(name.into(), (1..cuts.len()).map(segment).collect());
        }
        timeline
    }

    fn locate(timeline: &Timeline, millis: u64) -> Result<(&str, usize), String> {
        let (backup, segments) = timeline.locate(Until::Time(UnixMillis(millis)))?;
        Ok((&backup.name, segments.len()))
    }

    #[test]
    fn a_time_gets_the_last_cut_before_it_unless_that_is_too_old() {
        let timeline = timeline(&[("a", &[1, 2, 7, 8, 9]), ("b", &[8, 9, 10]), ("c", &[11, 12])]);
        for (millis, files) in
            [(1999, ("a", 0)), (2000, ("a", 1)), (3900, ("a", 1)), (9500, ("b", 1))]
        {
            assert_eq!(locate(&timeline, millis), Ok(files));
        }
        for (millis, cause) in
            [(999, "nothing"), (4000, "leaders"), (10_001, "nothing"), (12_001, "nothing")]
        {
            assert!(locate(&timeline, millis).unwrap_err().contains(cause), "{millis}");
        }
        assert_eq!(timeline.describe().iter().filter(|it| it.contains("GAP")).count(), 2);
    }

    #[test]
    fn no_time_after_a_missing_file_is_restored() {
        let mut timeline = timeline(&[("a", &[1, 2, 3, 4])]);
        timeline.segments.get_mut("a").unwrap().remove(1);
        assert_eq!(locate(&timeline, 2000), Ok(("a", 1)));
        assert!(locate(&timeline, 2001).unwrap_err().contains("a.0000000002000-* is missing"));
        assert!(timeline.locate(Until::Latest).is_err());
        assert_eq!(timeline.orphans().count(), 0);
        timeline.backups.clear();
        assert!(timeline.describe()[0].ends_with("a is missing"));
        assert_eq!(timeline.orphans().count(), 2);
    }
}
