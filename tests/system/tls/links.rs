//! Which certificates make a peer a node.

use crate::harness::process::folder;
use crate::harness::tls::Certificates;
use crate::harness::{HANG_TIMEOUT, Node, until};

#[test]
fn nodes_with_a_public_authority_link_only_once_they_share_a_name() {
    let (mut certificates, folder) = (Certificates::new(), folder("tls-links"));
    let system_store = format!("SSL_CERT_FILE={}", certificates.folder.join("ca.crt").display());
    let [mut a, mut b] = ["a", "b"].map(|name| {
        let mut node = Node::new(name, &folder).command_prefix(&["env", &system_store]).paced();
        let issued = certificates.authority.issue(name, &[name]).unwrap();
        certificates.files = issued.write(&certificates.folder, name).unwrap();
        // Node a has no CA file, and the file of b has an authority of the system.
        certificates.files.ca.take_if(|_| name == "a");
        certificates.add_flags(&mut node);
        node.flags(["--tls-mode=prefer", "--shards=1"])
    });
    a.add_flags(["--create"]);
    super::start_serving(&mut a);
    b.add_flags(["--join", &a.peer.to_string()]);
    b.start();
    let handshakes = |node: &Node| node.admin.metric("piccolo_tls_handshakes_total");
    for node in [&a, &b] {
        node.running().wait_for_output("failed on the peer port");
        assert_eq!(handshakes(node), Ok(0));
    }
    a.running().wait_for_output("is down, because TLS fails: the peer's certificate");
    let renewed = certificates.authority.issue("b", &["b", "a"]).unwrap();
    renewed.write(&certificates.folder, "b").unwrap();
    until(HANG_TIMEOUT, "two links in each direction are open", || {
        let count = handshakes(&a)?.min(handshakes(&b)?);
        (count >= 4).then_some(()).ok_or(count.to_string())
    });
}
