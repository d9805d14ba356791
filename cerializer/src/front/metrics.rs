//! Prometheus metrics.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use hyper::{Method, StatusCode};
use piccolo_tls::ServerTls;
use prometheus::core::Collector;
use prometheus::{
    Encoder as _, Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge,
    Opts, PullingGauge, Registry, TextEncoder,
};

use crate::http::event::Reset;
use crate::http::route::Route;
use crate::upstream::answer::Failure;
use crate::upstream::cluster::Cluster;

/// In seconds. They start at 10 us, since in-memory reads are fast; the default is from 5 ms.
const DURATION_BUCKETS_SECONDS: [f64; 16] = [
    0.000_01, 0.000_025, 0.000_05, 0.000_1, 0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025,
    0.05, 0.1, 0.25, 1.0, 5.0,
];

/// Methods that have a label of their own; the rest is `other`.
const HTTP_METHOD_LABELS: [&str; 8] =
    ["GET", "HEAD", "PUT", "DELETE", "POST", "PATCH", "OPTIONS", "other"];

/// The index into `HTTP_METHOD_LABELS`, the route and the status code.
type RequestLabels = (usize, Route, u16);

/// All Prometheus metrics of cerializer, and the registry that `/metrics` is rendered from.
#[derive(Debug)]
pub(crate) struct Metrics {
    pub(super) watch: EventMetrics,
    pub(super) channels: EventMetrics,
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
    /// Looking a series up by its labels costs more than updating it.
    cached_series: RefCell<BTreeMap<RequestLabels, (IntCounter, Histogram)>>,
    in_flight_count: Cell<i64>,
}

impl Metrics {
    /// Creates and registers all metrics, at zero.
    ///
    /// # Errors
    ///
    /// Two metric families have the same name, which is a bug in this file.
    pub(crate) fn new() -> prometheus::Result<Self> {
        let registry = Registry::new();
        let request_durations = HistogramOpts::new(
            "cerializer_http_request_duration_seconds",
            "Time from request headers to response headers.",
        )
        .buckets(DURATION_BUCKETS_SECONDS.to_vec());
        let request_durations = HistogramVec::new(request_durations, &["method", "route"])?;
        let requests = options("http_requests_total", "Requests answered.");
        let requests = IntCounterVec::new(requests, &["method", "route", "code"])?;
        let upstream_errors =
            options("upstream_errors_total", "Requests to nodes that got no reply, by cause.");
        let gauge = |name, help| register(&registry, IntGauge::with_opts(options(name, help))?);
        Ok(Self {
            watch: EventMetrics::of_watches(&registry)?,
            channels: EventMetrics::of_channels(&registry)?,
            requests: register(&registry, requests)?,
            request_durations: register(&registry, request_durations)?,
            in_flight_gauge: gauge("inflight_requests", "Requests in flight.")?,
            connections: gauge("http_connections", "Open HTTP connections.")?,
            upstream_connections: gauge(
                "upstream_connections",
                "Open connections to nodes: shared, or idle in the pool for large bodies.",
            )?,
            user_sessions: gauge(
                "user_sessions",
                "Credentials of users that have their own connections to nodes.",
            )?,
            upstream_errors: register_counters(
                &registry,
                upstream_errors,
                "kind",
                &Failure::KINDS,
            )?,
            registry,
            session_connection_count: Cell::new(0),
            cached_series: RefCell::default(),
            in_flight_count: Cell::new(0),
        })
    }

    /// Counts a request as in flight until the guard is dropped.
    pub(crate) fn begin(&self) -> InFlightGuard<'_> {
        self.in_flight_count.set(self.in_flight_count.get() + 1);
        InFlightGuard(&self.in_flight_count)
    }

    /// Records a finished request in the request counter and the duration histogram.
    pub(crate) fn count(&self, method: &Method, route: Route, status: StatusCode, took: Duration) {
        let method = HTTP_METHOD_LABELS.iter().position(|name| *name == method.as_str());
        let method = method.unwrap_or(HTTP_METHOD_LABELS.len() - 1);
        let mut cached = self.cached_series.borrow_mut();
        let (counter, histogram) =
            cached.entry((method, route, status.as_u16())).or_insert_with(|| {
                let labels = [HTTP_METHOD_LABELS[method], route.template(), status.as_str()];
                let counter = self.requests.with_label_values(&labels);
                (counter, self.request_durations.with_label_values(&labels[..2]))
            });
        counter.inc();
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
    pub(crate) fn text(&self, cluster: &Cluster, connections: usize) -> Vec<u8> {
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

/// The metrics of `/v1/watch`, or of `/v1/channels`.
#[derive(Clone, Debug)]
pub(super) struct EventMetrics {
    pub(super) connected_clients: IntGauge,
    /// Changes or messages.
    pub(super) events_sent: IntCounter,
    pub(super) reset_events_sent: IntCounterVec,
}

impl EventMetrics {
    fn of_watches(registry: &Registry) -> prometheus::Result<Self> {
        let clients = options("watch_clients", "Open watch connections.");
        let events = options("watch_events_total", "Changes sent to clients.");
        let resets = options("watch_resets_total", "Reset events sent to clients, by reason.");
        Self::new(registry, [clients, events, resets], &Reset::ALL.map(Reset::label))
    }

    fn of_channels(registry: &Registry) -> prometheus::Result<Self> {
        let clients = options("channel_clients", "Open subscriber connections.");
        let events = options("channel_messages_total", "Messages sent to clients.");
        let resets =
            options("channel_resets_total", "Reset events sent to subscribers, by reason.");
        let reasons = [Reset::Gap, Reset::TooSlow].map(Reset::label);
        Self::new(registry, [clients, events, resets], &reasons)
    }

    fn new(
        registry: &Registry,
        [clients, events, resets]: [Opts; 3],
        reset_reasons: &[&str],
    ) -> prometheus::Result<Self> {
        Ok(Self {
            connected_clients: register(registry, IntGauge::with_opts(clients)?)?,
            events_sent: register(registry, IntCounter::with_opts(events)?)?,
            reset_events_sent: register_counters(registry, resets, "reason", reset_reasons)?,
        })
    }
}

fn options(name: &str, help: &str) -> Opts {
    Opts::new(format!("cerializer_{name}"), help)
}

fn register<M: Collector + Clone + 'static>(
    registry: &Registry,
    metric: M,
) -> prometheus::Result<M> {
    registry.register(Box::new(metric.clone())).map(|()| metric)
}

/// Registers a counter at zero for each of the `values` of `label`.
fn register_counters(
    registry: &Registry,
    options: Opts,
    label: &str,
    values: &[&str],
) -> prometheus::Result<IntCounterVec> {
    let counters = IntCounterVec::new(options, &[label])?;
    for value in values {
        counters.with_label_values(&[value]);
    }
    register(registry, counters)
}

/// A guard that counts a request as in flight.
#[derive(Debug)]
pub(crate) struct InFlightGuard<'a>(&'a Cell<i64>);

impl Drop for InFlightGuard<'_> {
    fn drop(&mut self) {
        self.0.set(self.0.get() - 1);
    }
}
