//! Prometheus metrics.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use hyper::{Method, StatusCode};
use piccolo_tls::ServerTls;
use prometheus::{
    Encoder as _, Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge,
    Opts, PullingGauge, Registry, TextEncoder,
};

use crate::http::event::Reset;
use crate::http::resource::Resource;
use crate::upstream::answer::Failure;
use crate::upstream::cluster::Cluster;

pub use crate::deprecated::front_metrics::*;

/// In seconds. They start at 10 us, since in-memory reads are fast; the default is from 5 ms.
const DURATION_BUCKETS_SECONDS: [f64; 16] = [
    0.000_01, 0.000_025, 0.000_05, 0.000_1, 0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025,
    0.05, 0.1, 0.25, 1.0, 5.0,
];

/// Methods that have a label of their own; the rest is `other`.
const HTTP_METHOD_LABELS: [&str; 7] = ["GET", "HEAD", "PUT", "DELETE", "POST", "OPTIONS", "other"];

/// All Prometheus metrics of cerializer, and the registry that `/metrics` is rendered from.
#[derive(Debug)]
pub struct Metrics {
    pub(super) watch: WatchMetrics,
    pub(super) channels: ChannelMetrics,
    registry: Registry,
    /// HTTP requests answered, by method, route and status code.
    requests: IntCounterVec,
    request_durations: HistogramVec,
    /// The exported copy of `in_flight_count`, which is updated only when metrics are scraped.
    in_flight_gauge: IntGauge,
    /// Open HTTP connections of clients.
    connections: IntGauge,
    upstream_connections: IntGauge,
    user_sessions: IntGauge,
    /// The part of `upstream_connections` that belongs to the sessions of users.
    session_connection_count: Cell<usize>,
    /// Requests to nodes that got no reply, by the kind of failure.
    upstream_errors: IntCounterVec,
    /// Cached counters: looking one up by its labels costs more than incrementing it.
    cached_request_counters: RefCell<BTreeMap<(usize, Resource, u16), IntCounter>>,
    /// The histograms of `request_durations`, by method index and route, to save the label lookup.
    cached_duration_histograms: RefCell<BTreeMap<(usize, Resource), Histogram>>,
    in_flight_count: Cell<i64>,
}

impl Metrics {
    /// Creates and registers all metrics, at zero.
    ///
    /// # Errors
    ///
    /// Two metric families have the same name, which is a bug in this file.
    pub fn new() -> prometheus::Result<Self> {
        let requests = IntCounterVec::new(
            prefixed_metric_opts("http_requests_total", "Requests answered."),
            &["method", "route", "code"],
        )?;
        let request_durations = HistogramVec::new(
            HistogramOpts::new(
                "cerializer_http_request_duration_seconds",
                "Time from request headers to response headers.",
            )
            .buckets(DURATION_BUCKETS_SECONDS.to_vec()),
            &["method", "route"],
        )?;
        let in_flight_gauge =
            IntGauge::with_opts(prefixed_metric_opts("inflight_requests", "Requests in flight."))?;
        let connections = IntGauge::with_opts(prefixed_metric_opts(
            "http_connections",
            "Open HTTP connections.",
        ))?;
        let upstream_connections = IntGauge::with_opts(prefixed_metric_opts(
            "upstream_connections",
            "Open connections to nodes: shared, or idle in the pool for large bodies.",
        ))?;
        let upstream_errors = IntCounterVec::new(
            prefixed_metric_opts(
                "upstream_errors_total",
                "Requests to nodes that got no reply, by cause.",
            ),
            &["kind"],
        )?;
        for kind in Failure::KINDS {
            upstream_errors.with_label_values(&[kind]);
        }
        let user_sessions = IntGauge::with_opts(prefixed_metric_opts(
            "user_sessions",
            "Credentials of users that have their own connections to nodes.",
        ))?;
        let registry = Registry::new();
        registry.register(Box::new(user_sessions.clone()))?;
        registry.register(Box::new(requests.clone()))?;
        registry.register(Box::new(request_durations.clone()))?;
        registry.register(Box::new(in_flight_gauge.clone()))?;
        registry.register(Box::new(connections.clone()))?;
        registry.register(Box::new(upstream_connections.clone()))?;
        registry.register(Box::new(upstream_errors.clone()))?;
        Ok(Self {
            watch: WatchMetrics::new(&registry)?,
            channels: ChannelMetrics::new(&registry)?,
            registry,
            requests,
            request_durations,
            in_flight_gauge,
            connections,
            upstream_connections,
            user_sessions,
            session_connection_count: Cell::new(0),
            upstream_errors,
            cached_request_counters: RefCell::default(),
            cached_duration_histograms: RefCell::default(),
            in_flight_count: Cell::new(0),
        })
    }

