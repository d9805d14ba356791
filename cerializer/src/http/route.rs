//! Routing: maps a path to its route, database and key.

use bytes::Bytes;
use hyper::Method;
use piccolo_schema::collection::Kind;
use piccolo_schema::database::Database;
use piccolo_schema::limits::KEY_BYTES_MAX;

use super::percent::{self, BadPercent};
use super::problem::{self, Problem};
use crate::key::OwnedKey;

/// The path of a channel, without the channel's name.
pub(super) const CHANNEL_PREFIX: &str = "/v1/channels/";

/// A path that is served.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Route {
    /// `/v1/kv/{key}`
    Kv,
    /// `/v1/keys`: lists the keys, page by page.
    Keys,
    /// `/v1/cluster/members`
    Members,
    /// `/v1/cluster/prometheus-sd`: Prometheus service discovery, which lists only this process.
    Discovery,
    /// `/metrics`
    Metrics,
    /// `/livez`
    Live,
    /// `/readyz`
    Ready,
    /// `/v1/batch`: runs many operations on keys, not atomically.
    Batch,
    /// `/v1/bulk`: exports (GET) or imports (POST) keys as lines of JSON.
    Bulk,
    /// `/v1/watch`: streams the changes of keys as server-sent events.
    Watch,
    /// `/`: runs one Redis command (POST), or shows the API documentation (GET).
    Root,
    /// `/v1/db/N`: runs one Redis command in database N.
    Command,
    /// `/pipeline`: runs several Redis commands, not atomically.
    Pipeline,
    /// `/multi-exec`
    Transaction,
    /// `/openapi.json`
    OpenApi,
    /// `/docs`
    Docs,
    /// `/v1/channels`: subscribes, and streams the messages as server-sent events.
    Channels,
    /// `/v1/channels/{name}`: publishes a message to one channel.
    Channel,
    /// `/v1/hash/{key}`
    Hash,
    /// `/v1/list/{key}`
    List,
    /// `/v1/set/{key}`
    Set,
    /// `/v1/zset/{key}`
    SortedSet,
    /// `/v1/json/{key}`
    Document,
    /// `/subscribe/{name}`: subscribes to channels, as Upstash's clients do.
    UpstashChannels,
    /// `/psubscribe/{name}`: the same for patterns.
    UpstashPatterns,
    /// `/openapi-short.json`
    ShortOpenApi,
    /// Anything else.
    None,
}

impl Route {
    /// Every route.
    pub(crate) const ALL: [Self; 27] = [
        Self::Kv,
        Self::Keys,
        Self::Members,
        Self::Discovery,
        Self::Metrics,
        Self::Live,
        Self::Ready,
        Self::Batch,
        Self::Bulk,
        Self::Watch,
        Self::Root,
        Self::Command,
        Self::Pipeline,
        Self::Transaction,
        Self::OpenApi,
        Self::Docs,
        Self::Channels,
        Self::Channel,
        Self::Hash,
        Self::List,
        Self::Set,
        Self::SortedSet,
        Self::Document,
        Self::UpstashChannels,
        Self::UpstashPatterns,
        Self::ShortOpenApi,
        Self::None,
    ];

    /// The routes that also exist [with a database prefix](in_database), beside the collections.
    pub(crate) const OF_DATABASES: [Self; 8] = [
        Self::Kv,
        Self::Keys,
        Self::Batch,
        Self::Bulk,
        Self::Watch,
        Self::Pipeline,
        Self::Transaction,
        Self::Document,
    ];

    /// The route of each type of collection.
    pub(super) const COLLECTIONS: [(Self, Kind); 4] = [
        (Self::Hash, Kind::Hash),
        (Self::List, Kind::List),
        (Self::Set, Kind::Set),
        (Self::SortedSet, Kind::SortedSet),
    ];

    /// The route of `path`.
    pub(crate) fn of(path: &str) -> Self {
        if split_kv_path(path).is_some() {
            return Self::Kv;
        }
        if let Some(route) = Self::ALL.into_iter().find(|route| route.template() == path) {
            return route;
        }
        let names_database = path.starts_with("/v1/db/");
        match split_database_from_path(path).unwrap_or_default().1 {
            "keys" => Self::Keys,
            "batch" => Self::Batch,
            "bulk" => Self::Bulk,
            "watch" => Self::Watch,
            "" if names_database => Self::Command,
            "pipeline" if names_database => Self::Pipeline,
            "multi-exec" if names_database => Self::Transaction,
            _ if path.starts_with(CHANNEL_PREFIX) => Self::Channel,
            _ if path.starts_with("/subscribe/") => Self::UpstashChannels,
            _ if path.starts_with("/psubscribe/") => Self::UpstashPatterns,
            _ => Self::of_typed_path(path).unwrap_or(Self::None),
        }
    }

