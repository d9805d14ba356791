//! The status snapshot that the reactor builds on demand for the admin server.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed, Ordering::SeqCst};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};
use std::time::Duration;

use piccolo_admin_api::cache::CacheStatus;
use piccolo_admin_api::changes::{Changes, DetailedMember, MemberDetails};
use piccolo_admin_api::clock::WrongClock;
use piccolo_admin_api::differences::Difference;
use piccolo_admin_api::forecast::Growth;
use piccolo_admin_api::health::{ClusterReply, HeldReplicas, MissingReplicas};
use piccolo_admin_api::leaders::Home;
use piccolo_admin_api::locator::{LocatorStatus, SharedSlot};
use piccolo_admin_api::recovery::RecoveryReply;
use piccolo_admin_api::refusal::RefusedNode;
use piccolo_admin_api::service::{ServiceStatus, Unavailable};
use piccolo_admin_api::shortage::Shortage;
use piccolo_admin_api::slow_node::{SlowCause, SlowNode};
use piccolo_admin_api::status::Status;
use piccolo_admin_api::verdict::Verdict;
use piccolo_core::node::Handovers;
use piccolo_schema::ids::Slot;
use piccolo_schema::locator::Locator;
use tokio::sync::Notify;

use super::events::{ClusterEventHistory, Event};
use super::requests::Requests;

/// How long a request waits for a reactor that is stalled. It then gets the previous status.
const REFRESH_WAIT_MAX: Duration = Duration::from_millis(500);

/// The latest status of the node, shared between the reactor and the admin server.
///
/// A new status replaces the old one atomically, so a reader never holds up the reactor, and never
/// sees a mix of two.
#[derive(Debug)]
pub(crate) struct View {
    published: RwLock<StatusAndEvents>,
    /// `piccolo leave` polls this node, and has not read the outcome yet.
    is_departure_watched: AtomicBool,
    /// Apart from the status, so that a probe needs none.
    unavailable_because: RwLock<Option<Unavailable>>,
    /// The status is too old for a request, and the reactor would build another.
    is_stale: AtomicBool,
    /// A request waits for that status.
    is_in_demand: AtomicBool,
    refreshed: Notify,
}

/// The latest status, and the history of cluster events derived from successive ones. Always
/// consistent, even if a holder of the lock panicked.
#[derive(Debug)]
struct StatusAndEvents {
    status: Arc<Status>,
    /// The status or outline up to which `events` has the changes.
    events_base: Arc<Status>,
    events: ClusterEventHistory,
    diagnostics: Diagnostics,
}

/// What the reactor publishes beside [`Status`].
#[derive(Clone, Debug, Default)]
pub(crate) struct Diagnostics {
    pub(crate) refused_nodes: Vec<RefusedNode>,
    pub(crate) security_warnings: Vec<String>,
    pub(crate) warnings: Vec<String>,
    pub(crate) shortage: Shortage,
    pub(crate) wrong_clocks: Vec<WrongClock>,
    pub(crate) differences: Vec<Difference>,
    pub(crate) versions: BTreeMap<String, String>,
    /// By member name.
    pub(crate) workers: BTreeMap<String, String>,
    pub(crate) are_workers_vetoed: bool,
    pub(crate) slow_nodes: Vec<SlowNode>,
    pub(crate) handovers: Handovers,
    pub(crate) local_reads_obstacle: Option<String>,
    pub(crate) home: Option<Home>,
    pub(crate) held: BTreeMap<String, HeldReplicas>,
    pub(crate) missing: MissingReplicas,
    /// `None` while the node is in no cluster.
    pub(crate) locator: Option<Locator>,
    pub(crate) service: ServiceStatus,
    pub(crate) shared_slot: Option<SharedSlot>,
    /// This node's largest replica and its bytes, while memory is short.
    pub(crate) largest_slot: Option<(Slot, u64)>,
    pub(crate) cache: Option<CacheStatus>,
    /// `None` until the reactor has published a status.
    pub(crate) changes: Option<Changes>,
    pub(crate) member_details: BTreeMap<String, MemberDetails>,
}

impl Diagnostics {
    /// The members that lists and metrics show.
    pub(super) fn listed_members(&self, status: &Status) -> Vec<DetailedMember> {
        DetailedMember::listed(&status.members, &self.member_details)
    }

