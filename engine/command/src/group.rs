//! Redis' command groups, as the command table names them.

use crate::modules::{MODULES, Module};

/// A command's group, as clients see it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Group {
    /// Keys of any type.
    Generic,
    /// Strings.
    String,
    /// The bits of strings.
    Bitmap,
    /// Estimates of cardinalities.
    HyperLogLog,
    /// Hashes.
    Hash,
    /// Lists.
    List,
    /// Sets.
    Set,
    /// Sorted sets.
    SortedSet,
    /// Geospatial indexes.
    Geo,
    /// Streams.
    Stream,
    /// JSON documents.
    Json,
    /// Bloom filters.
    Bloom,
    /// Channels and their subscribers.
    PubSub,
    /// The client's connection.
    Connection,
    /// The node.
    Server,
    /// MULTI and what belongs to it.
    Transactions,
    /// Scripts.
    Scripting,
    /// Commands that only Redis Cluster clients use.
    Cluster,
    /// Commands between shards, which no client can send.
    Internal,
}

impl Group {
    /// The group of the basic type in which its commands store their values, or else itself.
    #[inline]
    #[must_use]
    pub fn layout(self) -> Self {
        match self {
            Self::HyperLogLog => Self::String,
            Self::Geo => Self::SortedSet,
            Self::Json => Self::List,
            Self::Bloom => Self::Hash,
            _ => self,
        }
    }

    /// As `COMMAND DOCS` names it.
    pub fn name(self) -> &'static str {
        self.columns().0
    }

    /// The ACL category of its commands.
    pub(crate) fn category(self) -> Option<&'static str> {
        self.columns().1
    }

    /// The module that has its commands in Redis.
    pub(crate) fn module(self) -> Option<&'static Module> {
        MODULES.iter().find(|module| module.group == self)
    }

    fn columns(self) -> (&'static str, Option<&'static str>) {
        match self {
            Self::Generic => ("generic", Some("@keyspace")),
            Self::String => ("string", Some("@string")),
            Self::Bitmap => ("bitmap", Some("@bitmap")),
            Self::HyperLogLog => ("hyperloglog", Some("@hyperloglog")),
            Self::Hash => ("hash", Some("@hash")),
            Self::List => ("list", Some("@list")),
            Self::Set => ("set", Some("@set")),
            Self::SortedSet => ("sorted-set", Some("@sortedset")),
            Self::Geo => ("geo", Some("@geo")),
            Self::Stream => ("stream", Some("@stream")),
            Self::Json => ("json", Some("@json")),
            Self::Bloom => ("bloom", Some("@bloom")),
            Self::PubSub => ("pubsub", Some("@pubsub")),
            Self::Connection => ("connection", Some("@connection")),
            Self::Server => ("server", None),
            Self::Transactions => ("transactions", Some("@transaction")),
            Self::Scripting => ("scripting", Some("@scripting")),
            Self::Cluster => ("cluster", None),
            Self::Internal => ("internal", None),
        }
    }
}
