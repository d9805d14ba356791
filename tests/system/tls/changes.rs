//! Replacing certificates and turning TLS on, while clients write.

use piccolo_tls::Credentials;
use piccolo_tls::authority::{Authority, Issued, LOOPBACK_NAMES};

use super::load::Load;
use super::{start, wait_for_metric};
use crate::harness::cluster::PASSWORD;
use crate::harness::tls::{Certificates, connect_with};
use crate::harness::{Cluster, HANG_TIMEOUT, cpu, until};

const FLAGS: [&str; 2] = ["--requirepass", PASSWORD];

#[test]
#[ignore = "needs an optimized build"]
fn certificates_and_their_authority_are_replaced_without_closing_a_connection() {
    let _cpu = cpu::reserve();
    let certificates = Certificates::new();
    let cluster = Cluster::start_with("tls-replace", 3, &FLAGS, |node| certificates.secure(node));
    let load = Load::start(&cluster);
    let new = Authority::new("new").unwrap().issue_for_days("b", LOOPBACK_NAMES, -1..30).unwrap();
    let both = certificates.authority.pem() + &new.ca;
    let trusting_both = |issued: &Issued| Issued { ca: both.clone(), ..issued.clone() };
    let steps = [trusting_both(&certificates.issued), trusting_both(&new), new];
    for (step, issued) in steps.iter().enumerate() {
        let files = issued.write(&certificates.folder, "node").unwrap();
        let expiry = Credentials::load(&files).unwrap().expiry().unwrap();
        for node in &cluster.nodes {
            until(HANG_TIMEOUT, "the node reloads", || {
                let log = node.running().printed();
                (log.matches("reloaded the TLS files").count() > step).then_some(()).ok_or(log)
            });
            connect_with(node, &files);
            wait_for_metric(node, "piccolo_tls_certificate_expiry_timestamp_seconds", expiry);
        }
    }
    assert_eq!(load.finish(), 0, "connections were closed");
}

#[test]
fn an_unusable_replacement_is_reported_once_and_not_used() {
    let (node, certificates) = start(&[]);
    std::fs::write(certificates.files.key.unwrap(), "").unwrap();
    wait_for_metric(&node, "piccolo_tls_reload_failed", 1);
    assert_eq!(node.connect().call(&["PING"]).text(), "PONG");
    certificates.issued.write(&certificates.folder, "node").unwrap();
    wait_for_metric(&node, "piccolo_tls_reload_failed", 0);
    assert_eq!(node.complete_log().matches("cannot reload the TLS files").count(), 1);
}

#[test]
#[ignore = "needs a minute"]
fn a_cluster_switches_to_tls_node_by_node_without_an_error() {
    let _cpu = cpu::reserve();
    let (certificates, mut cluster) = (Certificates::new(), Cluster::start("tls-on", 3, &FLAGS));
    let load = Load::start(&cluster);
    for mode in ["allow", "prefer", "require"] {
        for at in 0..3 {
            cluster.nodes[at].stop();
            certificates.add_flags(&mut cluster.nodes[at]);
            cluster.nodes[at].set_flag("--tls-mode", mode);
            cluster.rejoin(at);
            cluster.nodes[at].wait_ready();
            cluster.settle();
            load.wait_for_progress();
        }
        for node in &cluster.nodes {
            if mode == "allow" {
                assert_eq!(node.admin.metric("piccolo_tls_handshakes_total"), Ok(0));
                connect_with(node, &certificates.client(None));
            } else {
                wait_for_metric(node, "piccolo_clear_text_connections", 0);
            }
        }
    }
    assert_eq!(load.finish(), 9, "only a restart closes a connection");
}
