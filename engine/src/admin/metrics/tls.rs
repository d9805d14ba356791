//! The metrics of certificates, handshakes and clear-text connections.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use piccolo_tls::Reloadable;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;

use super::families::{Families, SeriesBuilder};
use crate::tls::{Failure, NodeTls, Port};

#[derive(Debug)]
pub(super) struct TlsCollector {
    tls: Arc<NodeTls>,
    descriptions: Vec<Desc>,
}

impl TlsCollector {
    pub(super) fn new(tls: Arc<NodeTls>) -> Self {
        Self { descriptions: families(&tls).descriptions(), tls }
    }
}

impl Collector for TlsCollector {
    fn desc(&self) -> Vec<&Desc> {
        self.descriptions.iter().collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        families(&self.tls).into_inner()
    }
}

fn families(tls: &NodeTls) -> Families {
    let (mut all, configs, counters) = (Families::default(), tls.configs.as_ref(), &tls.counters);
    all.gauge(
        "piccolo_tls_certificate_expiry_timestamp_seconds",
        "When the certificate in use, its chain or its authority expires; 0 without TLS.",
    )
    .set(configs.and_then(Reloadable::expiry).unwrap_or(0));
    all.gauge("piccolo_tls_reload_failed", "1 while the changed TLS files are unusable.")
        .set(configs.and_then(Reloadable::reload_error).is_some().into());
    by_port(all.counter("piccolo_tls_handshakes_total", "Completed TLS handshakes."), |port| {
        counters.of(port).handshakes.load(Relaxed)
    });
    by_port(all.gauge("piccolo_clear_text_connections", "Open connections without TLS."), |port| {
        counters.of(port).clear_text_open.load(Relaxed)
    });
    by_port(
        all.counter("piccolo_clear_text_connections_opened_total", "Connections without TLS."),
        |port| counters.of(port).clear_text_opened.load(Relaxed),
    );
    let mut failures =
        all.counter("piccolo_tls_failures_total", "Failed handshakes and other TLS errors.");
    for port in Port::ALL {
        for (reason, count) in Failure::LABELS.into_iter().zip(&counters.of(port).failures) {
            let labels = [("port", port.label()), ("reason", reason)];
            failures = failures.with_sample(&labels, count.load(Relaxed) as f64);
        }
    }
    all
}

fn by_port(mut series: SeriesBuilder<'_>, value: impl Fn(Port) -> u64) {
    for port in Port::ALL {
        series = series.with_sample(&[("port", port.label())], value(port) as f64);
    }
}
