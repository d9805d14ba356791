//! Takes over the `dir` of a Redis: chooses the data directory, and decides whether to load the RDB
//! file. Redis' own files are only read.
//!
//! The file's fingerprint is written to [`LOADING_FILE_NAME`] before the first key, and renamed to
//! [`LOADED_FILE_NAME`] once all keys are durable. Clients are accepted only after that, so a
//! directory with the first name has no client's write, and can be erased.

mod dump;
mod error;
mod load;

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use piccolo_core::shard::RedisSettings;

use self::dump::Dump;
pub(super) use self::error::RedisDirectoryError;
use self::error::at;
pub(super) use self::load::{DumpLoad, PendingLoad};
use super::data_directory::DataDirectory;
use super::error::NodeError;
use super::pod::volume::erase_directory;
use super::wal_fsync::sync_directory;
use crate::config::{Config, DumpLoader, RedisFiles, ServeConfig};

const LOADING_FILE_NAME: &str = "rdb.loading";
const LOADED_FILE_NAME: &str = "rdb.loaded";
/// Has the port of the last node that locked the directory.
const PORT_FILE_NAME: &str = "port";

/// Opens the node's directory, if it has one. With `files`, it may change the path in `config`.
pub(super) fn open(
    config: &mut Config,
    files: Option<&(RedisFiles, DumpLoader)>,
) -> Result<(Option<DataDirectory>, Option<PendingLoad>), NodeError> {
    let Some(&(ref files, loader)) = files else {
        config.disk.as_ref().map_or(Ok(()), |disk| check_without_loader(&disk.path))?;
        return Ok((DataDirectory::open(config)?, None));
    };
    if let Some(aof) = find_append_only_file(files)? {
        return Err(RedisDirectoryError::AppendOnly(aof).into());
    }
    let dump = if files.dbfilename.as_os_str().is_empty() {
        None
    } else {
        Dump::find(&files.dump()).map_err(at(&files.dump()))?
    };
    let Some(disk) = &mut config.disk else {
        check_unused_directory(files.data_directory(), dump.as_ref())?;
        let load = dump.map(|dump| PendingLoad { dump: dump.path, directory: None, loader });
        return Ok((DataDirectory::open(config)?, load));
    };
    let _startup_lock = lock_out_starting_nodes(&disk.path)
        .map_err(|error| RedisDirectoryError::NoDataDirectory(disk.path.clone(), error))?;
    let (usual, of_port) = (files.usual_data_directory(), files.data_directory_of_port());
    if disk.path == usual && port_of_running_node(&usual).is_some_and(|port| port != files.port) {
        disk.path.clone_from(&of_port);
    }
    // At every start, because the keys that the operator expects may be in the usual directory.
    if disk.path == of_port {
        tracing::warn!(
            "this server keeps separate data in {}, because one on another port was using {}: give \
             each server its own `dir` or `dbfilename`",
            of_port.display(),
            usual.display()
        );
    }
    let path = disk.path.clone();
    erase_partial_load(&path)?;
    let directory = DataDirectory::open(config)?.expect("the node has a disk");
    // A node must also start on a full disk. Without the file, others wait for this directory.
    drop(fs::write(path.join(PORT_FILE_NAME), files.port.to_string()));
    let load = plan_load(dump, loader, &directory)?;
    Ok((Some(directory), load))
}

/// `piccolo serve` may get its directory from `redis-server --print-config`, but loads no RDB file.
fn check_without_loader(path: &Path) -> Result<(), RedisDirectoryError> {
    if has_partial_load(path) {
        return Err(RedisDirectoryError::PartialLoad(path.to_owned()));
    }
    if let Some(dump) = dump_beside(path) {
        let advice = if path.join(LOADED_FILE_NAME).exists() {
            "is out of date: move it away, and use `piccolo backup`"
        } else {
            "is not loaded: use `piccolo import` to load its keys"
        };
        tracing::warn!("{} {advice}", dump.display());
    }
    Ok(())
}

/// The RDB file after which `piccolo redis-server` has named a data directory, if it exists.
fn dump_beside(directory: &Path) -> Option<PathBuf> {
    let is_named_so = directory.extension()?.to_str()?.split('-').next() == Some("piccolo");
    Some(directory.with_extension("")).filter(|dump| is_named_so && dump.is_file())
}

/// A node without persistence must not serve an RDB file whose keys have since changed in
/// `directory`.
fn check_unused_directory(
    directory: PathBuf,
    dump: Option<&Dump>,
) -> Result<(), RedisDirectoryError> {
    if let Some(Dump { path, fingerprint }) = dump {
        let loaded = directory.join(LOADED_FILE_NAME);
        if if_exists(fs::read(&loaded)).map_err(at(&loaded))?.as_ref() == Some(fingerprint) {
            return Err(RedisDirectoryError::StaleDump { dump: path.clone(), directory });
        }
    }
    if directory.exists() {
        tracing::warn!(
            "the data in {} is not loaded, because `save` and `appendonly` are off",
            directory.display()
        );
    }
    Ok(())
}

