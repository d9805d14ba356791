//! Persistence settings: the data directory and the fsync policy.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use super::node_file::StoredVotes;

/// How a node persists its keys.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DiskSettings {
    /// The data directory.
    pub path: PathBuf,
    /// The fsync policy.
    pub sync: SyncPolicy,
}

/// The fsync policy: how soon a write becomes durable.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum SyncPolicy {
    /// Before the write is acknowledged.
    Always,
    /// Usually within 0.2 s. New writes wait once a write has not become durable in 2 s.
    #[default]
    EverySecond,
    /// Within about 30 s. No write waits for the fsync.
    Never,
}

impl SyncPolicy {
    /// The state in which a crash leaves the replicas of a durable voter.
    pub(crate) fn votes_after_crash(self) -> StoredVotes {
        if self == Self::Always { StoredVotes::Complete } else { StoredVotes::AfterCrash }
    }

    /// The corresponding value of `appendfsync` in Redis.
    pub fn redis_name(self) -> &'static str {
        match self {
            Self::Always => "always",
            Self::EverySecond => "everysec",
            Self::Never => "no",
        }
    }
}

impl FromStr for SyncPolicy {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.trim().to_ascii_lowercase().as_str() {
            "always" => Ok(Self::Always),
            "everysec" => Ok(Self::EverySecond),
            "never" | "no" => Ok(Self::Never),
            _ => Err("write always, everysec or never, such as everysec"),
        }
    }
}

impl fmt::Display for SyncPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Self::Never { "never" } else { self.redis_name() })
    }
}