    /// The reply of `GET /v1/cluster/health`, and the reply that it is based on.
    pub(super) fn into_verdict(
        self,
        status: &Status,
        growth: Option<Growth>,
    ) -> (Verdict, ClusterReply) {
        let members = self.listed_members(status);
        let mut reply = self.into_cluster_reply(status);
        reply.growth = growth;
        (reply.verdict(&members), reply)
    }

    /// The reply of `GET /v1/cluster`, without forecasts and load hints, which no verdict needs.
    pub(super) fn into_cluster_reply(self, status: &Status) -> ClusterReply {
        let listed = self.listed_members(status);
        let mut reply = ClusterReply::of(status);
        for (state, count) in &mut reply.members {
            *count = listed.iter().filter(|it| it.status.state.as_str() == state).count() as u32;
        }
        let (slow_disks, slow_nodes) =
            self.slow_nodes.into_iter().partition(|node| node.cause == SlowCause::Disk);
        ClusterReply {
            service: self.service,
            shared_slot: self.shared_slot,
            refused_nodes: self.refused_nodes,
            security_warnings: self.security_warnings,
            warnings: self.warnings,
            wrong_clocks: self.wrong_clocks,
            differences: self.differences,
            versions: self.versions,
            shortage: self.shortage,
            slow_nodes,
            slow_disks,
            handovers: self.handovers.iter().cloned().collect(),
            home: self.home,
            locator: self.locator.as_ref().map(LocatorStatus::of),
            hints: self.local_reads_obstacle.into_iter().collect(),
            held: self.held,
            cache: self.cache,
            changes: self.changes,
            ..reply
        }
    }
}

impl View {
    /// A view that shows `status` until the next one is published.
    pub(crate) fn new(status: Status) -> Self {
        let status = Arc::new(status);
        let published = RwLock::new(StatusAndEvents {
            events_base: Arc::clone(&status),
            status,
            events: ClusterEventHistory::default(),
            diagnostics: Diagnostics::default(),
        });
        Self {
            published,
            is_departure_watched: AtomicBool::new(false),
            unavailable_because: RwLock::new(Some(Unavailable::NoCluster)),
            is_stale: AtomicBool::new(false),
            is_in_demand: AtomicBool::new(false),
            refreshed: Notify::new(),
        }
    }

    /// Shows `status` from now on, and adds its changes from the previous one to the event history.
    pub(crate) fn publish(&self, status: Status) {
        let status = Arc::new(status);
        self.record_events(Arc::clone(&status));
        self.published.write().unwrap_or_else(PoisonError::into_inner).status = status;
        self.is_stale.store(false, SeqCst);
        self.refreshed.notify_waiters();
    }

    /// Adds the changes up to `status` to the event history, without showing `status`.
    pub(crate) fn record_events(&self, status: Arc<Status>) {
        let published = &mut *self.published.write().unwrap_or_else(PoisonError::into_inner);
        let details = &published.diagnostics.member_details;
        published.events.record_changes(&published.events_base, &status, details);
        published.events_base = status;
    }

    /// Replaces the details by which the next events describe members.
    pub(crate) fn set_member_details(&self, details: BTreeMap<String, MemberDetails>) {
        let published = &mut *self.published.write().unwrap_or_else(PoisonError::into_inner);
        published.diagnostics.member_details = details;
    }

    /// Adds the event that leaders have gathered on `home`, or no longer do.
    pub(crate) fn record_home(&self, uptime_seconds: u64, home: Option<&Home>) {
        let text = home.map_or("leaders spread again".into(), |it| format!("leaders {it}"));
        let published = &mut *self.published.write().unwrap_or_else(PoisonError::into_inner);
        published.events.record(uptime_seconds, text);
    }

    /// Makes the next request wait for a new status.
    pub(crate) fn mark_stale(&self) {
        self.is_stale.store(true, SeqCst);
    }

    pub(crate) fn is_in_demand(&self) -> bool {
        self.is_in_demand.load(SeqCst)
    }

    /// Whether a request waits. The caller must then [publish](Self::publish).
    pub(crate) fn take_demand(&self) -> bool {
        self.is_in_demand.swap(false, SeqCst)
    }

    /// Has the reactor replace a stale status, and waits for that.
    pub(crate) async fn refresh(&self, requests: &Requests) {
        let refreshed = self.refreshed.notified();
        if self.is_stale.load(SeqCst) {
            self.is_in_demand.store(true, SeqCst);
            requests.wake_reactor();
            if tokio::time::timeout(REFRESH_WAIT_MAX, refreshed).await.is_err() {
                tracing::debug!("admin: the reactor is busy, so a request gets an old status");
            }
        }
    }

