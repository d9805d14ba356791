//! Prometheus metrics.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use hyper::{Method, StatusCode};
use prometheus::{
    Encoder as _, Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge,
    Opts, Registry, TextEncoder,
};

use crate::http::event::Reset;
use crate::http::route::Route;
use crate::upstream::answer::Failure;
use crate::upstream::cluster::Cluster;

pub use crate::deprecated::front_metrics::*;

/// In seconds. They start at 10 us, since in-memory reads are fast; the default is from 5 ms.
const DURATION_BUCKETS_SECONDS: [f64; 16] = [
    0.000_01, 0.000_025, 0.000_05, 0.000_1, 0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025,
    0.05, 0.1, 0.25, 1.0, 5.0,
];

/// Methods that have a label of their own; the rest is `other`.
const METHODS: [&str; 7] = ["GET", "HEAD", "PUT", "DELETE", "POST", "OPTIONS", "other"];

/// The counters.
#[derive(Debug)]
pub struct Metrics {
    pub(super) watch: WatchMetrics,
    registry: Registry,
    requests: IntCounterVec,
    durations: HistogramVec,
    in_flight_gauge: IntGauge,
    connections: IntGauge,
    upstream_connections: IntGauge,
    upstream_errors: IntCounterVec,
    /// Cached counters: looking one up by its labels costs more than incrementing it.
    cached_counters: RefCell<BTreeMap<(usize, Route, u16), IntCounter>>,
    cached_histograms: RefCell<BTreeMap<(usize, Route), Histogram>>,
    in_flight_count: Cell<i64>,
}

impl Metrics {
    /// Everything at zero.
    ///
    /// # Errors
    ///
    /// Two metric families have the same name, which is a bug in this file.
    pub fn new() -> prometheus::Result<Self> {
        let requests = IntCounterVec::new(
            opts("http_requests_total", "Requests answered."),
            &["method", "route", "code"],
        )?;
        let durations = HistogramVec::new(
            HistogramOpts::new(
                "cerializer_http_request_duration_seconds",
                "Time from request headers to response headers.",
            )
            .buckets(DURATION_BUCKETS_SECONDS.to_vec()),
            &["method", "route"],
        )?;
        let in_flight_gauge =
            IntGauge::with_opts(opts("inflight_requests", "Requests in flight."))?;
        let connections = IntGauge::with_opts(opts("http_connections", "Open HTTP connections."))?;
        let upstream_connections = IntGauge::with_opts(opts(
            "upstream_connections",
            "Open connections to nodes: shared, or idle in the pool for large bodies.",
        ))?;
        let upstream_errors = IntCounterVec::new(
            opts("upstream_errors_total", "Requests to nodes that got no reply, by cause."),
            &["kind"],
        )?;
        for kind in Failure::KINDS {
            upstream_errors.with_label_values(&[kind]);
        }
        let registry = Registry::new();
        registry.register(Box::new(requests.clone()))?;
        registry.register(Box::new(durations.clone()))?;
        registry.register(Box::new(in_flight_gauge.clone()))?;
        registry.register(Box::new(connections.clone()))?;
        registry.register(Box::new(upstream_connections.clone()))?;
        registry.register(Box::new(upstream_errors.clone()))?;
        Ok(Self {
            watch: WatchMetrics::new(&registry)?,
            registry,
            requests,
            durations,
            in_flight_gauge,
            connections,
            upstream_connections,
            upstream_errors,
            cached_counters: RefCell::default(),
            cached_histograms: RefCell::default(),
            in_flight_count: Cell::new(0),
        })
    }

    /// Counts a request as in flight until the guard is dropped.
    pub fn begin(&self) -> InFlightGuard<'_> {
        self.in_flight_count.set(self.in_flight_count.get() + 1);
        InFlightGuard(&self.in_flight_count)
    }

    /// Records a finished request.
    pub fn count(&self, method: &Method, route: Route, status: StatusCode, took: Duration) {
        let method = METHODS.iter().position(|name| *name == method.as_str());
        let method = method.unwrap_or(METHODS.len() - 1);
        let mut cached_counters = self.cached_counters.borrow_mut();
        let counter =
            cached_counters.entry((method, route, status.as_u16())).or_insert_with(|| {
                let name = METHODS.get(method).copied().unwrap_or_default();
                self.requests.with_label_values(&[name, route.template(), status.as_str()])
            });
        counter.inc();
        let mut cached_histograms = self.cached_histograms.borrow_mut();
        let histogram = cached_histograms.entry((method, route)).or_insert_with(|| {
            let name = METHODS.get(method).copied().unwrap_or_default();
            self.durations.with_label_values(&[name, route.template()])
        });
        histogram.observe(took.as_secs_f64());
    }

    /// All metrics in the Prometheus text format.
    pub fn text(&self, cluster: &Cluster, connections: usize) -> Vec<u8> {
        self.in_flight_gauge.set(self.in_flight_count.get());
        self.connections.set(connections as i64);
        self.upstream_connections.set(cluster.connections() as i64);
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
    pub(super) clients: IntGauge,
    pub(super) events: IntCounter,
    pub(super) resets: IntCounterVec,
}

impl WatchMetrics {
    fn new(registry: &Registry) -> prometheus::Result<Self> {
        let clients = IntGauge::with_opts(opts("watch_clients", "Open watch connections."))?;
        let events = IntCounter::with_opts(opts("watch_events_total", "Changes sent to clients."))?;
        let resets = opts("watch_resets_total", "Reset events sent to clients, by reason.");
        let resets = IntCounterVec::new(resets, &["reason"])?;
        for reset in Reset::ALL {
            resets.with_label_values(&[reset.label()]);
        }
        registry.register(Box::new(clients.clone()))?;
        registry.register(Box::new(events.clone()))?;
        registry.register(Box::new(resets.clone()))?;
        Ok(Self { clients, events, resets })
    }
}

fn opts(name: &str, help: &str) -> Opts {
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
