//! `piccolo recover` after the permanent loss of a quorum, and pausing rebalancing.

use std::io::Read;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::process::Command;
use std::{fs, thread};

use serde_json::Value;

use crate::harness::process::{folder, piccolo, run, run_ok};
use crate::harness::tls::Certificates;
use crate::harness::{Client, Cluster, HANG_TIMEOUT, Node, Reply, ports, until};
use crate::keys::{NEW_KEY, OLD_KEY, key_file};

const KEYS: usize = 500;

const TOKEN: &str = "the-token-of-the-operator";

/// A command that runs `piccolo` with these arguments against the admin port of node `at`.
fn cli(cluster: &Cluster, at: usize, words: &[&str]) -> Command {
    let mut command = Command::new(piccolo());
    command.args(words).args(["--admin", &cluster.nodes[at].admin.0.to_string()]);
    command
}

/// Two of three nodes are killed and never return. `piccolo recover` shows what the survivor holds,
/// and serves it again once an operator confirms. Without confirmation it changes nothing.
#[test]
#[ignore = "needs an optimized build"]
fn the_last_of_three_nodes_recovers_with_every_key() {
    let mut cluster = Cluster::start("recovery", 3, &[]);
    let healthy_status = run_ok(&mut cli(&cluster, 1, &["status"]));
    assert!(healthy_status.starts_with("OK: "), "{healthy_status}");
    let mut client: Client = cluster.nodes[2].connect();
    for at in 0..KEYS {
        assert_eq!(client.call(&["SET", &format!("key:{at}"), &at.to_string()]), Reply::ok());
    }
    for at in [0, 1] {
        cluster.nodes[at].kill();
    }
    let admin = cluster.nodes[2].admin;
    until(HANG_TIMEOUT, "both are held dead", || {
        let members = admin.members()?;
        let dead = members.values().filter(|state| *state == "dead").count();
        if dead == 2 { Ok(()) } else { Err(format!("{members:?}")) }
    });
    until(HANG_TIMEOUT, "every slot is known to have lost its majority", || {
        let survey = run_ok(&mut cli(&cluster, 2, &["status", "-o", "json"]));
        let survey: Value = serde_json::from_str(&survey).map_err(|error| error.to_string())?;
        let lost = &survey["slots_without_majority"];
        if *lost == 16384 { Ok(()) } else { Err(format!("{lost}")) }
    });
    let (status, printed) = run(&mut cli(&cluster, 2, &["recover"]));
    assert_eq!(status.code(), Some(2), "{printed}");
    for words in [
        "a and b are dead\n",
        "16384 slots have lost quorum",
        &format!("\nc     16384  {KEYS}\n"),
        "then use --yes",
    ] {
        assert!(printed.contains(words), "no {words:?} in {printed}");
    }
    assert_eq!(admin.members().unwrap().values().filter(|state| *state == "dead").count(), 2);
    let printed = run_ok(&mut cli(&cluster, 2, &["recover", "--yes"]));
    assert!(printed.ends_with("all slots are served\n"), "{printed}");
    let mut client: Client = cluster.nodes[2].connect();
    for at in 0..KEYS {
        let value = client.call(&["GET", &format!("key:{at}")]);
        assert_eq!(value, Reply::bulk(at.to_string().as_bytes()), "key:{at}");
    }
    assert_eq!(client.call(&["SET", "after", "x"]), Reply::ok());
}

#[test]
#[ignore = "needs an optimized build"]
fn recover_refuses_while_a_dead_member_answers_and_sends_it_no_token() {
    let mut cluster = start_with_isolated_node(None);
    let mut recover = assert_recover_refuses_until_members_are_replaced(&mut cluster, None);
    let stranger = TcpListener::bind(cluster.nodes[2].admin.0).unwrap();
    let request = thread::spawn(move || {
        let mut request = Vec::new();
        stranger.accept().unwrap().0.read_to_end(&mut request).map(|_| request).unwrap()
    });
    assert!(run_ok(&mut recover).ends_with("all slots are served\n"));
    let request = String::from_utf8(request.join().unwrap()).unwrap();
    assert!(request.starts_with("GET /identity?") && !request.contains(TOKEN), "{request}");
}

#[test]
#[ignore = "needs an optimized build"]
fn recover_finds_a_dead_member_behind_tls() {
    let tls = Certificates::new();
    let mut cluster = start_with_isolated_node(Some(&tls));
    let mut recover = assert_recover_refuses_until_members_are_replaced(&mut cluster, Some(&tls));
    assert!(run_ok(&mut recover).ends_with("all slots are served\n"));
}

