//! Checks settings in `deploy/` whose effect cannot be tested here, because that needs a reboot,
//! Docker or Kubernetes.

const UNIT: &str = include_str!("../../../deploy/systemd/piccolo.service");
const COMPOSE: &str = include_str!("../../../deploy/container/compose.yaml");
const MANIFEST: &str = include_str!("../../../deploy/kubernetes/piccolo.yaml");
const GUIDE: &str = include_str!("../../../docs/guide/installing.md");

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

/// All nodes may return 503 at `/readyz` while one joins or leaves.
#[test]
fn kubernetes_keeps_a_started_node_in_the_service_during_rebalancing() {
    assert!(matches!(values(MANIFEST, "readinessProbe:")[..], [probe] if probe.contains("/livez")));
}

/// The rest of each line that begins with `key`.
fn values<'a>(file: &'a str, key: &str) -> Vec<&'a str> {
    file.lines().filter_map(|line| line.trim().strip_prefix(key)).map(str::trim).collect()
}
