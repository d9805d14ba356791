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
    piccolo_schema::aliases! { type Listed = crate::front::activity::ConnectionGuard; }
}

pub(crate) mod front_metrics {
    piccolo_schema::aliases! { type UnderWay<'a> = crate::front::metrics::InFlightGuard<'a>; }
}

pub(crate) mod http_bearer {
    piccolo_schema::aliases! {
        fn stands_in(query: Option<&str>, token: &str) -> bool = crate::http::bearer::is_in_query;
    }
}

pub(crate) mod http_collection {
    piccolo_schema::aliases! {
        fn append_facts(
            kind: piccolo_schema::collection::Kind,
            expires_at_ms: Option<u64>,
            now_ms: u64,
            to: &mut Vec<u8>,
        ) = crate::http::collection::append_type_and_expiry;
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
    piccolo_schema::aliases! {
        type Facts<'a> = crate::http::envelope::EntryMeta<'a>;
        const AROUND_BYTES: usize = crate::http::envelope::OVERHEAD_BYTES;
    }
}

pub(crate) mod http_json {
    piccolo_schema::aliases! { use crate::http::json::LossyString as Mended; }
}

pub(crate) mod http_range {
    piccolo_schema::aliases! { type Wanted = crate::http::range::RequestedRange; }
}

pub(crate) mod http_reply {
    piccolo_schema::aliases! { use crate::http::reply::ChunkSource as Pieces; }
}

pub(crate) mod upstream {
    piccolo_schema::aliases! {
        mod stream = crate::upstream::body_connection {
            type Stream = BodyConnection;
        }
    }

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
}

pub(crate) mod upstream_redis {
    piccolo_schema::aliases! { type Idle = crate::upstream::redis::IdlePool; }
}

pub(crate) mod upstream_socket {
    piccolo_schema::aliases! {
        const CONNECT_LIMIT: std::time::Duration = crate::upstream::socket::CONNECT_TIMEOUT;
    }
}

impl Activity {
    piccolo_schema::aliases! {
        fn is_owing(&self) -> bool = Self::is_response_pending;
        fn remember(&self, waker: &Waker) = Self::register_waker;
        fn has_read(&self) = Self::on_read;
        fn has_written(&self) = Self::on_write;
        fn has_worked(&self) = Self::on_progress;
        fn is_blocked(&self) = Self::on_write_blocked;
        fn has_flushed(&self) = Self::on_flush;
    }
}

impl Line<'_> {
    piccolo_schema::aliases! { fn is_meant(text: &[u8]) -> bool = Self::is_collection_line; }
}

impl Conditions {
    piccolo_schema::aliases! { fn is_known(&self, tag: Tag) -> bool = Self::is_cached; }
}

impl Reset {
    piccolo_schema::aliases! { fn word(self) -> &'static str = Self::label; }
}

impl Problem {
    piccolo_schema::aliases! { fn last_words(&self) -> Vec<u8> = Self::to_closing_response; }
}

impl Body {
    piccolo_schema::aliases! {
        fn pieces(source: impl ChunkSource + 'static) -> Self = Self::streamed;
        fn is_in_pieces(&self) -> bool = Self::is_streamed;
    }
}

impl Channel {
    piccolo_schema::aliases! {
        fn ask(&self, key: Key<'_>, slot: Slot, op: Op<'_>) -> Result<Pending, Failure> =
            Self::send;
    }
}

impl Cluster {
    piccolo_schema::aliases! { fn note(&self, failure: &Failure) = Self::record_failure; }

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
}

impl Node {
    piccolo_schema::aliases! {
        fn stalls(&self) -> bool = Self::has_stalled_connections;
        fn complain(&self, why: &str) = Self::log_error;
    }

    #[deprecated = "renamed to `body_connection`"]
    #[doc(hidden)]
    pub async fn stream(&self) -> Result<BodyConnection, Failure> {
        self.body_connection().await
    }
}

impl BodyConnection {
    piccolo_schema::aliases! {
        fn poll_piece(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Failure>>> =
            Self::poll_chunk;
    }
}
