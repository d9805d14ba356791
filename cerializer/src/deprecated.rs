//! Aliases for the public items of releases 0.1.0 and 0.2.0 that have been renamed.
//!
//! Each module below is re-exported by the module of the same path, so that old imports resolve.

use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use piccolo_schema::ids::Slot;
use piccolo_schema::kv::Op;

use crate::front::activity::Activity;
use crate::http::collection::Line;
use crate::http::condition::Conditions;
use crate::http::event::Reset;
use crate::http::problem::Problem;
use crate::http::reply::{Body, ChunkSource};
use crate::http::tag::Tag;
use crate::key::Key;
use crate::upstream::answer::Failure;
use crate::upstream::body_connection::BodyConnection;
use crate::upstream::channel::{Channel, Pending};
use crate::upstream::cluster::Cluster;
use crate::upstream::node::Node;

pub(crate) mod front_activity {
    #[deprecated = "renamed to `ConnectionGuard`"]
    #[doc(hidden)]
    pub type Listed = crate::front::activity::ConnectionGuard;
}

pub(crate) mod front_metrics {
    #[deprecated = "renamed to `InFlightGuard`"]
    #[doc(hidden)]
    pub type UnderWay<'a> = crate::front::metrics::InFlightGuard<'a>;
}

pub(crate) mod http_bearer {
    #[deprecated = "renamed to `is_in_query`"]
    #[doc(hidden)]
    pub fn stands_in(query: Option<&str>, token: &str) -> bool {
        crate::http::bearer::is_in_query(query, token)
    }
}

pub(crate) mod http_collection {
    #[deprecated = "renamed to `append_type_and_expiry`"]
    #[doc(hidden)]
    pub fn append_facts(
        kind: piccolo_schema::collection::Kind,
        expires_at_ms: Option<u64>,
        now_ms: u64,
        to: &mut Vec<u8>,
    ) {
        crate::http::collection::append_type_and_expiry(kind, expires_at_ms, now_ms, to);
    }
}

pub(crate) mod http_cors {
    #[deprecated = "renamed to `preflight_reply`"]
    #[doc(hidden)]
    pub fn permission<B>(
        request: &hyper::Request<B>,
        methods: &'static str,
    ) -> crate::http::reply::Reply {
        crate::http::cors::preflight_reply(request, methods)
    }
}

pub(crate) mod http_envelope {
    #[deprecated = "renamed to `EntryMeta`"]
    #[doc(hidden)]
    pub type Facts<'a> = crate::http::envelope::EntryMeta<'a>;

    #[deprecated = "renamed to `OVERHEAD_BYTES`"]
    #[doc(hidden)]
    pub const AROUND_BYTES: usize = crate::http::envelope::OVERHEAD_BYTES;
}

pub(crate) mod http_json {
    #[deprecated = "renamed to `LossyString`"]
    #[doc(hidden)]
    pub use crate::http::json::LossyString as Mended;
}

pub(crate) mod http_range {
    #[deprecated = "renamed to `RequestedRange`"]
    #[doc(hidden)]
    pub type Wanted = crate::http::range::RequestedRange;
}

pub(crate) mod http_reply {
    #[deprecated = "renamed to `ChunkSource`"]
    #[doc(hidden)]
    pub use crate::http::reply::ChunkSource as Pieces;
}

pub(crate) mod upstream {
    #[deprecated = "moved to `batch`"]
    #[doc(hidden)]
    pub mod answers {
        pub use crate::upstream::batch::Answers;
    }

    #[deprecated = "renamed to `batch`"]
    #[doc(hidden)]
    pub mod many {
        pub use crate::upstream::batch::Call;
    }

    #[deprecated = "renamed to `body_connection`"]
    #[doc(hidden)]
    pub mod stream {
        pub use crate::upstream::body_connection::*;

        #[deprecated = "renamed to `BodyConnection`"]
        #[doc(hidden)]
        pub type Stream = BodyConnection;
    }
}

pub(crate) mod upstream_redis {
    #[deprecated = "renamed to `IdlePool`"]
    #[doc(hidden)]
    pub type Idle = crate::upstream::redis::IdlePool;
}

