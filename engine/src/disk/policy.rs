//! Where keys are kept, and how soon a write has to be there.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

/// How a node keeps its keys on disk.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DiskSettings {
    /// Its data directory.
    pub path: PathBuf,
    /// How soon a write is on disk.
    pub sync: SyncPolicy,
}

/// How soon a write is on disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum SyncPolicy {
    /// Before it is acknowledged.
    Always,
    /// Mostly within 0.2 s; writes wait once one has taken 2 s.
    #[default]
    EverySecond,
    /// Within some 30 s, and no write waits for that.
    Never,
}

impl SyncPolicy {
    /// Its name as `appendfsync` of Redis.
    pub(crate) fn redis_name(self) -> &'static str {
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
