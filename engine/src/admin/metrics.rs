//! The Prometheus metrics at `/metrics`.
//!
//! Shards publish their counters in shared memory, and the admin thread sums them on each scrape.
//! No scrape touches a shard.
//!
//! `docs/reference/metrics.md` documents every family; a test keeps the two in sync.

mod collector;
mod families;
mod process;
#[cfg(test)]
mod tests;
mod tls;

use std::cmp::Reverse;
use std::sync::Arc;

use hyper::{HeaderMap, StatusCode};
use piccolo_admin_api::Status;
use piccolo_admin_api::activity::ClusterActivity;
use piccolo_core::shard::SharedCounters;
use piccolo_core::stats::activity;
use piccolo_core::stats::slowlog::{PUBLISHED_ENTRIES_MAX, SlowEntry};
use piccolo_core::users::{SharedSettings, SharedUsers};
use piccolo_http::gzip;
use prometheus::{Registry, TEXT_FORMAT, TextEncoder};

use super::reply::{self, Reply};
use super::view::View;
use crate::tls::NodeTls;
use collector::NodeCollector;

const KEY_NAMES_HIDDEN_MESSAGE: &str = "clients must authenticate, but the admin port has no \
    token: start the node with `--admin-token FILE`, or use `redis-cli --hotkeys`";

/// The metrics of a node.
#[derive(Debug)]
pub(crate) struct Metrics {
    registry: Registry,
    shard_counters: Arc<[SharedCounters]>,
}

impl Metrics {
    /// The metrics of the node that publishes `view` and `shard_counters`.
    pub(crate) fn new(
        view: Arc<View>,
        shard_counters: Arc<[SharedCounters]>,
        tls: Arc<NodeTls>,
    ) -> Self {
        let registry = Registry::new();
        let collector = NodeCollector::new(view, Arc::clone(&shard_counters), tls);
        if let Err(error) = registry.register(Box::new(collector)) {
            unreachable!("metric family names must be valid and unique: {error}");
        }
        Self { registry, shard_counters }
    }

    /// The latest `PUBLISHED_ENTRIES_MAX` slow log entries of all shards, newest first.
    pub(super) fn slowlog(&self) -> Vec<SlowEntry> {
        let mut all: Vec<_> =
            self.shard_counters.iter().flat_map(|of| of.slowlog.entries()).collect();
        all.sort_by_key(|entry| Reverse(entry.unix_millis));
        all.truncate(PUBLISHED_ENTRIES_MAX);
        all
    }

    /// The cluster's activity. Without the token, it has key names only if any client could list
    /// them.
    pub(super) fn activity(&self, status: &Status, has_token: bool) -> ClusterActivity {
        let mut reply = activity::collect(status, &self.shard_counters);
        let is_restricted =
            self.shard_counters.first().is_some_and(|it| it.users().restricts_clients());
        if is_restricted && !has_token {
            reply.hot_keys.clear();
            reply.hot_key_texts.clear();
            reply.hot_keys_hidden_because = Some(KEY_NAMES_HIDDEN_MESSAGE.into());
        }
        reply
    }

    pub(super) fn stored_settings(&self) -> Option<&SharedSettings> {
        Some(&self.users()?.settings)
    }

    pub(super) fn users(&self) -> Option<&SharedUsers> {
        Some(self.shard_counters.first()?.users())
    }

    /// The settings that would speed up the cluster's current load.
    pub(super) fn hints(&self) -> Vec<String> {
        activity::hints(&self.shard_counters)
    }

    /// All metrics in Prometheus' text format, compressed if the request's headers ask for that.
    pub(super) fn reply(&self, headers: &HeaderMap) -> Reply {
        match TextEncoder::new().encode_to_string(&self.registry.gather()) {
            Ok(text) => gzip::respond(headers, text.into(), |body| {
                reply::build_reply(StatusCode::OK, TEXT_FORMAT, body)
            }),
            Err(error) => {
                let detail = format!("cannot encode the metrics: {error}");
                reply::problem(StatusCode::INTERNAL_SERVER_ERROR, &detail)
            }
        }
    }
}