    /// Counts a request as in flight until the guard is dropped.
    pub fn begin(&self) -> InFlightGuard<'_> {
        self.in_flight_count.set(self.in_flight_count.get() + 1);
        InFlightGuard(&self.in_flight_count)
    }

    /// Records a finished request in the request counter and the duration histogram.
    pub fn count(
        &self,
        method: &Method,
        route: impl Into<Resource>,
        status: StatusCode,
        took: Duration,
    ) {
        let route = route.into();
        let method = HTTP_METHOD_LABELS.iter().position(|name| *name == method.as_str());
        let method = method.unwrap_or(HTTP_METHOD_LABELS.len() - 1);
        let mut cached_counters = self.cached_request_counters.borrow_mut();
        let counter =
            cached_counters.entry((method, route, status.as_u16())).or_insert_with(|| {
                let name = HTTP_METHOD_LABELS.get(method).copied().unwrap_or_default();
                self.requests.with_label_values(&[name, route.template(), status.as_str()])
            });
        counter.inc();
        let mut cached_histograms = self.cached_duration_histograms.borrow_mut();
        let histogram = cached_histograms.entry((method, route)).or_insert_with(|| {
            let name = HTTP_METHOD_LABELS.get(method).copied().unwrap_or_default();
            self.request_durations.with_label_values(&[name, route.template()])
        });
        histogram.observe(took.as_secs_f64());
    }

    /// Adds the metrics of the server's certificate.
    pub(super) fn register_certificate(&self, tls: &ServerTls) -> prometheus::Result<()> {
        let register = |name: &str, help: &str, read: fn(&ServerTls) -> u64| {
            let tls = tls.clone();
            let gauge = PullingGauge::new(name, help, Box::new(move || read(&tls) as f64))?;
            self.registry.register(Box::new(gauge))
        };
        register(
            "cerializer_tls_certificate_expiry_timestamp_seconds",
            "When the certificate, its chain or its authority expires.",
            |tls| tls.expiry().unwrap_or_default(),
        )?;
        register(
            "cerializer_tls_reload_failed",
            "1 while changed TLS files cannot be loaded.",
            |tls| tls.reload_error().is_some().into(),
        )
    }

    pub(super) fn set_sessions(&self, sessions: usize, connections: usize) {
        self.user_sessions.set(sessions as i64);
        self.session_connection_count.set(connections);
    }

    /// Updates the in-flight, connection and upstream error metrics, and returns all metrics in the
    /// Prometheus text format.
    pub fn text(&self, cluster: &Cluster, connections: usize) -> Vec<u8> {
        self.in_flight_gauge.set(self.in_flight_count.get());
        self.connections.set(connections as i64);
        self.upstream_connections
            .set((cluster.connections() + self.session_connection_count.get()) as i64);
        for (kind, total) in cluster.failures() {
            let counter = self.upstream_errors.with_label_values(&[kind]);
            counter.inc_by(total.saturating_sub(counter.get()));
        }
        let mut text = Vec::new();
        if let Err(error) = TextEncoder::new().encode(&self.registry.gather(), &mut text) {
            tracing::error!("cannot encode metrics: {error}");
        }
        text
    }
}

/// The metrics of `/v1/watch`.
#[derive(Clone, Debug)]
pub(super) struct WatchMetrics {
    pub(super) connected_clients: IntGauge,
    pub(super) change_events_sent: IntCounter,
    pub(super) reset_events_sent: IntCounterVec,
}

impl WatchMetrics {
    fn new(registry: &Registry) -> prometheus::Result<Self> {
        let connected_clients =
            IntGauge::with_opts(prefixed_metric_opts("watch_clients", "Open watch connections."))?;
        let change_events_sent = IntCounter::with_opts(prefixed_metric_opts(
            "watch_events_total",
            "Changes sent to clients.",
        ))?;
        let resets =
            prefixed_metric_opts("watch_resets_total", "Reset events sent to clients, by reason.");
        let reset_events_sent = IntCounterVec::new(resets, &["reason"])?;
        for reset in Reset::ALL {
            reset_events_sent.with_label_values(&[reset.label()]);
        }
        registry.register(Box::new(connected_clients.clone()))?;
        registry.register(Box::new(change_events_sent.clone()))?;
        registry.register(Box::new(reset_events_sent.clone()))?;
        Ok(Self { connected_clients, change_events_sent, reset_events_sent })
    }
}

/// The metrics of `/v1/channels`.
#[derive(Clone, Debug)]
pub(super) struct ChannelMetrics {
    pub(super) connected_clients: IntGauge,
    pub(super) message_events_sent: IntCounter,
    pub(super) reset_events_sent: IntCounterVec,
}

impl ChannelMetrics {
    fn new(registry: &Registry) -> prometheus::Result<Self> {
        let clients = prefixed_metric_opts("channel_clients", "Open subscriber connections.");
        let messages = prefixed_metric_opts("channel_messages_total", "Messages sent to clients.");
        let resets = prefixed_metric_opts(
            "channel_resets_total",
            "Reset events sent to subscribers, by reason.",
        );
        let metrics = Self {
            connected_clients: IntGauge::with_opts(clients)?,
            message_events_sent: IntCounter::with_opts(messages)?,
            reset_events_sent: IntCounterVec::new(resets, &["reason"])?,
        };
        for reset in [Reset::Gap, Reset::TooSlow] {
            metrics.reset_events_sent.with_label_values(&[reset.label()]);
        }
        registry.register(Box::new(metrics.connected_clients.clone()))?;
        registry.register(Box::new(metrics.message_events_sent.clone()))?;
        registry.register(Box::new(metrics.reset_events_sent.clone()))?;
        Ok(metrics)
    }
}

fn prefixed_metric_opts(name: &str, help: &str) -> Opts {
    Opts::new(format!("cerializer_{name}"), help)
}

/// A guard that counts a request as in flight.
#[derive(Debug)]
pub struct InFlightGuard<'a>(&'a Cell<i64>);

impl Drop for InFlightGuard<'_> {
    fn drop(&mut self) {
        self.0.set(self.0.get() - 1);
    }
}
