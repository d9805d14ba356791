//! Finds the differences that no mark explains, while the source keeps changing.
//!
//! A scan of the source compares its keys. A scan of the target finds keys that the source lacks.
//! Both go on for a short time between two batches of marks.

use std::collections::{BTreeMap, BTreeSet};

use piccolo_resp::value;
use piccolo_schema::limits::KEY_BYTES_MAX;

use super::copier::{Copier, PAGE_KEYS};
use super::describe_key;
use super::marks::Key;
use crate::deadline::Deadline;
use crate::import::error::FollowError;
use crate::import::verify::{CLOCK_SKEW_MILLIS_MAX, differences};
use crate::transfer::error::ImportError;
use crate::transfer::progress::unix_millis;
use crate::transfer::remote::bulk;

/// A difference is real if it is found this often, each time after a cut without a mark of its key.
/// Once is not enough, since data may expire between the reads of the two sides.
const FINDINGS_MIN: u8 = 3;
const LONG_COMPARISON_MILLIS: i64 = 500;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Side {
    Source,
    Target,
}

pub(super) struct Audit {
    compares_metadata: bool,
    /// The cursors of the unfinished scans, by side and database of the source.
    scans: BTreeMap<(Side, u64), u64>,
    /// While differences are expected, and so copied again: when the scans may begin.
    repair_start: Option<Deadline>,
    suspects: BTreeMap<Key, Suspect>,
    pub(super) scanned_key_count: usize,
    repaired_key_count: usize,
}

/// A key that differs, perhaps only because its mark is still to come.
struct Suspect {
    findings: u8,
    /// The target has reported a change, which may be to any element.
    is_reported: bool,
}

impl Audit {
    pub(super) fn new(compares_metadata: bool) -> Self {
        Self {
            compares_metadata,
            scans: BTreeMap::new(),
            repair_start: None,
            suspects: BTreeMap::new(),
            scanned_key_count: 0,
            repaired_key_count: 0,
        }
    }

    pub(super) fn has_scans(&self) -> bool {
        !self.scans.is_empty()
    }

    fn is_repairing(&self) -> bool {
        self.repair_start.is_some()
    }

    /// Whether the last scans have left no doubt. Reported keys come and go all the time.
    pub(super) fn has_found_all_equal(&self) -> bool {
        !self.has_scans() && self.suspects.values().all(|it| it.is_reported)
    }

    pub(super) fn is_complete(&self) -> bool {
        !self.has_scans() && self.suspects.is_empty()
    }

    /// Compares all keys of these databases, and fails if one differs.
    pub(super) fn start_comparison(&mut self, databases: &BTreeSet<u64>) {
        self.start_scans(Side::Source, databases.iter().copied());
    }

    /// Deletes the keys of these databases that only the target has.
    pub(super) fn start_deletions(&mut self, databases: impl Iterator<Item = u64>) {
        self.start_scans(Side::Target, databases);
    }

    /// Compares all keys of both sides from `start` on, and copies those that differ.
    pub(super) fn start_repair(&mut self, databases: &BTreeSet<u64>, start: Deadline) {
        self.start_comparison(databases);
        self.start_deletions(databases.iter().copied());
        let later = self.repair_start.filter(|it| it.remaining() > start.remaining());
        self.repair_start = later.or(Some(start));
    }

    /// A mark explains a difference of its key.
    pub(super) fn on_mark(&mut self, key: &Key, copier: &mut Copier) {
        if self.suspects.remove(key).is_some_and(|it| it.is_reported) {
            copier.mark_for_copy(key.clone());
        }
    }

    /// Compares the suspects again. The marks up to a later cut must have been copied.
    pub(super) fn check_suspects(&mut self, copier: &mut Copier) -> Result<(), FollowError> {
        let mut earlier = std::mem::take(&mut self.suspects);
        let keys: Vec<_> = earlier.keys().cloned().collect();
        for (key, what) in self.differing(copier, &keys)? {
            let Some(mut suspect) = earlier.remove(&key) else { continue };
            suspect.findings += 1;
            if self.is_repairing() || self.scans.contains_key(&(Side::Target, key.0)) {
                copier.mark_for_copy(key);
            } else if suspect.findings < FINDINGS_MIN {
                self.suspects.insert(key, suspect);
            } else {
                return Err(FollowError::Altered(format!("{} {what}", describe_key(&key))));
            }
        }
        Ok(())
    }

