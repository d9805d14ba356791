//! cerializer.

use std::net::SocketAddr;
use std::process::Command;

use super::{USER, add_user, key_count, recreate, replace_with_other_cluster, retrying};
use crate::harness::process::{folder, run_ok};
use crate::harness::{Admin, Cluster, Node, Reply, rest};

const KEYS: i64 = 20;

/// Returns the body of a successful response.
fn request(gateway: SocketAddr, method: &str, path: &str, body: &str) -> Result<String, String> {
    match Admin(gateway).request(method, path, body)? {
        (200..300, body) => Ok(body),
        (status, body) => Err(format!("{status}: {body}")),
    }
}

fn put(gateway: SocketAddr, key: &str) -> Result<String, String> {
    request(gateway, "PUT", &format!("/v1/kv/{key}"), "v")
}

/// The status of a user's write.
fn put_as(user: &str, gateway: SocketAddr, key: &str) -> String {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--output", "/dev/null", "--write-out", "%{http_code}", "--user", user]);
    run_ok(curl.args(["-X", "PUT", "-d", "v"]).arg(format!("http://{gateway}/v1/kv/{key}")))
}

fn single(case: &str, flags: &[&str]) -> Cluster {
    Cluster {
        nodes: vec![Node::start_single(case, flags)],
        folder: folder(&format!("{case}-rest")),
    }
}

#[test]
fn no_kind_of_request_reaches_another_cluster_at_the_address_of_a_member() {
    let mut cluster = Cluster::start("identity-gateway", 3, &[]);
    let (gateway, process) = rest::start(&cluster, &[]);
    // The gateway must not learn of the crash before the address is reused.
    process.signal("STOP");
    let other = replace_with_other_cluster(&mut cluster.nodes[2], "identity-gateway", &[]);
    process.signal("CONT");
    let large = "x".repeat(100_000);
    for key in 0..KEYS {
        retrying(|| put(gateway, &format!("small{key}")));
        retrying(|| request(gateway, "PUT", &format!("/v1/kv/large{key}"), &large));
        retrying(|| {
            request(gateway, "POST", "/pipeline", &format!(r#"[["SET","set{key}","v"]]"#))
                .and_then(|body| if body.contains("OK") { Ok(()) } else { Err(body) })
        });
    }
    assert_eq!((key_count(&cluster.nodes[0]), key_count(&other)), (3 * KEYS, 0));
    // After a quick failover, the gateway has had no reason to try that address yet.
    cluster.kill_all();
    let refusal = format!("not using {}, which belongs to another cluster", other.client);
    retrying(|| {
        drop(put(gateway, "late"));
        process.printed().contains(&refusal).then_some(()).ok_or_else(|| process.printed())
    });
}

#[test]
#[ignore = "needs curl"]
fn another_cluster_neither_admits_nor_rejects_a_user() {
    let mut cluster = Cluster::start("identity-users", 3, &[]);
    add_user(&cluster.nodes[0]);
    let (gateway, process) = rest::start(&cluster, &["--users", "allow"]);
    process.signal("STOP");
    let other = replace_with_other_cluster(&mut cluster.nodes[2], "identity-users", &[]);
    let stranger = USER.map(|word| if word == "ada" { "eve" } else { word });
    assert_eq!(other.connect().call_retrying(&stranger), Reply::ok());
    // Only the other cluster answers now.
    cluster.live().for_each(|node| node.running().signal("STOP"));
    process.signal("CONT");
    for user in ["ada:pw", "eve:pw"] {
        assert_eq!(put_as(user, gateway, "k"), "503", "{user}");
    }
    cluster.live().for_each(|node| node.running().signal("CONT"));
    for key in 0..KEYS {
        retrying(|| match put_as("ada:pw", gateway, &format!("k{key}")) {
            status if status.starts_with('2') => Ok(()),
            status => Err(status),
        });
    }
    assert_eq!(put_as("eve:pw", gateway, "k"), "401");
    assert_eq!((key_count(&cluster.nodes[0]), key_count(&other)), (KEYS, 0));
}

#[test]
#[ignore = "needs 10 s"]
fn a_recreated_cluster_is_followed_after_a_wait() {
    let mut cluster = Cluster::start("identity-gateway-follows", 2, &[]);
    let (gateway, process) = rest::start(&cluster, &[]);
    let new = recreate(&mut cluster, "identity-gateway-follows", &[]);
    process.wait_for_output("belongs to another cluster");
    process.wait_for_output("following cluster");
    retrying(|| put(gateway, "k"));
    retrying(|| Admin(gateway).ready());
    assert_eq!(key_count(&new), 1);
}

#[test]
fn a_single_node_that_restarts_is_followed_unless_its_name_differs() {
    let mut cluster = single("identity-gateway-name", &["--cluster-name", "shop"]);
    let (gateway, process) = rest::start(&cluster, &["--cluster-name", "shop"]);
    let mut new = recreate(&mut cluster, "identity-gateway-name", &["--cluster-name", "shop"]);
    retrying(|| put(gateway, "k"));
    process.wait_for_output("following cluster");

    let other =
        replace_with_other_cluster(&mut new, "identity-gateway-blog", &["--cluster-name", "blog"]);
    retrying(|| {
        let refusal = put(gateway, "k").unwrap_err();
        if refusal.contains("blog") { Ok(()) } else { Err(refusal) }
    });
    assert_eq!(key_count(&other), 0);
}
