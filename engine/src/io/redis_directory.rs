//! Takes over the `dir` of a Redis: chooses the data directory, and decides whether to load the RDB
//! file, by the [`markers`] that loads and saves leave there.

mod aof;
mod dump;
mod error;
mod load;
mod markers;
mod save;

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use piccolo_cli::export::in_process::verify;
use piccolo_core::shard::RedisSettings;
use piccolo_os::sync_directory;

use self::aof::{Aof, is_notice};
use self::dump::Dump;
pub(super) use self::error::RedisDirectoryError;
use self::error::at;
pub(super) use self::load::{DumpLoad, PendingLoad};
use self::markers::{LOADED, LOADING, Markers, SAVED};
pub(super) use self::save::DumpFile;
use super::clock::wall_time;
use super::data_directory::DataDirectory;
use super::error::NodeError;
use super::pod::volume::erase_directory;
use crate::config::{DumpLoader, RedisFiles, ServeConfig};

/// Has the port of the last node that locked the directory.
const PORT_FILE_NAME: &str = "port";

/// Opens the node's directory, if it has one. `redis-server` may get another path in `config`.
pub(super) fn open(
    config: &mut ServeConfig,
) -> Result<(Option<DataDirectory>, Option<PendingLoad>), NodeError> {
    let Some((ref files, loader)) = config.redis_files.clone() else {
        config.disk.as_ref().map_or(Ok(()), |disk| check_without_loader(&disk.path))?;
        return Ok((DataDirectory::open(config)?, None));
    };
    let path = config.disk.as_ref().map_or_else(|| files.data_directory(), |it| it.path.clone());
    let own_aof = find_own_aof(files, Markers(&path));
    if let Some(aof) = find_append_only_file(files, own_aof.as_deref())? {
        return Err(RedisDirectoryError::AppendOnly(aof).into());
    }
    let (directory, mut load) = open_in_dir(config, files, loader)?;
    let owns_dir = config.disk.as_ref().is_some_and(|it| it.path != files.data_directory_of_port());
    // The process that had the directory may have just left it.
    let own_aof = own_aof.or_else(|| find_own_aof(files, Markers(&path)));
    if files.is_append_only && owns_dir {
        let aof = Aof::new(files);
        match &mut load {
            Some(load) if own_aof.is_none() => load.aof = Some(aof),
            _ => aof.block_redis(),
        }
    }
    // It is out of date after the first write.
    if let Some(aof) = own_aof {
        if_exists(fs::remove_file(&aof)).map_err(at(&aof))?;
    }
    Ok((directory, load))
}