    /// The effect of removing the dead members. No slot needs that while leaders are elected.
    pub(super) fn recovery_preview(&self) -> RecoveryReply {
        let published = self.published();
        let mut preview = RecoveryReply::of(&published.status);
        if published.diagnostics.service.is_electing {
            (preview.slots_without_majority, preview.slots_without_copy) = (0, 0);
            preview.nodes.clear();
        }
        // The minority of a cache serves nothing, and discards its own keys too.
        let cache = published.diagnostics.cache.as_ref();
        if cache.is_some_and(|it| !it.has_lease && !it.awaited.is_empty()) {
            (preview.slots_served, preview.slots_without_majority) = (0, 0);
            preview.slots_without_copy = Slot::COUNT.into();
            preview.nodes.clear();
        }
        preview
    }

    /// The latest published status.
    pub(crate) fn status(&self) -> Arc<Status> {
        Arc::clone(&self.published().status)
    }

    pub(crate) fn publish_diagnostics(&self, diagnostics: Diagnostics) {
        self.published.write().unwrap_or_else(PoisonError::into_inner).diagnostics = diagnostics;
    }

    pub(crate) fn diagnostics(&self) -> Diagnostics {
        self.published().diagnostics.clone()
    }

    pub(crate) fn set_unavailable_because(&self, reason: Option<Unavailable>) {
        *self.unavailable_because.write().unwrap_or_else(PoisonError::into_inner) = reason;
    }

    pub(crate) fn unavailable_because(&self) -> Option<Unavailable> {
        *self.unavailable_because.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether a client waits for the outcome of a leave, which it can only read before the exit.
    pub(crate) fn is_departure_watched(&self) -> bool {
        self.is_departure_watched.load(Relaxed)
    }

    /// Records that `piccolo leave` is being sent `status`: the departure counts as watched unless
    /// `status` says that it has finished.
    pub(super) fn record_leave_status_poll(&self, status: &Status) {
        let is_final = status.departure.as_ref().is_some_and(|departure| departure.finished);
        self.set_departure_watched(!is_final);
    }

    pub(crate) fn set_departure_watched(&self, is_watched: bool) {
        self.is_departure_watched.store(is_watched, Relaxed);
    }

    /// The recent events, newest first.
    pub(super) fn events(&self) -> Vec<Event> {
        let published = self.published();
        published.events.events_with_seconds_ago(published.status.uptime_seconds)
    }

    fn published(&self) -> RwLockReadGuard<'_, StatusAndEvents> {
        self.published.read().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::tests::status;

    #[test]
    fn a_slow_disk_is_reported_outside_the_list_of_slow_nodes() {
        let slow = SlowNode::new("ben".into(), SlowCause::Disk);
        let diagnostics = Diagnostics { slow_nodes: vec![slow.clone()], ..Diagnostics::default() };
        let reply = diagnostics.into_cluster_reply(&status());
        assert_eq!(reply.slow_nodes, []);
        assert!(reply.verdict(&[]).findings.iter().any(|it| it.text == slow.to_string()));
    }

    #[test]
    fn recovering_the_minority_of_a_cache_costs_all_slots() {
        let mut status = crate::admin::forecast::tests::cluster("---", 0);
        status.nodes[0].slots_led = 1;
        let view = View::new(status);
        for has_lease in [true, false] {
            let cache = Some(CacheStatus {
                has_lease,
                awaited: vec!["n1".into()],
                ..CacheStatus::default()
            });
            view.publish_diagnostics(Diagnostics { cache, ..Diagnostics::default() });
            let lost = view.recovery_preview().slots_without_copy;
            assert_eq!(lost == u32::from(Slot::COUNT), !has_lease);
        }
    }

    #[test]
    fn only_a_stale_status_is_rebuilt_for_a_request() {
        let view = Arc::new(View::new(Status { uptime_seconds: 0, ..status() }));
        let at_reactor = Arc::clone(&view);
        let requests = Requests::new(move || {
            assert!(at_reactor.take_demand());
            let uptime_seconds = at_reactor.status().uptime_seconds + 1;
            at_reactor.publish(Status { uptime_seconds, ..status() });
        });
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        let request = || {
            runtime.block_on(view.refresh(&requests));
            view.status().uptime_seconds
        };
        assert_eq!(request(), 0);
        view.mark_stale();
        assert_eq!([request(), request()], [1, 1]);
    }
}
