//! How often the seeds of a run have taken each path of the core.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use piccolo_core::simulation::{IS_ENABLED, Path};

use crate::table::{Row, row};

/// For each path, how often it ran, and in how many seeds.
#[derive(Debug, Default)]
pub struct PathCounts(Mutex<BTreeMap<Path, (u64, u64)>>);

impl PathCounts {
    /// Adds the counts of the seed that this thread has just run.
    pub fn add_seed(&self) {
        let mut totals = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        for (path, count) in Path::take_counts() {
            let (total, seeds) = totals.entry(path).or_default();
            (*total, *seeds) = (*total + count, *seeds + 1);
        }
    }

    /// A row for each path that ran.
    pub fn rows(&self) -> Vec<Row> {
        let totals = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let rows = totals.iter().map(|(path, (total, seeds))| {
            row(&format!("path: {path:?}"), format!("{total} in {seeds} seeds"))
        });
        rows.collect()
    }

    /// The `required` paths that have not run, if this build counts them.
    pub fn missed(&self, required: &[Path]) -> Vec<Path> {
        let totals = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let missed = required.iter().filter(|path| IS_ENABLED && !totals.contains_key(path));
        missed.copied().collect()
    }
}