fn open_in_dir(
    config: &mut ServeConfig,
    files: &RedisFiles,
    loader: DumpLoader,
) -> Result<(Option<DataDirectory>, Option<PendingLoad>), NodeError> {
    let Some(disk) = &mut config.disk else {
        let dump = find_dump(files)?;
        check_unused_directory(files.data_directory(), dump.as_ref())?;
        let load =
            dump.map(|dump| PendingLoad { dump: dump.path, directory: None, loader, aof: None });
        return Ok((DataDirectory::open(config)?, load));
    };
    let lock = |path: &Path| {
        lock_out_starting_nodes(path)
            .map_err(|error| RedisDirectoryError::NoDataDirectory(path.to_owned(), error))
    };
    let _startup_lock = lock(&disk.path)?;
    let (usual, of_port) = (files.usual_data_directory(), files.data_directory_of_port());
    if disk.path == usual && port_of_running_node(&usual).is_some_and(|port| port != files.port) {
        disk.path.clone_from(&of_port);
    }
    // At every start, because the keys that the operator expects may be in the usual directory.
    if disk.path == of_port {
        tracing::warn!(
            "this server keeps separate data in {}, and saves no RDB file, because one on another \
             port was using {}: give each server its own `dir` or `dbfilename`",
            of_port.display(),
            usual.display()
        );
    }
    let path = disk.path.clone();
    erase_partial_load(&path)?;
    let mut directory = DataDirectory::open(config)?.expect("the node has a disk");
    // Only now, because the process that had the directory may have been saving.
    let mut dump = find_dump(files)?;
    let _new_startup_lock = if let Some(dump) =
        dump.as_ref().filter(|_| path == usual && !files.is_append_only)
        && set_aside_for(dump, &path)?
    {
        let locked = lock(&path)?;
        directory = DataDirectory::open(config)?.expect("the node has a disk");
        Some(locked)
    } else {
        None
    };
    // The other server's saves are none of this one's data.
    dump.take_if(|it| {
        path == of_port && Markers(&usual).has(SAVED, &it.fingerprint).unwrap_or(false)
    });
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
        let advice = if path.join(LOADED).exists() {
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
/// `directory`, unless that belongs to another running server.
fn check_unused_directory(
    directory: PathBuf,
    dump: Option<&Dump>,
) -> Result<(), RedisDirectoryError> {
    let markers = Markers(&directory);
    if let Some(dump) = dump
        && markers.know(dump).map_err(at(&directory))?
        && !markers.is_final()
        && port_of_running_node(&directory).is_none()
    {
        return Err(RedisDirectoryError::StaleDump { dump: dump.path.clone(), directory });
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
        let disk = config.disk.as_ref().filter(|it| it.path.join(LOADED).exists())?;
        let dump = dump_beside(&disk.path)?;
        return Some(RedisSettings::new(None, dump, dump::modified_unix_seconds));
    };
    let paths = [("dir", &files.dir), ("dbfilename", &files.dbfilename)];
    let paths = paths.map(|(name, path)| (name.to_owned(), path.display().to_string()));
    let directives = files.directives.iter().cloned().chain(paths).collect();
    Some(RedisSettings::new(Some(directives), files.dump(), dump::modified_unix_seconds))
}

fn has_partial_load(path: &Path) -> bool {
    path.join(LOADING).exists()
}

fn find_dump(files: &RedisFiles) -> Result<Option<Dump>, RedisDirectoryError> {
    if files.dbfilename.as_os_str().is_empty() {
        return Ok(None);
    }
    Dump::find(&files.dump()).map_err(at(&files.dump()))
}

/// The AOF of a final save. If it is a link, copying a backup over the RDB file changes it too.
/// Once Redis 6 has appended commands, it is no valid RDB file, and belongs to that server.
fn find_own_aof(files: &RedisFiles, markers: Markers<'_>) -> Option<PathBuf> {
    let aof = Dump::find(&files.dir.join(&files.appendfilename)).ok()??;
    let dump = Dump::find(&files.dump()).ok().flatten();
    let is_same = dump.is_some_and(|it| it.fingerprint == aof.fingerprint);
    let is_saved = markers.has(SAVED, &aof.fingerprint).ok()?;
    (is_saved || is_same && verify(&aof.path).is_ok()).then_some(aof.path)
}

/// Renames the data directory if `dump` has replaced a file with all of its data: Redis has run
/// since, or the operator restores a backup. Returns whether it did.
fn set_aside_for(dump: &Dump, directory: &Path) -> Result<bool, RedisDirectoryError> {
    let markers = Markers(directory);
    if markers.know(dump).map_err(at(directory))? || !markers.is_final() {
        return Ok(false);
    }
    verify(&dump.path).map_err(|why| RedisDirectoryError::DamagedDump(dump.path.clone(), why))?;
    let kept = directory.with_added_extension(format!("replaced-{}", wall_time().as_millis()));
    fs::rename(directory, &kept).map_err(at(directory))?;
    tracing::warn!(
        "{} has changed since the last stop, and is loaded. The earlier data is kept in {}: delete \
         that when you no longer need it",
        dump.path.display(),
        kept.display()
    );
    Ok(true)
}

/// The AOF of Redis 6, or the directory with that of a later version, unless it is empty.
fn find_append_only_file(
    files: &RedisFiles,
    own: Option<&Path>,
) -> Result<Option<PathBuf>, RedisDirectoryError> {
    let has_data = |path: &Path| path.metadata().is_ok_and(|it| it.len() > 0);
    let single = files.dir.join(&files.appendfilename);
    if has_data(&single) && own != Some(&single) {
        return Ok(Some(single));
    }
    let directory = files.dir.join(&files.appenddirname);
    let Some(entries) = if_exists(fs::read_dir(&directory)).map_err(at(&directory))? else {
        return Ok(None);
    };
    let prefix = files.appendfilename.as_os_str().as_encoded_bytes();
    for entry in entries {
        let entry = entry.map_err(at(&directory))?;
        if entry.file_name().as_encoded_bytes().starts_with(prefix)
            && has_data(&entry.path())
            && !is_notice(&entry.path())
        {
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

/// Marks a new directory for the load. Any other must have loaded or saved this very `dump`.
fn plan_load(
    dump: Option<Dump>,
    loader: DumpLoader,
    DataDirectory { settings, wal_loader, skips_wal_fsyncs, .. }: &DataDirectory,
) -> Result<Option<PendingLoad>, RedisDirectoryError> {
    let directory = settings.path.clone();
    let (markers, loading) = (Markers(&directory), directory.join(LOADING));
    let Some(dump) = dump else {
        if if_exists(fs::remove_file(&loading)).map_err(at(&loading))?.is_some() {
            sync_directory(&directory).map_err(at(&directory))?;
        }
        if markers.exists(SAVED) {
            let shown = directory.display();
            tracing::warn!(
                "the RDB file is gone, but {shown} has the keys: delete it to start empty"
            );
        }
        return Ok(None);
    };
    if markers.know(&dump).map_err(at(&directory))? {
        if !markers.is_final() {
            tracing::warn!(
                "{} is not loaded again, because {} may have later writes: to take them back to \
                 Redis, stop the server with SHUTDOWN SAVE; to discard them, stop it with \
                 SHUTDOWN NOSAVE, and move that directory away",
                dump.path.display(),
                directory.display()
            );
        }
        return Ok(None);
    }
    let is_new = wal_loader.reader.bytes() == 0 && !wal_loader.roster().cluster.is_some();
    if !is_new || markers.exists(LOADED) {
        return Err(RedisDirectoryError::OtherDump { dump: dump.path, directory });
    }
    markers.set(LOADING, &dump.fingerprint).map_err(at(&loading))?;
    let directory = Some((directory, skips_wal_fsyncs.clone()));
    Ok(Some(PendingLoad { dump: dump.path, directory, loader, aof: None }))
}

fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}
