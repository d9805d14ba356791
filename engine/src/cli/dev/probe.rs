//! The requests that `piccolo dev` sends to the admin ports of its nodes.

use std::net::SocketAddr;
use std::time::Duration;

use piccolo_admin_api::health::ClusterReply;
use piccolo_admin_api::ring::RingReply;
use piccolo_admin_api::status::{MemberStatus, NodeHealth, SlotRangeStatus, Status};
use piccolo_cli::CliError;
use piccolo_cli::http;
use piccolo_schema::ids::Slot;
use serde::de::DeserializeOwned;

use super::transport::Transport;

/// The timeout of one HTTP query. Short, since Ctrl-C is not handled meanwhile. Every query is
/// retried, and the user can repeat a command.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Sends the queries over the cluster's transport.
#[derive(Clone, Copy)]
pub(super) struct Probe<'a>(pub(super) &'a Transport);

impl Probe<'_> {
    /// GETs `path` and parses the JSON; `None` on any failure.
    fn get<T: DeserializeOwned>(self, admin: SocketAddr, path: &str) -> Option<T> {
        http::get(&self.0.server(admin), path, TIMEOUT).ok()
    }

    /// What a node or cerializer waits for, if it is not ready.
    pub(super) fn not_ready_reason(self, address: SocketAddr) -> Option<String> {
        match http::exchange_with(&self.0.server(address), "GET", "/readyz", TIMEOUT) {
            Ok(answer) if answer.status == 200 => None,
            Ok(answer) => Some(http::parse_problem_detail(&answer.body).unwrap_or_default()),
            Err(CliError::Unreachable { reason, .. }) => Some(reason),
            Err(error) => Some(error.to_string()),
        }
    }

    /// Whether this node does not yet see `nodes` ready nodes and all slots fully replicated.
    /// Replication is ignored with fewer nodes than replicas. True if the node does not answer.
    pub(super) fn sees_cluster_as_not_ready(self, admin: SocketAddr, nodes: usize) -> bool {
        self.get::<ClusterReply>(admin, "/v1/cluster").is_none_or(|cluster| {
            let has_room = cluster.nodes.len() >= cluster.copies as usize;
            let is_short = has_room && cluster.slots_short_of_copies > 0;
            // A suspect node is not listed.
            is_short || cluster.nodes.iter().filter(|node| node.ready).count() < nodes
        })
    }

    /// The members according to the first of these nodes that answers and knows another member. A
    /// node that has just started knows only itself.
    pub(super) fn fetch_members(self, admins: &[SocketAddr]) -> Option<Vec<MemberStatus>> {
        let mut lists = admins.iter().filter_map(|admin| self.get(*admin, "/v1/cluster/members"));
        lists.find(|members: &Vec<MemberStatus>| members.len() >= admins.len().min(2))
    }

    /// Whether a node of that name answers there.
    pub(super) fn is_node_with_name(self, admin: SocketAddr, name: &str) -> bool {
        self.get::<Status>(admin, "/v1/node").is_some_and(|status| status.name == name)
    }

    /// Whether the port is closed. A node that is only slow has not exited.
    pub(super) fn has_exited(self, admin: SocketAddr) -> bool {
        let answer = http::exchange_with(&self.0.server(admin), "GET", "/livez", TIMEOUT);
        matches!(answer, Err(CliError::Unreachable { closed: true, .. }))
    }

    /// The cluster as each of these nodes sees it, if all of them answer.
    pub(super) fn fetch_views(self, admins: &[SocketAddr]) -> Option<Vec<ClusterReply>> {
        admins.iter().map(|admin| self.get(*admin, "/v1/cluster")).collect()
    }

    /// The slots' leaders according to the first of these nodes that answers.
    pub(super) fn fetch_slots(self, admins: &[SocketAddr]) -> Vec<SlotRangeStatus> {
        admins.iter().find_map(|admin| self.get(*admin, "/v1/cluster/slots")).unwrap_or_default()
    }

    /// The target placement according to the first of these nodes that answers.
    pub(super) fn fetch_ring(self, admins: &[SocketAddr]) -> Option<RingReply> {
        admins.iter().find_map(|admin| self.get(*admin, "/v1/cluster/ring"))
    }

    /// Asks this node to leave its cluster.
    pub(super) fn start_leave(self, admin: SocketAddr) -> Result<(), CliError> {
        http::post(&self.0.server(admin), "/v1/node/leave", TIMEOUT)
    }

    /// Asks this node to remove a dead member.
    pub(super) fn remove_member(self, admin: SocketAddr, name: &str) -> Result<(), CliError> {
        http::delete(&self.0.server(admin), &format!("/v1/cluster/members/{name}"), TIMEOUT)
    }
}

/// Whether the nodes with these views together lead every slot with a quorum, and each knows it.
pub(super) fn are_all_slots_served(views: &[ClusterReply]) -> bool {
    let all = u32::from(Slot::COUNT);
    let led = |view: &ClusterReply| {
        own_health(view).filter(|_| view.slots_served() == all).map(|own| own.slots_led)
    };
    views.iter().map(led).sum::<Option<u32>>() == Some(all)
}

/// What a node says about itself. For some seconds it still repeats a crashed node's last report.
pub(super) fn own_health(view: &ClusterReply) -> Option<&NodeHealth> {
    view.nodes.iter().find(|node| node.name == view.seen_by)
}
