//! Finds the backups that may hold data which the cluster has lost since. Pruning keeps them, and a
//! restore of the latest backup does not pass over them in silence.
//!
//! Writes can be lost only where the [history id](Origin) changes, so only the last backup of each
//! history is read. That id also changes without a loss, as when a single node restarts.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use piccolo_schema::ids::ClusterId;
use piccolo_schema::time::UnixMillis;
use piccolo_text::plural::count_phrase;

use super::catalog::{Entry, Kind};
use super::origin::Origin;
use super::reader::Reader;
use super::recording::timeline::Timeline;
use super::recording::{segment_file, time};
use super::store::{Store, concurrently};
use super::{BackupError, check_interrupt};
use crate::transfer::progress::print_line;

/// The state in which a backup, or the recording that it begins, ends.
#[derive(Clone, Copy)]
pub(super) struct Candidate<'a> {
    pub(super) backup: &'a Entry,
    pub(super) end: UnixMillis,
    /// `None` if the backup could not be read, which may be a fault of this one request.
    pub(super) summary: Option<Summary>,
}

#[derive(Clone, Copy)]
pub(super) struct Summary {
    pub(super) source: Source,
    pub(super) key_count: u64,
    /// Whether no time of it has a key.
    is_empty: bool,
}

/// What is known about a backup's cluster.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Source {
    Cluster(ClusterId),
    /// The node ran a release before 0.5.0, so each history may be another cluster.
    History(u32),
    /// The tool did too.
    Unknown,
}

impl<'a> Candidate<'a> {
    pub(super) fn read(store: &Store, timeline: &Timeline, backup: &'a Entry) -> Self {
        let summary = Summary::read(store, timeline, backup);
        if let (Err(error), Ok(())) = (&summary, check_interrupt()) {
            print_line(&format!("warning: {error}"));
        }
        Self { backup, end: timeline.end_of(backup), summary: summary.ok() }
    }

    /// How to restore it, and what it holds.
    pub(super) fn describe(&self) -> String {
        let argument = if self.backup.kind == Kind::Recorded && self.end > self.backup.time {
            format!("--until {}", time::format(self.end))
        } else {
            self.backup.name.clone()
        };
        format!("{argument} ({})", self.contents())
    }

    pub(super) fn contents(&self) -> String {
        let Some(Summary { key_count, .. }) = self.summary else { return "unreadable".into() };
        let cluster =
            self.cluster().map_or("an unknown cluster".into(), |it| format!("cluster {it}"));
        format!("{} of {cluster}", count_phrase(key_count as usize, "key", "keys"))
    }

    /// The pattern of the names of all files of its history.
    pub(super) fn files(&self) -> String {
        format!("piccolo-*Z-{:08x}*", self.backup.history)
    }

    pub(super) fn is_of_another_cluster_than(&self, other: &Self) -> bool {
        self.cluster().zip(other.cluster()).is_some_and(|(own, other)| own != other)
    }

    fn cluster(&self) -> Option<ClusterId> {
        if let Source::Cluster(id) = self.summary?.source { Some(id) } else { None }
    }
}

impl Summary {
    fn read(store: &Store, timeline: &Timeline, backup: &Entry) -> Result<Self, BackupError> {
        let file = store.open_without_blocks(&backup.name, backup.bytes)?;
        let reader = Reader::open(file, &store.path(&backup.name))?;
        let last = timeline.linked(backup).iter().rfind(|it| it.segment.has_changes());
        let key_count = match last {
            Some(file) => segment_file::last_key_count(store, &file.name)?,
            None => reader.manifest.key_count,
        };
        let source = match Origin::of(&reader) {
            Some(Origin { cluster: Some(id), .. }) => Source::Cluster(id),
            Some(Origin { history, .. }) => Source::History(history),
            None => Source::Unknown,
        };
        Ok(Self { source, key_count, is_empty: key_count == 0 && last.is_none() })
    }
}

/// The last readable backup of each of the `count_max` latest histories, and any unreadable ones
/// after it, latest first.
pub(super) fn last_of_each<'a>(
    store: &Store,
    timeline: &Timeline,
    backups: impl Iterator<Item = &'a Entry>,
    count_max: usize,
) -> Result<Vec<Candidate<'a>>, BackupError> {
    let mut backups: Vec<_> = backups.collect();
    backups.sort_by_key(|it| Reverse((timeline.end_of(it), it.time)));
    let mut histories = BTreeMap::<_, Vec<_>>::new();
    for backup in backups {
        if histories.len() < count_max || histories.contains_key(&backup.history) {
            histories.entry(backup.history).or_default().push(backup);
        }
    }
    let read = |backups: &Vec<&'a Entry>| {
        let mut read = Vec::<Candidate<'a>>::new();
        for backup in backups {
            if read.last().is_none_or(|it| it.summary.is_none()) {
                read.push(Candidate::read(store, timeline, backup));
            }
        }
        read
    };
    let mut candidates = Vec::new();
    concurrently(histories.values(), read, |_, read| {
        candidates.extend(read);
        Ok(())
    })?;
    candidates.sort_by_key(|it| Reverse(it.end));
    check_interrupt().map(|()| candidates)
}

/// Keeps those of the `earlier` candidates, which come latest first, that no later one supersedes:
/// each cluster's last with keys, and any with a tenth more keys than all later ones of its
/// cluster.
pub(super) fn remove_superseded(latest: Option<Summary>, earlier: &mut Vec<Candidate<'_>>) {
    let mut most_keys: BTreeMap<_, _> = latest.iter().map(|it| (it.source, it.key_count)).collect();
    earlier.retain(|candidate| {
        let Some(Summary { source, key_count, is_empty }) = candidate.summary else { return true };
        let stays = !is_empty
            && most_keys.get(&source).is_none_or(|it| key_count > it.saturating_add(it / 10));
        if stays {
            most_keys.insert(source, key_count);
        }
        stays
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The positions that stay, of clusters (0 if unknown) and key counts, latest first.
    fn kept(all: &[(u128, u64)]) -> Vec<u64> {
        let (time, kind) = (UnixMillis(0), Kind::Plain);
        let backup = &Entry { name: String::new(), bytes: 0, time, history: 0, kind };
        let candidate = |(&(id, key_count), at): (&(u128, u64), u64)| {
            let source = if id > 0 { Source::Cluster(ClusterId(id)) } else { Source::Unknown };
            let summary = Some(Summary { source, key_count, is_empty: key_count == 0 });
            Candidate { backup, end: UnixMillis(at), summary }
        };
        let mut earlier: Vec<_> = all.iter().zip(0..).map(candidate).collect();
        remove_superseded(earlier.remove(0).summary, &mut earlier);
        earlier.iter().map(|it| it.end.0).collect()
    }

    #[test]
    fn the_last_backup_of_each_other_cluster_stays_however_small() {
        assert_eq!(kept(&[(1, 900), (2, 5), (2, 5), (0, 5), (0, 4)]), [1, 3]);
    }

    #[test]
    fn a_restart_keeps_no_backup_but_a_loss_of_keys_does() {
        assert_eq!(kept(&[(1, 100), (1, 105), (1, 150), (1, 150)]), [2]);
        assert_eq!(kept(&[(1, 2000), (0, 0), (0, 0), (0, 1000), (0, 990)]), [3]);
    }
}
