//! Locks the node's data directory at startup, and checks that it belongs to this node.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use piccolo_core::node::Persistence;
use piccolo_schema::features::{CACHE, has};
use piccolo_schema::release::Release;
use piccolo_wal::{Directory, DiskError, DiskSettings, WalLoader};

use super::error::NodeError;
use super::fs_directory::{FsDirectory, explain_permission_error};
use super::pod::volume::finish_erasure;
use crate::config::ServeConfig;

/// A locked directory that belongs to this node. Its WAL is not replayed yet.
#[derive(Debug)]
pub(super) struct DataDirectory {
    /// The directory's absolute path, and the fsync policy.
    pub(super) settings: DiskSettings,
    /// What is stored here: the keys too (`--data-dir`), or only the members (`--members-dir`).
    pub(super) persistence: Persistence,
    /// Has the stored identity and roster, and reads the WAL for replay.
    pub(super) wal_loader: WalLoader<FsDirectory>,
    /// See [`FsDirectory::skips_wal_fsyncs`].
    pub(super) skips_wal_fsyncs: Arc<AtomicBool>,
}

impl DataDirectory {
    /// Locks the node's directory, if it has one.
    pub(super) fn open(config: &ServeConfig) -> Result<Option<Self>, NodeError> {
        let (path, persistence) = match (&config.disk, &config.members_dir) {
            (Some(disk), _) => (&disk.path, Persistence::Keys),
            (None, Some(path)) => (path, Persistence::Members),
            (None, None) => return Ok(None),
        };
        let failed = |error| {
            NodeError::from_disk_error(persistence, path, explain_permission_error(path, error))
        };
        Self::lock_and_verify(config, path, persistence).map(Some).map_err(failed)
    }

    /// Keeps the directory in a format that `release` opens. Fails if it is too late for that.
    pub(super) fn keep_compatible_with(&mut self, release: Release) -> Result<(), NodeError> {
        self.wal_loader.node_file.limit_format(release.directory_format).map_err(|format| {
            NodeError::FormatTooNew { path: self.settings.path.clone(), format, release }
        })
    }

    /// Fails if the roster's members differ from this node in `--cache`. While they are down, no
    /// member could refuse this node.
    pub(super) fn check_cache_mode(&self, is_cache: bool) -> Result<(), NodeError> {
        if self.wal_loader.roster().expected().all(|it| has(it.features, CACHE) == is_cache) {
            return Ok(());
        }
        let path = self.settings.path.clone();
        Err(if is_cache { NodeError::NotOfCache(path) } else { NodeError::OfCache(path) })
    }

    /// Creates and locks the directory, and opens its WAL. Fails if it belongs to a node of another
    /// name, or if a `--members-dir` holds a WAL.
    fn lock_and_verify(
        config: &ServeConfig,
        path: &Path,
        persistence: Persistence,
    ) -> Result<Self, DiskError> {
        let path = std::path::absolute(path)?;
        let mut folder = FsDirectory::lock(&path)?;
        match (folder.file_system_warning(), persistence) {
            (Some(caveat), Persistence::Keys) => tracing::warn!("{} {caveat}", path.display()),
            // `piccolo dev` and pods without volumes keep their members in temporary directories.
            (Some(caveat), _) => tracing::info!("{} {caveat}", path.display()),
            (None, _) => {}
        }
        finish_erasure(&mut folder)?;
        let (names, skips_wal_fsyncs) = (folder.names()?, folder.skips_wal_fsyncs.clone());
        let wal_loader = WalLoader::new(folder, &config.name)?;
        if !config.can_adopt_name(&wal_loader.node_file.name) {
            return Err(DiskError::OtherNode(wal_loader.node_file.name));
        }
        match (persistence, wal_loader.reader.bytes()) {
            (Persistence::Keys, 0) => log_start_without_wal(&path, &names),
            (Persistence::Members, 1..) => return Err(DiskError::HasKeys),
            _ => {}
        }
        let sync = config.disk.as_ref().map(|disk| disk.sync).unwrap_or_default();
        Ok(Self {
            settings: DiskSettings { path, sync },
            persistence,
            wal_loader,
            skips_wal_fsyncs,
        })
    }
}

/// Logs that the directory has no WAL, and warns of entries in `names` that the operator may have
/// expected to be loaded: a nested data directory, or an RDB file.
fn log_start_without_wal(path: &Path, names: &[String]) {
    tracing::info!("{} has no WAL yet, so no keys are replayed", path.display());
    for entry in names.iter().map(|name| path.join(name)) {
        let shown = entry.to_string_lossy().escape_debug().to_string();
        if entry.join("node.copy").is_file() {
            tracing::warn!(
                "{shown} contains a WAL, which is not loaded: to load it, pass that directory as \
                 --data-dir"
            );
        } else if entry.extension().is_some_and(|end| end.eq_ignore_ascii_case("rdb")) {
            tracing::warn!("{shown} is not loaded: use `piccolo import` to load its keys");
        }
    }
}
