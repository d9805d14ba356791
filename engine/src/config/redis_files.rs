//! Where a Redis keeps its data, and where the node that replaces it keeps its own.

use std::io;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use piccolo_cli::export::in_process::Choices;

/// Opens a connection to a shard of this process, which may run every command.
pub(crate) type ShardConnector = Box<dyn Fn() -> io::Result<UnixStream> + Send + Sync>;

/// Writes all keys of an RDB file to the node. Either outcome is one line for the log.
pub(crate) type DumpLoader = fn(&Path, must_sync: bool, ShardConnector) -> Result<String, String>;

/// The directives of `piccolo redis-server` that have no row in the table of settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RedisFiles {
    /// An absolute path.
    pub(crate) dir: PathBuf,
    /// Empty if there is no RDB file to load.
    pub(crate) dbfilename: PathBuf,
    pub(crate) appenddirname: PathBuf,
    pub(crate) appendfilename: PathBuf,
    pub(crate) is_append_only: bool,
    /// How the RDB file is written.
    pub(crate) choices: Choices,
    /// `port`, or else `tls-port`. It tells apart the servers that share `dir` and `dbfilename`.
    pub(crate) port: u16,
    /// Further names and values for CONFIG GET.
    pub(crate) directives: Vec<(String, String)>,
}

impl RedisFiles {
    pub(crate) fn dump(&self) -> PathBuf {
        self.dir.join(&self.dbfilename)
    }

    /// The node's `--data-dir`.
    pub(crate) fn data_directory(&self) -> PathBuf {
        let of_port = self.data_directory_of_port();
        if of_port.exists() { of_port } else { self.usual_data_directory() }
    }

    pub(crate) fn usual_data_directory(&self) -> PathBuf {
        self.dir.join(format!("{}.piccolo", self.dbfilename.display()))
    }

    /// The directory of a node that has found the usual one in use.
    pub(crate) fn data_directory_of_port(&self) -> PathBuf {
        self.dir.join(format!("{}.piccolo-{}", self.dbfilename.display(), self.port))
    }
}
