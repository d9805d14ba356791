//! Redis' command groups, as the command table names them.

use crate::modules::{MODULES, Module};
use crate::spec::Group;

/// A command's group, as clients see it. The released [`Group`] is a coarser view of it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum CommandGroup {
    Generic,
    String,
    Bitmap,
    HyperLogLog,
    Hash,
    List,
    Set,
    SortedSet,
    Geo,
    Stream,
    Json,
    Bloom,
    PubSub,
    Connection,
    Server,
    Transactions,
    Scripting,
    Cluster,
    Internal,
}

impl CommandGroup {
    /// The nearest [`Group`]. For a command on keys, it names the layout of the stored value.
    pub(crate) const fn released(self) -> Group {
        self.columns().0
    }

    /// As `COMMAND DOCS` names it.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::HyperLogLog => "hyperloglog",
            Self::Geo => "geo",
            Self::Json => "json",
            Self::Bloom => "bloom",
            Self::PubSub => "pubsub",
            _ => self.released().name(),
        }
    }

    /// The ACL category of its commands.
    pub(crate) fn category(self) -> Option<&'static str> {
        self.columns().1
    }

    /// The module that has its commands in Redis.
    pub(crate) fn module(self) -> Option<&'static Module> {
        MODULES.iter().find(|module| module.group == self)
    }

    const fn columns(self) -> (Group, Option<&'static str>) {
        match self {
            Self::Generic => (Group::Generic, Some("@keyspace")),
            Self::String => (Group::String, Some("@string")),
            Self::Bitmap => (Group::Bitmap, Some("@bitmap")),
            Self::HyperLogLog => (Group::String, Some("@hyperloglog")),
            Self::Hash => (Group::Hash, Some("@hash")),
            Self::List => (Group::List, Some("@list")),
            Self::Set => (Group::Set, Some("@set")),
            Self::SortedSet => (Group::SortedSet, Some("@sortedset")),
            Self::Geo => (Group::SortedSet, Some("@geo")),
            Self::Stream => (Group::Stream, Some("@stream")),
            Self::Json => (Group::List, Some("@json")),
            Self::Bloom => (Group::Hash, Some("@bloom")),
            Self::PubSub => (Group::Server, Some("@pubsub")),
            Self::Connection => (Group::Connection, Some("@connection")),
            Self::Server => (Group::Server, None),
            Self::Transactions => (Group::Transactions, Some("@transaction")),
            Self::Scripting => (Group::Scripting, Some("@scripting")),
            Self::Cluster => (Group::Cluster, None),
            Self::Internal => (Group::Internal, None),
        }
    }
}
