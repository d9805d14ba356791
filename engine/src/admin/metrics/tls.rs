//! The metrics of certificates, handshakes and clear-text connections.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use piccolo_tls::Reloadable;

use super::families::Families;
use crate::tls::{Counters, Failure, NodeTls, Port};

pub(super) fn add_tls_metrics(tls: &NodeTls, out: &mut Families) {
    let (configs, counters) = (tls.configs.as_ref(), &tls.counters);
    out.gauge(
        "piccolo_tls_certificate_expiry_timestamp_seconds",
        "When the certificate in use, its chain or its authority expires; 0 without TLS.",
    )
    .set(configs.and_then(Reloadable::expiry).unwrap_or(0));
    out.gauge("piccolo_tls_reload_failed", "1 while the changed TLS files are unusable.")
        .set(configs.and_then(Reloadable::reload_error).is_some().into());
    let by_port = |counter: fn(&Counters) -> &AtomicU64| {
        Port::ALL.map(|port| (port.label(), counter(counters.of(port)).load(Relaxed)))
    };
    out.counter("piccolo_tls_handshakes_total", "Completed TLS handshakes.")
        .set_by("port", by_port(|it| &it.handshakes));
    out.gauge("piccolo_clear_text_connections", "Open connections without TLS.")
        .set_by("port", by_port(|it| &it.clear_text_open));
    out.counter("piccolo_clear_text_connections_opened_total", "Connections without TLS.")
        .set_by("port", by_port(|it| &it.clear_text_opened));
    let mut failures =
        out.counter("piccolo_tls_failures_total", "Failed handshakes and other TLS errors.");
    for port in Port::ALL {
        for (reason, count) in Failure::LABELS.into_iter().zip(&counters.of(port).failures) {
            let labels = [("port", port.label()), ("reason", reason)];
            failures = failures.with_sample(&labels, count.load(Relaxed) as f64);
        }
    }
}