/// Erases the keys of an unfinished load. No thread of this process may have the directory open.
pub(super) fn erase_partial_load(path: &Path) -> Result<(), RedisDirectoryError> {
    if !has_partial_load(path) {
        return Ok(());
    }
    let erase = || {
        let mut directory = super::FsDirectory::lock(path).map_err(io::Error::other)?;
        // The previous holder of the lock may have finished the load.
        if has_partial_load(path) { erase_directory(&mut directory) } else { Ok(()) }
    };
    erase().map_err(at(path))
}

/// What the node's commands report about Redis' settings and files.
pub(super) fn settings(config: &ServeConfig) -> Option<RedisSettings> {
    let Some((files, _)) = &config.redis_files else {
        // Scripts that copy the RDB file after SAVE may outlive the switch to `piccolo serve`.
        let disk = config.disk.as_ref().filter(|it| it.path.join(LOADED_FILE_NAME).exists())?;
        let dump = dump_beside(&disk.path)?;
        return Some(RedisSettings::new(None, dump, dump::modified_unix_seconds));
    };
    let paths = [("dir", &files.dir), ("dbfilename", &files.dbfilename)];
    let paths = paths.map(|(name, path)| (name.to_owned(), path.display().to_string()));
    let directives = files.directives.iter().cloned().chain(paths).collect();
    Some(RedisSettings::new(Some(directives), files.dump(), dump::modified_unix_seconds))
}

fn has_partial_load(path: &Path) -> bool {
    path.join(LOADING_FILE_NAME).exists()
}

/// The AOF of Redis 6, or the directory with that of a later version, unless it is empty.
fn find_append_only_file(files: &RedisFiles) -> Result<Option<PathBuf>, RedisDirectoryError> {
    let has_data = |path: &Path| path.metadata().is_ok_and(|it| it.len() > 0);
    let single = files.dir.join(&files.appendfilename);
    if has_data(&single) {
        return Ok(Some(single));
    }
    let directory = files.dir.join(&files.appenddirname);
    let Some(entries) = if_exists(fs::read_dir(&directory)).map_err(at(&directory))? else {
        return Ok(None);
    };
    let prefix = files.appendfilename.as_os_str().as_encoded_bytes();
    for entry in entries {
        let entry = entry.map_err(at(&directory))?;
        if entry.file_name().as_encoded_bytes().starts_with(prefix) && has_data(&entry.path()) {
            return Ok(Some(directory));
        }
    }
    Ok(None)
}

/// Creates the data directory. Until the result is dropped, no other node can choose it.
fn lock_out_starting_nodes(path: &Path) -> io::Result<File> {
    if !path.exists() {
        DirBuilder::new().recursive(true).mode(0o700).create(path)?;
        path.parent().map_or(Ok(()), sync_directory)?;
    }
    let directory = File::open(path)?;
    // NFS cannot lock a directory. The lock file still keeps a second node out.
    drop(directory.lock());
    Ok(directory)
}

fn port_of_running_node(path: &Path) -> Option<u16> {
    let attempt = File::open(path.join("lock")).ok()?.try_lock_shared();
    let port = fs::read_to_string(path.join(PORT_FILE_NAME)).ok()?.parse().ok();
    port.filter(|_| matches!(attempt, Err(TryLockError::WouldBlock)))
}

/// Marks a new directory for the load. Any other must have started from this very `dump`.
fn plan_load(
    dump: Option<Dump>,
    loader: DumpLoader,
    DataDirectory { settings, wal_loader, skips_wal_fsyncs, .. }: &DataDirectory,
) -> Result<Option<PendingLoad>, RedisDirectoryError> {
    let directory = settings.path.clone();
    let [loading, loaded] = [LOADING_FILE_NAME, LOADED_FILE_NAME].map(|it| directory.join(it));
    let Some(Dump { path: dump, fingerprint }) = dump else {
        if if_exists(fs::remove_file(&loading)).map_err(at(&loading))?.is_some() {
            sync_directory(&directory).map_err(at(&directory))?;
        }
        return Ok(None);
    };
    let is_new = wal_loader.reader.bytes() == 0 && !wal_loader.roster().cluster.is_some();
    match if_exists(fs::read(&loaded)).map_err(at(&loaded))? {
        Some(known) if known == fingerprint => {
            tracing::info!("{} is out of date, and is not loaded again", dump.display());
            Ok(None)
        }
        None if is_new => {
            let mark = || {
                let mut file = File::create(&loading)?;
                file.write_all(&fingerprint)?;
                piccolo_os::sync_all(&file)?;
                sync_directory(&directory)
            };
            mark().map_err(at(&loading))?;
            Ok(Some(PendingLoad {
                dump,
                directory: Some((directory, skips_wal_fsyncs.clone())),
                loader,
            }))
        }
        _ => Err(RedisDirectoryError::OtherDump { dump, directory }),
    }
}

fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}