/// Three nodes with an admin token. Node a has restarted with another cluster key, so it
/// knows them only from its roster.
fn start_with_isolated_node(tls: Option<&Certificates>) -> Cluster {
    let mut cluster = Cluster { nodes: Vec::new(), folder: folder("recover-isolated") };
    let token = cluster.folder.join("token");
    fs::write(&token, TOKEN).unwrap();
    let shared_key = key_file("recover-shared", &"7".repeat(32));
    for name in ["a", "b", "c"] {
        // As by default, each admin port follows its peer port.
        let mut ports = std::iter::repeat_with(|| [(); 4].map(|()| ports::free()));
        let ports = ports.find(|[.., peer, admin]| peer + 1 == *admin).unwrap();
        let addresses = ports.map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
        let mut node = Node::at(name, addresses, &cluster.folder).flags(["--shards=1"]);
        node.set_flag("--data-dir", cluster.folder.join(name).to_str().unwrap());
        node.set_flag("--cluster-key", shared_key.to_str().unwrap());
        tls.inspect(|tls| tls.secure(&mut node));
        let seeds = cluster.seeds();
        node.add_flags(if name == "a" { vec!["--create"] } else { vec!["--join", &seeds] });
        node.start();
        node.wait_ready();
        cluster.nodes.push(node);
    }
    cluster.settle();
    cluster.kill_all();
    let key = key_file("recover-isolated", OLD_KEY);
    cluster.nodes[0].set_flag("--cluster-key", key.to_str().unwrap());
    for node in &mut cluster.nodes {
        node.set_flag("--admin-token", token.to_str().unwrap());
        node.start();
    }
    cluster
}

/// Finally, another cluster's node has the name and addresses of b, and c is down. Returns the
/// command.
fn assert_recover_refuses_until_members_are_replaced(
    cluster: &mut Cluster,
    tls: Option<&Certificates>,
) -> Command {
    let mut recover = cli(cluster, 0, &["recover", "--yes"]);
    recover.arg("--admin-token").arg(cluster.folder.join("token"));
    if let Some(tls) = tls {
        recover.arg("--tls-ca").arg(tls.folder.join("ca.crt"));
    }
    let mut refusal = |name| {
        until(HANG_TIMEOUT, "recover names the running member", || {
            let (status, printed) = run(&mut recover);
            assert_eq!(status.code(), Some(1), "{printed}");
            printed
                .contains(&format!("{name} is running, and answers"))
                .then_some(())
                .ok_or(printed)
        });
    };
    cluster.nodes[1].running().wait_for_output("entered");
    refusal("b");
    let Node { client, cluster_client, peer, admin, .. } = cluster.nodes[1];
    cluster.nodes[1].kill();
    let addresses = [client, cluster_client, peer, admin.0];
    let mut stranger = Node::at("b", addresses, &folder("recover-stranger")).flags(["--create"]);
    stranger.set_flag("--cluster-key", key_file("recover-stranger", NEW_KEY).to_str().unwrap());
    tls.inspect(|tls| tls.add_flags(&mut stranger));
    stranger.start();
    stranger.wait_ready();
    cluster.nodes[1] = stranger;
    refusal("c");
    cluster.nodes[2].kill();
    recover
}

/// A pause requested on one node applies to all nodes, and a joining node reports why it waits.
#[test]
#[ignore = "needs an optimized build"]
fn paused_rebalancing_applies_to_every_node_until_resumed() {
    let mut cluster = Cluster::start("pause", 2, &["--replicas", "1"]);
    let paused = run_ok(&mut cli(&cluster, 0, &["moves", "pause"]));
    assert!(paused.contains("; paused"), "{paused}");
    let seeds = cluster.seeds();
    let node = Node::new("c", &cluster.folder);
    let mut node = node.flags(["--replicas", "1", "--join", &seeds]);
    node.start();
    until(HANG_TIMEOUT, "c waits for slots", || match node.admin.get("/readyz")? {
        (503, why) if why.contains("rebalancing is paused: `piccolo moves resume`") => Ok(()),
        other => Err(format!("{other:?}")),
    });
    cluster.nodes.push(node);
    let status = run_ok(&mut cli(&cluster, 1, &["status"]));
    assert!(
        status.contains("* rebalancing is paused until `piccolo moves resume --admin "),
        "{status}"
    );
    run_ok(&mut cli(&cluster, 2, &["moves", "resume"]));
    cluster.nodes[2].wait_ready();
    cluster.settle();
}
