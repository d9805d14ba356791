//! Why a node does not take over the `dir` of a Redis.

use std::io;
use std::path::{Path, PathBuf};

/// Each message is one line that says what to do.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RedisDirectoryError {
    #[error("cannot use {path}: {1} (see `dir` and `dbfilename`)", path = .0.display())]
    Io(PathBuf, io::Error),
    #[error(
        "cannot use {path}: {1}: choose a writable `dir`, or keep no keys on disk with `--save '' \
         --appendonly no`",
        path = .0.display()
    )]
    NoDataDirectory(PathBuf, io::Error),
    #[error(
        "{path} holds an append-only file (AOF), which Piccolo does not read: run Redis once more \
         with its usual settings, stop it with `redis-cli SHUTDOWN SAVE`, and move {path} away, so \
         that Piccolo loads the new RDB file; if Piccolo has run here before Redis, move its data \
         directory away too",
        path = .0.display()
    )]
    AppendOnly(PathBuf),
    #[error(
        "{} is new or has changed, and either it or {} may have the newer \
         data: move the file away to keep Piccolo's data, or the directory to load the file",
        .dump.display(),
        .directory.display()
    )]
    OtherDump { dump: PathBuf, directory: PathBuf },
    #[error(
        "{} is older than the data in {}, which needs `save` or `appendonly`: turn one on to keep \
         that data, move the file away to start empty, or move the directory away to load the file",
        .dump.display(),
        .directory.display()
    )]
    StaleDump { dump: PathBuf, directory: PathBuf },
    #[error(
        "--data-dir {}: an RDB file was not loaded to its end: run `piccolo redis-server` until it \
         is ready, or delete the directory",
        .0.display()
    )]
    PartialLoad(PathBuf),
    #[error(
        "cannot load {path}: {1}: replace the file, or move it away to keep Piccolo's data",
        path = .0.display()
    )]
    DamagedDump(PathBuf, io::Error),
    #[error("{0}")]
    Load(String),
}

pub(super) fn at(path: &Path) -> impl Fn(io::Error) -> RedisDirectoryError {
    move |error| RedisDirectoryError::Io(path.to_owned(), error)
}
