//! What an operator has set, at the start or while the node runs.

use std::fmt;
use std::str::FromStr;

use crate::disk::DiskSettings;
use crate::resp::parse::Limits;
use crate::store::Policy;

/// Settings, but for those of [memory](super::memory) and of the [slow log](super::slowlog).
#[derive(Debug)]
pub(crate) struct Settings {
    /// Of commands.
    pub(crate) limits: Limits,
    /// What clients must know, if anything.
    pub(crate) password: Option<Vec<u8>>,
    pub(crate) doors: Doors,
    pub(crate) acks: Acks,
    pub(crate) disk: Option<DiskSettings>,
}

impl Settings {
    /// Whether a client that says these may come in.
    pub(crate) fn grants(&self, user: &[u8], password: &[u8]) -> bool {
        let Some(wanted) = &self.password else { return user == b"default" };
        // As long for a wrong password as for the right one.
        let differing = wanted.iter().zip(password).fold(0, |sum, (a, b)| sum | (a ^ b));
        user == b"default" && wanted.len() == password.len() && differing == 0
    }
}

/// A change of a setting.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Setting {
    /// Bytes of entries in the whole node at most; 0 for no limit.
    MemoryMax(usize),
    /// What is evicted when memory is full.
    Policy(Policy),
    /// What clients must know, if anything.
    Password(Option<Vec<u8>>),
    /// Microseconds of a turn from which on it is in the slow log; negative for none.
    SlowlogSlowerThan(i64),
    /// Entries of each shard's slow log at most.
    SlowlogEntriesMax(usize),
}

/// How clients reach the node, for CONFIG to tell and to mind.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Doors {
    /// Connections of clients at most.
    pub clients_max: u32,
    /// Whether other machines reach them.
    pub open: bool,
}

impl Default for Doors {
    fn default() -> Self {
        Self { clients_max: 10_000, open: false }
    }
}

/// When a write is acknowledged to the client that asked for it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Acks {
    /// Once a majority of the copies holds it: then no single crash loses it.
    #[default]
    Majority,
    /// As soon as the leader has it: a crash in the next milliseconds may lose it.
    Leader,
}

impl FromStr for Acks {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "majority" => Ok(Self::Majority),
            "leader" => Ok(Self::Leader),
            _ => Err("write majority or leader, such as majority"),
        }
    }
}

impl fmt::Display for Acks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Majority => "majority",
            Self::Leader => "leader",
        })
    }
}
