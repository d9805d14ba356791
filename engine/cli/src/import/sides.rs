//! The two servers of `--follow` and `--verify`, and which of their databases correspond.

use std::time::Duration;

use piccolo_schema::database::Database;

use super::source::server::SourceDeployment;
use super::target_cluster::lock::TargetLock;
use super::target_cluster::{ExistingKeys, Target, libraries};
use crate::transfer::error::ImportError;
use crate::transfer::remote::address::Address;
use crate::transfer::remote::bulk::database_size;
use crate::transfer::remote::connection::RetryingConnection;
use crate::transfer::remote::info::Info;

/// The addresses of the source and the target.
#[derive(Clone)]
pub(super) struct Sides {
    pub(super) source: Address,
    pub(super) target: Address,
    /// `--wait`
    pub(super) timeout: Duration,
}

/// Which databases are copied.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Databases {
    /// All, keeping their numbers.
    All,
    One {
        source: u64,
        target: u64,
    },
}

impl Sides {
    pub(super) fn databases(&self) -> Databases {
        match (self.source.database, self.target.database) {
            (None, None) => Databases::All,
            (source, target) => {
                Databases::One { source: source.unwrap_or(0), target: target.unwrap_or(0) }
            }
        }
    }

    /// Connects to all masters of the source, and checks that none of them is the target.
    pub(super) fn open_source(&self) -> Result<SourceDeployment, ImportError> {
        let source = SourceDeployment::open(self.source.clone(), self.timeout)?;
        source.nodes.iter().try_for_each(|(_, info)| self.check_no_database_is_skipped(info))?;
        source.check_differs_from(&self.open_target()?.info_at_start).map(|()| source)
    }

    /// A database in `--to` implies the source's database 0. Fails if that would skip other keys.
    pub(super) fn check_no_database_is_skipped(&self, source: &Info) -> Result<(), ImportError> {
        let has_others = source.key_counts_by_database().any(|(it, keys)| it != 0 && keys > 0);
        if self.implies_database() && has_others {
            Err(self.skipped_database_error())
        } else {
            Ok(())
        }
    }

    pub(super) fn implies_database(&self) -> bool {
        self.source.database.is_none() && self.target.database.is_some()
    }

    pub(super) fn skipped_database_error(&self) -> ImportError {
        self.source.unusable_error(
            "has keys outside database 0: remove the database from --to to take all, or choose \
             one with --database",
        )
    }

    /// `--follow` starts with an empty target, so it replaces only its own keys.
    pub(super) fn open_target(&self) -> Result<Target, ImportError> {
        Target::open(self.target.clone(), self.source.database, ExistingKeys::Replace, self.timeout)
    }

    pub(super) fn lock_target(&self) -> Result<TargetLock, ImportError> {
        TargetLock::acquire(|| self.connect_target(), self.databases().targets())
    }

    pub(super) fn check_target_is_empty(
        &self,
        target: &mut RetryingConnection,
        info: &Info,
    ) -> Result<(), ImportError> {
        if self.count_target_keys(target, info)? > 0 {
            let why = "has keys, but --follow needs empty databases: flush them, or name an empty \
                       one in --to";
            return Err(self.target.unusable_error(why));
        }
        self.check_no_library_is_replaced(target)
    }

    fn check_no_library_is_replaced(
        &self,
        target: &mut RetryingConnection,
    ) -> Result<(), ImportError> {
        let existing = libraries::list(target, b"*")?;
        if existing.is_empty() {
            return Ok(());
        }
        let mut source = RetryingConnection::new(self.source.clone(), self.timeout);
        for copied in libraries::list(&mut source, b"*")? {
            if existing.iter().any(|it| it.name == copied.name && it.code != copied.code) {
                let why = "has a function library that --follow would replace with other code: \
                           remove it with FUNCTION DELETE";
                return Err(self.target.unusable_error(why));
            }
        }
        Ok(())
    }

    /// Counts the keys in the databases that are written to.
    pub(super) fn count_target_keys(
        &self,
        target: &mut RetryingConnection,
        info: &Info,
    ) -> Result<usize, ImportError> {
        let databases = self.databases().existing_targets(info);
        if !info.is_piccolo() {
            let counts = Info::fetch(target)?;
            let selected = counts.key_counts_by_database().filter(|it| databases.contains(&it.0));
            return Ok(selected.map(|(_, keys)| keys).sum());
        }
        // Piccolo's INFO omits the keys of nodes that do not respond.
        databases.into_iter().try_fold(0, |count, database| {
            target.select(database);
            Ok(count + database_size(target)?)
        })
    }

    /// Another connection to the target, which must have been opened before.
    pub(super) fn connect_target(&self) -> RetryingConnection {
        RetryingConnection::to_known_server(self.target.clone(), self.timeout)
    }
}

impl Databases {
    /// `None` if the source database is not selected.
    pub(super) fn target_of(self, database: u64) -> Option<u64> {
        match self {
            Self::All => Some(database),
            Self::One { source, target } => (database == source).then_some(target),
        }
    }

    /// The databases of the target that are written to.
    pub(super) fn targets(self) -> std::ops::Range<u64> {
        match self {
            Self::All => 0..Database::COUNT as u64,
            Self::One { target, .. } => target..target + 1,
        }
    }

    /// Those of [`Self::targets`] that the target has.
    pub(super) fn existing_targets(self, target: &Info) -> std::ops::Range<u64> {
        let all = self.targets();
        all.start..all.end.min(target.database_count() as u64)
    }
}
