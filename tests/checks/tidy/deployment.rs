//! Checks settings in `deploy/` whose effect cannot be tested here, because that needs a reboot,
//! Docker or Kubernetes.

const UNIT: &str = include_str!("../../../deploy/systemd/piccolo.service");
const COMPOSE: &str = include_str!("../../../deploy/container/compose.yaml");
const COMPOSE_HOST: &str = include_str!("../../../deploy/container/compose.host.yaml");
const MANIFEST: &str = include_str!("../../../deploy/kubernetes/piccolo.yaml");
const GUIDE: &str = include_str!("../../../docs/start/installing.md");

/// By systemd.special(7), only the service that waits for the clock may pull that target in.
#[test]
fn the_unit_starts_after_time_sync_and_the_guide_names_the_service_that_waits() {
    let names_target = |key| values(UNIT, key).iter().any(|line| line.contains("time-sync.target"));
    assert_eq!(["After=", "Wants=", "Requires="].map(names_target), [true, false, false]);
    assert!(GUIDE.contains("systemctl enable systemd-time-wait-sync"));
}

/// A node that has left exits with status 0. If it were restarted, it would join again.
#[test]
fn systemd_and_compose_restart_a_node_only_after_a_failure() {
    assert_eq!(values(UNIT, "Restart="), ["on-failure"]);
    assert_eq!(values(UNIT, "RestartPreventExitStatus="), ["2"]);
    assert_eq!(values(COMPOSE, "restart:"), ["on-failure"]);
    assert_eq!(values(COMPOSE, "<<:"), ["*node"; 3]);
}

/// All nodes may return 503 at `/readyz` while one joins or leaves, `/livez` is 200 without a
/// quorum, and `status --check` fails on every node while one is down.
#[test]
fn containers_are_healthy_while_their_own_node_serves() {
    let mut probe = MANIFEST.lines().skip_while(|line| line.trim() != "readinessProbe:");
    assert!(probe.nth(1).is_some_and(|line| line.contains("/servez")));
    assert_eq!(values(COMPOSE, "test:"), ["[CMD, piccolo, status, --serving]"]);
}

#[test]
fn compose_can_advertise_its_published_ports() {
    let addresses = |file, key| -> Vec<&str> {
        let quoted = values(file, key).into_iter().filter_map(|line| line.split('"').nth(1));
        quoted.collect()
    };
    let advertised = addresses(COMPOSE_HOST, "environment:").into_iter();
    let mappings: Vec<_> = advertised.map(|address| format!("{address}:7379")).collect();
    assert_eq!(mappings, addresses(COMPOSE, "ports:"));
}

/// The rest of each line that begins with `key`.
fn values<'a>(file: &'a str, key: &str) -> Vec<&'a str> {
    file.lines().filter_map(|line| line.trim().strip_prefix(key)).map(str::trim).collect()
}
