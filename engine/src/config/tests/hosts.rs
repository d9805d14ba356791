//! Tests of `--host` and of addresses that other machines can reach.

use super::{config, printed, refusal};

/// The node's name, its client, peer and admin addresses, and its advertised cluster address.
fn addresses(line: &str) -> String {
    let it = config(&format!("--create --requirepass x {line}"));
    format!("{} {} {} {} {}", it.name, it.client, it.peer, it.admin, it.advertise_cluster_client)
}

#[test]
fn the_host_sets_every_address_that_is_not_given() {
    assert_eq!(
        addresses("--host 10.0.0.1"),
        "10.0.0.1:7380 0.0.0.0:7379 10.0.0.1:7380 127.0.0.1:7381 10.0.0.1:7382"
    );
    assert_eq!(
        addresses("--host fd00::1 --admin-open-probes --peer [::]:9"),
        "[fd00::1]:9 [::]:7379 [::]:9 [::]:7381 [fd00::1]:7382"
    );
    assert_eq!(
        addresses("--host localhost --peer localhost:9"),
        "localhost:9 127.0.0.1:7379 127.0.0.1:9 127.0.0.1:7381 127.0.0.1:7382"
    );
}

#[test]
fn every_address_takes_a_name() {
    let advertised = ["advertise-client", "advertise-cluster-client", "advertise-peer"];
    for flag in ["client", "cluster-client", "peer", "admin"].into_iter().chain(advertised) {
        let with = |host| {
            let it = config(&format!("--create --{flag} {host}:9"));
            let advertised = [it.advertise_client, it.advertise_cluster_client, it.advertise_peer];
            ([it.client, it.cluster_client, it.peer, it.admin], advertised, it.name.clone())
        };
        assert_eq!(with("localhost"), with("127.0.0.1"));
    }
}

#[test]
fn only_advertised_host_names_are_kept() {
    let names = |line: &str| {
        let printed = printed(&format!("--create --requirepass p {line}"));
        ["client", "cluster-client"]
            .map(|it| printed.contains(&format!("advertise-{it} = \"local")))
    };
    assert_eq!(names("--host localhost --client localhost:9"), [false, false]);
    assert_eq!(names("--advertise-client localhost:9"), [true, false]);
    assert_eq!(names("--advertise-cluster-client localhost:9"), [false, true]);
    let wildcard = "--client 0.0.0.0:9 --advertise-client localhost:9";
    assert_eq!(names(wildcard), [true, true]);
    assert_eq!(names(&format!("{wildcard} --advertise-cluster-client 10.0.0.1:9")), [true, false]);
}

#[test]
fn all_that_is_missing_is_named_at_once() {
    let message = refusal("--client 0.0.0.0:1 --peer 0.0.0.0:2 --admin 0.0.0.0:3");
    assert!(message.starts_with("6 configuration errors: (1) use --create"), "{message}");
    for flag in ["requirepass", "cluster-key", "admin-token", "advertise-client", "advertise-peer"]
    {
        assert!(message.contains(&format!("--{flag}")), "{flag}: {message}");
    }
    let message = refusal("--create --host db1");
    assert!(
        message.starts_with("2 configuration errors: (1) --client db1:7379 is open"),
        "{message}"
    );
}

#[test]
fn the_directory_of_another_host_is_not_taken() {
    for (flags, stored_name, is_taken) in [
        ("--host localhost", "localhost", true),
        ("--host localhost", "10.0.0.1:7380", true),
        ("--host 127.0.0.2", "db1", true),
        ("--host localhost --name db1", "db1", true),
        ("--host localhost", "db1", false),
        ("--name db2", "10.0.0.1:7380", false),
    ] {
        let config = config(&format!("--create {flags}"));
        assert_eq!(
            config.can_adopt_name(stored_name),
            is_taken,
            "{flags} on that of {stored_name}"
        );
    }
}

#[test]
fn a_node_on_loopback_refuses_to_wait_for_other_machines() {
    assert!(refusal("--join 192.0.2.1:7380").contains("give --host auto"));
    assert!(config("--join 192.0.2.1:7380,127.0.0.1:7480").peer.ip().is_loopback());
}