    fn of_typed_path(path: &str) -> Option<Self> {
        let (named, ..) = split_typed_path(path)?;
        if named == "json" {
            return Some(Self::Document);
        }
        Self::COLLECTIONS
            .into_iter()
            .find_map(|(route, kind)| (kind.name() == named).then_some(route))
    }

    /// The type of collection that it serves, if any.
    pub(crate) fn collection_kind(self) -> Option<Kind> {
        Self::COLLECTIONS.into_iter().find_map(|(route, kind)| (route == self).then_some(kind))
    }

    /// The path with placeholders, which is also the metric label.
    pub(crate) fn template(self) -> &'static str {
        match self {
            Self::Kv => "/v1/kv/{key}",
            Self::Keys => "/v1/keys",
            Self::Members => "/v1/cluster/members",
            Self::Discovery => "/v1/cluster/prometheus-sd",
            Self::Metrics => "/metrics",
            Self::Live => "/livez",
            Self::Ready => "/readyz",
            Self::Batch => "/v1/batch",
            Self::Bulk => "/v1/bulk",
            Self::Watch => "/v1/watch",
            Self::Root => "/",
            Self::Command => "/v1/db/{database}",
            Self::Pipeline => "/pipeline",
            Self::Transaction => "/multi-exec",
            Self::OpenApi => "/openapi.json",
            Self::Docs => "/docs",
            Self::Channels => "/v1/channels",
            Self::Channel => "/v1/channels/{name}",
            Self::Hash => "/v1/hash/{key}",
            Self::List => "/v1/list/{key}",
            Self::Set => "/v1/set/{key}",
            Self::SortedSet => "/v1/zset/{key}",
            Self::Document => "/v1/json/{key}",
            Self::UpstashChannels => "/subscribe/{name}",
            Self::UpstashPatterns => "/psubscribe/{name}",
            Self::ShortOpenApi => "/openapi-short.json",
            Self::None => "other",
        }
    }

    /// The methods it takes, as `Allow` lists them.
    pub(crate) fn allow(self) -> &'static str {
        match self {
            Self::Kv | Self::Hash | Self::List | Self::Set | Self::SortedSet => {
                "GET, HEAD, PUT, DELETE, POST"
            }
            Self::Document => "GET, HEAD, PUT, DELETE, PATCH",
            Self::Bulk | Self::Root => "GET, HEAD, POST",
            Self::Batch
            | Self::Command
            | Self::Pipeline
            | Self::Transaction
            | Self::Channel
            | Self::UpstashChannels
            | Self::UpstashPatterns => "POST",
            _ => "GET, HEAD",
        }
    }

    /// Whether the route needs no token: the health checks and the documentation.
    pub(crate) fn is_open(self, method: &Method) -> bool {
        matches!(self, Self::Live | Self::Ready | Self::OpenApi | Self::ShortOpenApi | Self::Docs)
            || (self == Self::Root && method.is_safe())
    }

    /// Whether the route belongs to the Upstash-compatible API.
    pub(crate) fn takes_commands(self) -> bool {
        matches!(self, Self::Root | Self::Command | Self::Pipeline | Self::Transaction)
            || self.is_upstash_subscription()
    }

    /// Such a request only reads, although its method is POST.
    pub(crate) fn is_upstash_subscription(self) -> bool {
        matches!(self, Self::UpstashChannels | Self::UpstashPatterns)
    }

    /// Whether it responds with server-sent events.
    pub(crate) fn is_event_stream(self) -> bool {
        matches!(self, Self::Channels | Self::Watch)
    }
}

/// Why a path names no key.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum BadKey {
    /// Nothing follows `/v1/kv/`.
    #[error("the key is empty: write /v1/kv/KEY")]
    Empty,
    /// Longer than `limits::KEY_BYTES_MAX`.
    #[error("the key has {bytes} bytes: the limit is {KEY_BYTES_MAX}")]
    TooLong {
        /// The key's length after percent-decoding.
        bytes: usize,
    },
    /// No valid database number follows `/v1/db/`.
    #[error("there is no such database: write /v1/db/N/..., with N from 0 to 31")]
    Database,
    /// A broken escape.
    #[error("the key is not percent-encoded: {0}")]
    Percent(#[from] BadPercent),
}

