//! All paths that are served. [`Route`] is an exhaustive enum of a released API, so the paths that
//! it lacks are added here.

use hyper::Method;
use piccolo_schema::collection::Kind;

use super::route::{Route, split_typed_path};

/// The path of a channel, without the channel's name.
pub(super) const CHANNEL_PREFIX: &str = "/v1/channels/";

/// The target of a request.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Resource {
    /// Any path other than those below, including an unknown one.
    Route(Route),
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
}

impl Resource {
    /// The resource of each type of collection.
    pub(super) const COLLECTIONS: [(Self, Kind); 4] = [
        (Self::Hash, Kind::Hash),
        (Self::List, Kind::List),
        (Self::Set, Kind::Set),
        (Self::SortedSet, Kind::SortedSet),
    ];

    /// The resource of `path`.
    pub fn of(path: &str) -> Self {
        match Route::of(path) {
            Route::None if path == Self::Channels.template() => Self::Channels,
            Route::None if path.starts_with(CHANNEL_PREFIX) => Self::Channel,
            Route::None if path.starts_with("/subscribe/") => Self::UpstashChannels,
            Route::None if path.starts_with("/psubscribe/") => Self::UpstashPatterns,
            Route::None if path == Self::ShortOpenApi.template() => Self::ShortOpenApi,
            Route::None => Self::of_typed_path(path).unwrap_or(Self::Route(Route::None)),
            route => Self::Route(route),
        }
    }

    fn of_typed_path(path: &str) -> Option<Self> {
        let (named, ..) = split_typed_path(path)?;
        if named == "json" {
            return Some(Self::Document);
        }
        Self::COLLECTIONS
            .into_iter()
            .find_map(|(resource, kind)| (kind.name() == named).then_some(resource))
    }

    /// The type of collection that it serves, if any.
    pub(crate) fn collection_kind(self) -> Option<Kind> {
        Self::COLLECTIONS
            .into_iter()
            .find_map(|(resource, kind)| (resource == self).then_some(kind))
    }

    /// The path with placeholders, which is also the metric label.
    pub fn template(self) -> &'static str {
        match self {
            Self::Route(route) => route.template(),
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
        }
    }

    /// The methods it takes, as `Allow` lists them.
    pub fn allow(self) -> &'static str {
        match self {
            Self::Route(route) => route.allow(),
            Self::Channels | Self::ShortOpenApi => "GET, HEAD",
            Self::Channel | Self::UpstashChannels | Self::UpstashPatterns => "POST",
            Self::Hash | Self::List | Self::Set | Self::SortedSet => Route::Kv.allow(),
            Self::Document => "GET, HEAD, PUT, DELETE, PATCH",
        }
    }

    /// Whether it belongs to the Upstash-compatible API.
    pub fn takes_commands(self) -> bool {
        matches!(self, Self::Route(route) if route.takes_commands())
            || matches!(self, Self::UpstashChannels | Self::UpstashPatterns)
    }

    /// Whether a request needs no token.
    pub(crate) fn is_open(self, method: &Method) -> bool {
        self == Self::ShortOpenApi || matches!(self, Self::Route(route) if route.is_open(method))
    }

    /// Whether it responds with server-sent events.
    pub fn is_event_stream(self) -> bool {
        matches!(self, Self::Channels | Self::Route(Route::Watch))
    }
}

impl From<Route> for Resource {
    fn from(route: Route) -> Self {
        Self::Route(route)
    }
}