    /// Compares keys that the target has reported, which are sorted by database.
    pub(super) fn check_reported(
        &mut self,
        copier: &mut Copier,
        keys: &[Key],
    ) -> Result<(), ImportError> {
        for (key, _) in self.differing(copier, keys)? {
            self.suspects
                .entry(key)
                .or_insert(Suspect { findings: 1, is_reported: true })
                .is_reported = true;
        }
        Ok(())
    }

    /// Scans one page, and marks the keys that need a copy. Returns false if no scan can go on now.
    pub(super) fn scan_page(&mut self, copier: &mut Copier) -> Result<bool, ImportError> {
        let is_early = self.repair_start.is_some_and(|it| it.remaining().is_some());
        let Some((&(side, database), &cursor)) = self.scans.first_key_value().filter(|_| !is_early)
        else {
            return Ok(false);
        };
        copier.select(database)?;
        let server =
            if side == Side::Source { &mut copier.source } else { &mut copier.target.connection };
        let mut keys = Vec::new();
        let next = bulk::scan_page(server, cursor, None, |_, page| {
            keys.extend(page.iter().map(|name| (database, name.to_vec())));
            Ok::<_, ImportError>(())
        })?;
        self.scanned_key_count += keys.len();
        let found = match side {
            Side::Source => self.differing(copier, &keys)?.into_iter().map(|it| it.0).collect(),
            Side::Target => missing_in_source(copier, keys)?,
        };
        for key in found {
            if self.is_repairing() || side == Side::Target {
                self.repaired_key_count += usize::from(self.is_repairing());
                copier.mark_for_copy(key);
            } else {
                self.suspects.entry(key).or_insert(Suspect { findings: 1, is_reported: false });
            }
        }
        match next {
            Some(next) => self.scans.insert((side, database), next),
            None => self.scans.remove(&(side, database)),
        };
        Ok(true)
    }

    /// Ends a repair whose scans are complete, and returns how many keys it has copied.
    pub(super) fn finish_repair(&mut self) -> Option<usize> {
        self.repair_start.take_if(|_| self.scans.is_empty())?;
        Some(std::mem::take(&mut self.repaired_key_count))
    }

    fn start_scans(&mut self, side: Side, databases: impl Iterator<Item = u64>) {
        if !self.has_scans() {
            self.scanned_key_count = 0;
        }
        self.scans.extend(databases.map(|database| ((side, database), 0)));
    }

    /// Describes each of these keys that differs and is not known to.
    fn differing(
        &self,
        copier: &mut Copier,
        keys: &[Key],
    ) -> Result<Vec<(Key, &'static str)>, ImportError> {
        let mut found = Vec::new();
        for page in keys.chunk_by(|one, other| one.0 == other.0).flat_map(|it| it.chunks(PAGE_KEYS))
        {
            let database = page[0].0;
            let current = page.iter().filter(|key| !copier.large_keys.is_postponed(key));
            let names: Vec<_> =
                current.map(|key| &key.1[..]).filter(|it| it.len() <= KEY_BYTES_MAX).collect();
            copier.select(database)?;
            let (source, target) = (&mut copier.source, &mut copier.target.connection);
            let mut compare = |names: &[_], margin| {
                let expired_until = unix_millis() + CLOCK_SKEW_MILLIS_MAX + margin;
                differences(source, target, names, expired_until, self.compares_metadata)
            };
            let (start, mut differing) = (unix_millis(), compare(&names, 0)?);
            // Ignores what may expire during such a long comparison.
            if let margin @ LONG_COMPARISON_MILLIS.. = unix_millis() - start {
                differing =
                    compare(&differing.iter().map(|it| it.0).collect::<Vec<_>>(), 2 * margin)?;
            }
            found.extend(differing.into_iter().map(|(name, what)| ((database, name.into()), what)));
        }
        Ok(found)
    }
}

fn missing_in_source(copier: &mut Copier, mut keys: Vec<Key>) -> Result<Vec<Key>, ImportError> {
    keys.retain(|(_, name)| name.len() <= KEY_BYTES_MAX);
    let mut missing = Vec::new();
    for page in keys.chunks(PAGE_KEYS) {
        let names: Vec<_> = page.iter().map(|(_, name)| &name[..]).collect();
        let counts = bulk::query(&mut copier.source, &[b"EXISTS"], &names, value::integer)?;
        missing.extend(page.iter().zip(counts).filter(|it| it.1 == 0).map(|it| it.0.clone()));
    }
    Ok(missing)
}