pub(crate) mod upstream_socket {
    #[deprecated = "renamed to `CONNECT_TIMEOUT`"]
    #[doc(hidden)]
    pub const CONNECT_LIMIT: std::time::Duration = crate::upstream::socket::CONNECT_TIMEOUT;
}

impl Activity {
    #[deprecated = "renamed to `is_response_pending`"]
    #[doc(hidden)]
    pub fn is_owing(&self) -> bool {
        self.is_response_pending()
    }

    #[deprecated = "renamed to `register_waker`"]
    #[doc(hidden)]
    pub fn remember(&self, waker: &Waker) {
        self.register_waker(waker);
    }

    #[deprecated = "renamed to `on_read`"]
    #[doc(hidden)]
    pub fn has_read(&self) {
        self.on_read();
    }

    #[deprecated = "renamed to `on_write`"]
    #[doc(hidden)]
    pub fn has_written(&self) {
        self.on_write();
    }

    #[deprecated = "renamed to `on_progress`"]
    #[doc(hidden)]
    pub fn has_worked(&self) {
        self.on_progress();
    }

    #[deprecated = "renamed to `on_write_blocked`"]
    #[doc(hidden)]
    pub fn is_blocked(&self) {
        self.on_write_blocked();
    }

    #[deprecated = "renamed to `on_flush`"]
    #[doc(hidden)]
    pub fn has_flushed(&self) {
        self.on_flush();
    }
}

impl Line<'_> {
    #[deprecated = "renamed to `is_collection_line`"]
    #[doc(hidden)]
    pub fn is_meant(text: &[u8]) -> bool {
        Self::is_collection_line(text)
    }
}

impl Conditions {
    #[deprecated = "renamed to `is_cached`"]
    #[doc(hidden)]
    pub fn is_known(&self, tag: Tag) -> bool {
        self.is_cached(tag)
    }
}

impl Reset {
    #[deprecated = "renamed to `label`"]
    #[doc(hidden)]
    pub fn word(self) -> &'static str {
        self.label()
    }
}

impl Problem {
    #[deprecated = "renamed to `to_closing_response`"]
    #[doc(hidden)]
    pub fn last_words(&self) -> Vec<u8> {
        self.to_closing_response()
    }
}

impl Body {
    #[deprecated = "renamed to `streamed`"]
    #[doc(hidden)]
    pub fn pieces(source: impl ChunkSource + 'static) -> Self {
        Self::streamed(source)
    }

    #[deprecated = "renamed to `is_streamed`"]
    #[doc(hidden)]
    pub fn is_in_pieces(&self) -> bool {
        self.is_streamed()
    }
}

impl Channel {
    #[deprecated = "renamed to `send`"]
    #[doc(hidden)]
    pub fn ask(&self, key: Key<'_>, slot: Slot, op: Op<'_>) -> Result<Pending, Failure> {
        self.send(key, slot, op)
    }
}

impl Cluster {
    #[deprecated = "renamed to `body_connection`"]
    #[doc(hidden)]
    pub async fn stream(&self, key: Key<'_>) -> Result<(Rc<Node>, BodyConnection), Failure> {
        self.body_connection(key).await
    }

    #[deprecated = "renamed to `refresh_topology`"]
    #[doc(hidden)]
    pub async fn keep_fresh(self: Rc<Self>) {
        self.refresh_topology().await;
    }

    #[deprecated = "renamed to `record_failure`"]
    #[doc(hidden)]
    pub fn note(&self, failure: &Failure) {
        self.record_failure(failure);
    }
}

impl Node {
    #[deprecated = "renamed to `body_connection`"]
    #[doc(hidden)]
    pub async fn stream(&self) -> Result<BodyConnection, Failure> {
        self.body_connection().await
    }

    #[deprecated = "renamed to `has_stalled_connections`"]
    #[doc(hidden)]
    pub fn stalls(&self) -> bool {
        self.has_stalled_connections()
    }

    #[deprecated = "renamed to `log_error`"]
    #[doc(hidden)]
    pub fn complain(&self, why: &str) {
        self.log_error(why);
    }
}

impl BodyConnection {
    #[deprecated = "renamed to `poll_chunk`"]
    #[doc(hidden)]
    pub fn poll_piece(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Failure>>> {
        self.poll_chunk(cx)
    }
}
