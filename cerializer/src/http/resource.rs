//! All paths that are served. [`Route`] is an exhaustive enum of a released API, so the paths that
//! it lacks are added here.

use super::route::Route;

/// The path of a channel, without the channel's name.
pub(super) const CHANNEL_PREFIX: &str = "/v1/channels/";

/// The target of a request.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[non_exhaustive]
pub enum Resource {
    /// Any path other than those of Pub/Sub, including an unknown one.
    Route(Route),
    /// `/v1/channels`: subscribes, and streams the messages as server-sent events.
    Channels,
    /// `/v1/channels/{name}`: publishes a message to one channel.
    Channel,
}

impl Resource {
    /// The resource of `path`.
    pub fn of(path: &str) -> Self {
        match Route::of(path) {
            Route::None if path == Self::Channels.template() => Self::Channels,
            Route::None if path.starts_with(CHANNEL_PREFIX) => Self::Channel,
            route => Self::Route(route),
        }
    }

    /// The path with placeholders, which is also the metric label.
    pub fn template(self) -> &'static str {
        match self {
            Self::Route(route) => route.template(),
            Self::Channels => "/v1/channels",
            Self::Channel => "/v1/channels/{name}",
        }
    }

    /// The methods it takes, as `Allow` lists them.
    pub fn allow(self) -> &'static str {
        match self {
            Self::Route(route) => route.allow(),
            Self::Channels => "GET, HEAD",
            Self::Channel => "POST",
        }
    }

    /// Whether it belongs to the Upstash-compatible API.
    pub fn takes_commands(self) -> bool {
        matches!(self, Self::Route(route) if route.takes_commands())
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