/// The unparsed database and the rest of a `/v1/` path; the database is "0" without `db/N`. `None`
/// for any other path.
fn split_database_from_path(path: &str) -> Option<(&str, &str)> {
    let rest = path.strip_prefix("/v1/")?;
    let Some(rest) = rest.strip_prefix("db/") else { return Some(("0", rest)) };
    Some(rest.split_once('/').unwrap_or((rest, "")))
}

fn parse_database(database: &str) -> Result<Database, BadKey> {
    database.parse::<u8>().ok().and_then(Database::new).ok_or(BadKey::Database)
}

/// The template of `route`, with a database in it.
pub(crate) fn in_database(route: Route) -> String {
    format!("{}{}", Route::Command.template(), route.template().trim_start_matches("/v1"))
}

/// The database that `path` names, or else database 0.
///
/// # Errors
///
/// There is no such database.
pub(crate) fn database(path: &str) -> Result<Database, Problem> {
    let Some((database, _)) = split_database_from_path(path) else { return Ok(Database::FIRST) };
    parse_database(database).map_err(Problem::bad_request)
}

/// The undecoded database and key, if `path` belongs to [`Route::Kv`].
fn split_kv_path(path: &str) -> Option<(&str, &str)> {
    let (database, rest) = split_database_from_path(path)?;
    // Match `kv` without a slash too: "empty key" is a more helpful error than "no such path".
    Some((database, if rest == "kv" { "" } else { rest.strip_prefix("kv/")? }))
}

/// The type's name, and the undecoded database and key, of a path such as `/v1/hash/KEY`.
fn split_typed_path(path: &str) -> Option<(&str, &str, &str)> {
    let (database, rest) = split_database_from_path(path)?;
    let (type_name, key) = rest.split_once('/').unwrap_or((rest, ""));
    Some((type_name, database, key))
}

/// As [`key`], for the path of a collection or a document.
pub(crate) fn typed_key(path: &str) -> Result<OwnedKey, Problem> {
    let (type_name, database, text) = split_typed_path(path).unwrap_or_default();
    decode_key(database, text).map_err(|error| {
        let detail = match error {
            BadKey::Empty => format!("the key is empty: write /v1/{type_name}/KEY"),
            other => other.to_string(),
        };
        Problem::new(problem::Kind::BadKey, detail)
    })
}

/// The key of a [`Route::Kv`] path: everything after `/kv/`, percent-decoded.
///
/// # Errors
///
/// The key is empty, longer than `limits::KEY_BYTES_MAX` or not percent-encoded, or its database
/// does not exist.
pub(crate) fn key(path: &str) -> Result<OwnedKey, BadKey> {
    let (database, text) = split_kv_path(path).ok_or(BadKey::Empty)?;
    decode_key(database, text)
}

fn decode_key(database: &str, text: &str) -> Result<OwnedKey, BadKey> {
    let database = parse_database(database)?;
    let key = percent::decode(text.as_bytes())?;
    match key.len() {
        0 => Err(BadKey::Empty),
        bytes if bytes > KEY_BYTES_MAX => Err(BadKey::TooLong { bytes }),
        _ => Ok(OwnedKey { database, name: Bytes::copy_from_slice(&key) }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_path_has_its_route() {
        for route in Route::ALL {
            assert_eq!(Route::of(route.template()), route);
        }
        for path in ["", "/v1", "/v1/", "/v1/pipeline", "/v1/kvx", "/v1/keys/", "*", "/metrics/x"] {
            assert_eq!(Route::of(path), Route::None, "{path}");
        }
        assert_eq!(Route::of("/v1/kv"), Route::Kv);
    }

    #[test]
    fn the_key_is_everything_after_the_prefix() {
        for (path, bytes) in [
            ("/v1/kv/a", &b"a"[..]),
            ("/v1/kv/a/b//c", b"a/b//c"),
            ("/v1/kv//", b"/"),
            ("/v1/kv/..", b".."),
            ("/v1/kv/%2Fa%00%ff", b"/a\0\xff"),
            ("/v1/kv/a+b", b"a+b"),
        ] {
            assert_eq!(key(path).unwrap().name, bytes, "{path}");
        }
        assert_eq!(key("/v1/kv/"), Err(BadKey::Empty));
        assert_eq!(key("/v1/kv"), Err(BadKey::Empty));
        assert!(matches!(key("/v1/kv/%4"), Err(BadKey::Percent(_))));
        let long = format!("/v1/kv/{}", "k".repeat(KEY_BYTES_MAX + 1));
        assert_eq!(key(&long), Err(BadKey::TooLong { bytes: KEY_BYTES_MAX + 1 }));
        assert_eq!(key(&long[..long.len() - 1]).unwrap().name.len(), KEY_BYTES_MAX);
    }
}
