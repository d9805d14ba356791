//! Publishes the node's state for the admin port: events at once, and the status on demand.

use std::sync::Arc;

use piccolo_admin_api::leaders::Home;
use piccolo_admin_api::status::{DiskState, DiskStatus, ReactorCounts};
use piccolo_core::admin_status::{self, EventSubjects, RouteTable};
use piccolo_core::node::{Node, Persistence};
use piccolo_core::shard::SharedCounters;
use piccolo_core::stats::client_limits::ClientLimitGauges;
use piccolo_schema::time::Moment;

use super::acceptor::RefusedClientCounts;
use super::log_level::LogLevel;
use crate::admin::{Diagnostics, Status, View};
use crate::exposure::{Exposure, clear_text_warning};
use crate::io::clock::Clock;
use crate::io::wal_thread::WalThread;
use crate::tls::NodeTls;

/// Builds the status for the admin port.
#[derive(Debug)]
pub(super) struct StatusPublisher {
    /// Where the admin server reads the published status.
    pub(super) view: Arc<View>,
    /// The leader of each slot, as the shards have reported it.
    pub(super) routes: RouteTable,
    shard_counters: Arc<[SharedCounters]>,
    exposure: Exposure,
    tls: Arc<NodeTls>,
    log_level: LogLevel,
    /// As of the last recorded events, with the fault of the disk.
    event_subjects: (EventSubjects, u64),
    recorded_home: Option<Home>,
    logged_warnings: Vec<String>,
}

impl StatusPublisher {
    pub(super) fn new(
        view: Arc<View>,
        shard_counters: Arc<[SharedCounters]>,
        exposure: Exposure,
        tls: Arc<NodeTls>,
    ) -> Self {
        let log_level = LogLevel::new(&shard_counters[0].users().settings);
        let (routes, event_subjects, logged_warnings) = Default::default();
        Self {
            view,
            routes,
            shard_counters,
            exposure,
            tls,
            log_level,
            event_subjects,
            recorded_home: None,
            logged_warnings,
        }
    }

    /// Does what cannot wait for a request: records events, logs new warnings, and updates INFO.
    pub(super) fn record_changes(
        &mut self,
        now: Moment,
        node: &Node,
        refusals: RefusedClientCounts,
        wal: Option<&WalThread>,
    ) {
        self.log_level.update(&self.shard_counters[0].users().settings);
        self.view.set_unavailable_because(node.unavailable_because());
        let rejected = refusals.refused_at_connection_limit + refusals.refused_while_leaving;
        admin_status::publish_rejected_connections(&self.shard_counters, rejected);
        let is_anonymous = self.shard_counters[0].users().allows_anonymous_remote_clients();
        let warnings = self.exposure.own_warnings(node.name(), is_anonymous);
        for warning in warnings.iter().filter(|it| !self.logged_warnings.contains(it)) {
            tracing::warn!("unprotected: {warning}");
        }
        self.logged_warnings = warnings;
        let home = node.home_node();
        if home != self.recorded_home {
            self.view.record_home(Clock::uptime(now).as_secs(), home.as_ref());
            self.recorded_home = home;
        }
        let subjects = (EventSubjects::of(node), SharedCounters::disk_fault(&self.shard_counters));
        if subjects != self.event_subjects {
            self.event_subjects = subjects;
            let mut outline = admin_status::outline(node, Clock::uptime(now).as_secs());
            if let Some(wal) = wal.filter(|wal| wal.persistence == Persistence::Keys) {
                self.add_disk_status(&mut outline, wal);
            }
            self.view.set_member_details(node.member_details());
            self.view.record_events(Arc::new(outline));
        }
    }

    /// Replaces the status that the admin port serves.
    pub(super) fn publish(
        &self,
        now: Moment,
        node: &Node,
        refusals: RefusedClientCounts,
        key_fingerprints: &[String],
        wal: Option<&WalThread>,
    ) {
        let counts = ReactorCounts {
            gossip: node.gossip_stats(),
            supporters: node.lease_grant_count(now),
            clients_refused_full: refusals.refused_at_connection_limit,
            clients_refused_leaving: refusals.refused_while_leaving,
        };
        let uptime = Clock::uptime(now).as_secs();
        let mut status =
            admin_status::status(node, &self.routes, &self.shard_counters, uptime, &counts);
        status.cluster_keys = key_fingerprints.to_vec();
        if let Some(wal) = wal.filter(|wal| wal.persistence == Persistence::Keys) {
            self.add_disk_status(&mut status, wal);
        }
        let mut service = node.service_status();
        service.client_limit_warnings = ClientLimitGauges::recent_warnings(&self.shard_counters);
        self.view.publish_diagnostics(Diagnostics {
            refused_nodes: node.refused_nodes(),
            security_warnings: self.security_warnings(node, &status.name),
            warnings: node.warnings(),
            shortage: node.shortage(),
            wrong_clocks: node.wrong_clocks(),
            differences: node.differences(),
            versions: node.member_versions(),
            workers: node.member_workers(),
            are_workers_vetoed: node.are_workers_vetoed(),
            slow_nodes: node.slow_nodes(),
            handovers: node.handovers().clone(),
            local_reads_obstacle: node.local_reads_obstacle(),
            home: node.home_node(),
            held: node.held_replicas(),
            missing: node.missing_replicas(),
            locator: node.locator().cloned(),
            service,
            shared_slot: admin_status::shared_slot(node),
            largest_slot: admin_status::largest_slot(&self.shard_counters),
            cache: node.cache_status(),
            changes: Some(node.changes()),
            member_details: node.member_details(),
        });
        self.view.publish(status);
    }

    fn security_warnings(&self, node: &Node, name: &str) -> Vec<String> {
        let mut warnings = self.logged_warnings.clone();
        let reload_error = self.tls.reload_error();
        warnings
            .extend(reload_error.map(|why| format!("{name} cannot reload its TLS files: {why}")));
        let peers = node.members().filter(|it| it.state.is_live() && it.name != name);
        warnings.extend(clear_text_warning(peers.map(|it| (it.name.as_str(), it.features))));
        warnings
    }

    /// Sets `status.disk`. During WAL replay, also sets the not-ready reason to the replay's
    /// progress.
    fn add_disk_status(&self, status: &mut Status, wal: &WalThread) {
        let gauges = &self.shard_counters[0].wal_writer;
        if !wal.is_replayed() {
            status.not_ready_because =
                Some(format!("replaying its WAL: {:.0} %", 100.0 * gauges.replay_progress_ratio()));
        }
        status.disk = Some(DiskStatus {
            directory: wal.path.display().to_string(),
            state: DiskState::of(SharedCounters::disk_fault(&self.shard_counters)),
            log_bytes: gauges.size_on_disk_bytes.get(),
            free_bytes: gauges.free_bytes.get(),
        });
    }
}
