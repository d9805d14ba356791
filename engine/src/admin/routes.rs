//! The router of the admin API. It does no I/O: it maps a request head and a status to a reply.

use hyper::body::Body;
use hyper::{Method, Request, StatusCode};
use piccolo_admin_api::changes::{ALL_MEMBERS_QUERY, DetailedMember};
use piccolo_admin_api::forecast::Growth;
use piccolo_admin_api::health::{ClusterReply, MovesReply};
use piccolo_admin_api::identity::IDENTITY_PATH;
use piccolo_admin_api::leave::{CANCEL_PATH, DEPARTURE_PATH, START_PATH};
use piccolo_admin_api::recovery::RecoveryReply;
use piccolo_admin_api::service::SERVING_PROBE_PATH;
use piccolo_admin_api::status::{MemberState, Status};
use piccolo_admin_api::{AWAIT_LEAVE_OUTCOME_QUERY, FORCE_REMOVAL_QUERY, ring};
use piccolo_core::node::Handovers;
use piccolo_http::{percent, query};
use piccolo_schema::database::Database;
use piccolo_schema::locator::Locator;
use serde_json::json;

use super::forecast::Forecast;
use super::metrics::Metrics;
use super::reply::{Reply, accept, json, method_not_allowed, problem};
use super::requests::{self, Requests};
use super::settings::{self, SET_PATH, UNSET_PATH};
use super::tls::OverTls;
use super::view::{Diagnostics, View};
use super::{access, discovery, identity, leave, page, recovery};

/// Maximum size of a request body. No route takes one; a body up to this size is ignored.
pub(crate) const BODY_BYTES_MAX: u64 = 1 << 10;

/// Handles one request that has passed access control. A body of unknown length or above
/// `BODY_BYTES_MAX` gets a 413, on any path.
pub(crate) fn answer(
    request: &Request<impl Body>,
    view: &View,
    requests: &Requests,
    metrics: &Metrics,
) -> Reply {
    if let Some(reply) = refusal(request) {
        return reply;
    }
    if let Some(reply) = handle_mutating_route(request, view, requests, metrics) {
        return reply;
    }
    let Some(reply) = handle_read(request, view, metrics) else {
        let detail = format!("no such path: {}", request.uri().path());
        return problem(StatusCode::NOT_FOUND, &detail);
    };
    match *request.method() {
        Method::GET | Method::HEAD => reply,
        _ => method_not_allowed("GET, HEAD"),
    }
}

/// Refuses a large body (413). On a route that changes state, also refuses a wrong method (405) and
/// cross-origin requests (403).
pub(super) fn refusal(request: &Request<impl Body>) -> Option<Reply> {
    if request.body().size_hint().upper().is_none_or(|bytes| bytes > BODY_BYTES_MAX) {
        return Some(problem(StatusCode::PAYLOAD_TOO_LARGE, "the admin API takes no request body"));
    }
    let Change { method, command, .. } = Change::at(request.uri().path())?;
    if request.method().as_str() != method {
        return Some(method_not_allowed(method));
    }
    access::is_cross_origin(request.headers()).then(|| {
        let detail = format!("cross-origin requests cannot make changes: use `{command}`");
        problem(StatusCode::FORBIDDEN, &detail)
    })
}

/// A route that changes state.
pub(super) struct Change<'a> {
    method: &'static str,
    command: &'static str,
    /// Its name in the audit log.
    pub(super) event: &'static str,
    /// The member that the path names, percent-encoded.
    member: Option<&'a str>,
}

impl<'a> Change<'a> {
    pub(super) fn at(path: &'a str) -> Option<Self> {
        let member = path.strip_prefix("/v1/cluster/members/");
        let (method, command, event) = match path {
            _ if member.is_some() => ("DELETE", "piccolo remove", "remove"),
            "/v1/node/leave" | START_PATH => ("POST", "piccolo leave", "leave"),
            "/v1/node/leave/cancel" | CANCEL_PATH => {
                ("POST", "piccolo leave --cancel", "leave-cancel")
            }
            "/v1/cluster/recover" => ("POST", "piccolo recover", "recover"),
            "/v1/cluster/moves/pause" => ("POST", "piccolo moves pause", "moves-pause"),
            "/v1/cluster/moves/resume" => ("POST", "piccolo moves resume", "moves-resume"),
            SET_PATH => ("POST", "piccolo config set", "config-store"),
            UNSET_PATH => ("POST", "piccolo config unset", "config-unset"),
            _ => return None,
        };
        Some(Self { method, command, event, member })
    }

    /// The members that it removes and `--force`, or a setting and its value, separated by spaces.
    pub(super) fn arguments(&self, query: Option<&str>) -> Vec<u8> {
        let force = (query == Some(FORCE_REMOVAL_QUERY)
            || self.event == "leave" && leave::has(query, FORCE_REMOVAL_QUERY))
        .then_some("--force");
        let words: Vec<&str> = match self.member {
            Some(member) => [member].into_iter().chain(force).collect(),
            None => ["dead", "name", "value"]
                .into_iter()
                .flat_map(|name| query::parameter_values(query, name))
                .chain(force)
                .collect(),
        };
        percent::decode(words.join(" ").as_bytes()).unwrap_or_default().into_owned()
    }
}

/// Handles the routes that change state; `None` for any other path.
fn handle_mutating_route(
    request: &Request<impl Body>,
    view: &View,
    requests: &Requests,
    metrics: &Metrics,
) -> Option<Reply> {
    let (path, query) = (request.uri().path(), request.uri().query());
    let Change { member, .. } = Change::at(path)?;
    let status = &view.status();
    Some(match (member, path) {
        (Some(encoded), _) => handle_remove_member(encoded, query, status, view, requests),
        (None, "/v1/node/leave") => leave::start(query, status, &view.diagnostics(), requests),
        (None, "/v1/node/leave/cancel") => leave::cancel(status, requests),
        // These wait for another member, so only the listener can answer them.
        (None, START_PATH | CANCEL_PATH) => return None,
        (None, "/v1/cluster/recover") => recovery::recover(query, status, requests),
        (None, SET_PATH | UNSET_PATH) => settings::change(path, query, metrics.stored_settings()?),
        (None, path) => handle_pause_rebalancing(path.ends_with("pause"), status, requests),
    })
}

/// Handles the read-only routes; `None` for an unknown path. A poll of `/v1/node` by
/// `piccolo leave` is recorded, which delays the exit until it has the outcome.
fn handle_read<B>(request: &Request<B>, view: &View, metrics: &Metrics) -> Option<Reply> {
    let (path, query) = (request.uri().path(), request.uri().query());
    let (ok, status, diagnostics) = (StatusCode::OK, &view.status(), view.diagnostics());
    Some(match path {
        "/" => page::reply(),
        "/livez" => json(ok, &json!({ "live": true })),
        "/readyz" => handle_readyz(status),
        SERVING_PROBE_PATH => handle_servez(view),
        "/version" => json(ok, &json!({ "name": "piccolo", "version": status.version })),
        IDENTITY_PATH => identity::answer(query, status, &diagnostics),
        // The listener answers its GET and HEAD.
        DEPARTURE_PATH => method_not_allowed("GET, HEAD"),
        "/metrics" => metrics.reply(request.headers()),
        "/v1/cluster" => handle_cluster(query, status, diagnostics, view, metrics),
        "/v1/cluster/activity" => {
            let has_token = request.extensions().get::<access::TokenRequired>().is_some();
            json(ok, &metrics.activity(status, has_token))
        }
        "/v1/cluster/events" => json(ok, &view.events()),
        "/v1/cluster/health" => {
            let growth = Forecast::of(status, &diagnostics).growth_if_slots_are_large();
            json(ok, &diagnostics.into_verdict(status, growth).0)
        }
        "/v1/cluster/forecast" => leave::forecast(query, status, &diagnostics),
        "/v1/cluster/members" if query == Some(ALL_MEMBERS_QUERY) => {
            json(ok, &DetailedMember::all(&status.members, &diagnostics.member_details))
        }
        "/v1/cluster/members" => json(ok, &diagnostics.listed_members(status)),
        "/v1/cluster/moves" => {
            json(ok, &MovesReply { missing: Some(diagnostics.missing), ..MovesReply::of(status) })
        }
        "/v1/cluster/recovery" => recovery::preview(view),
        "/v1/cluster/prometheus-sd" => {
            let uses_tls = request.extensions().get::<OverTls>().is_some();
            json(ok, &discovery::target_groups(&status.members, uses_tls))
        }
        "/v1/cluster/ring" => {
            let (digest, ranges) = (status.ring_digest.clone(), status.ring.clone());
            let ring_leaders = diagnostics.handovers.ring_leaders(&ranges);
            json(ok, &ring::RingReply { digest, ranges, ring_leaders })
        }
        "/v1/cluster/ring/locate" => handle_locate_key(
            query,
            status,
            &diagnostics.locator.unwrap_or_default(),
            &diagnostics.handovers,
            &view.diagnostics().into_cluster_reply(status),
        ),
        "/v1/cluster/settings" => json(ok, &metrics.stored_settings()?.describe()),
        "/v1/cluster/slots" => json(ok, &status.slots),
        "/v1/node" => {
            if query == Some(AWAIT_LEAVE_OUTCOME_QUERY) {
                view.record_leave_status_poll(status);
            }
            node(status)
        }
        "/v1/node/slowlog" => json(ok, &metrics.slowlog()),
        _ => return None,
    })
}

/// Replies with the cluster as this node sees it, and on request with the web page's overview.
fn handle_cluster(
    query: Option<&str>,
    status: &Status,
    diagnostics: Diagnostics,
    view: &View,
    metrics: &Metrics,
) -> Reply {
    let forecast = Forecast::of(status, &diagnostics);
    let overview_members =
        (query == Some(page::OVERVIEW_QUERY)).then(|| diagnostics.listed_members(status));
    let mut reply = diagnostics.into_cluster_reply(status);
    let is_needed = reply.is_capacity_low();
    reply.survival = forecast.outlook(&reply);
    reply.growth = forecast.growth().map(|growth| Growth { is_needed, ..growth });
    reply.hints.extend(metrics.hints());
    let Some(members) = overview_members else { return json(StatusCode::OK, &reply) };
    let reply = page::ClusterWithOverview::new(reply, members, &status.slots, view.events());
    json(StatusCode::OK, &reply)
}

fn handle_servez(view: &View) -> Reply {
    match view.unavailable_because() {
        None => json(StatusCode::OK, &json!({ "serving": true })),
        Some(reason) => problem(StatusCode::SERVICE_UNAVAILABLE, reason.as_str()),
    }
}

fn handle_readyz(status: &Status) -> Reply {
    if status.ready {
        return json(StatusCode::OK, &json!({ "ready": true }));
    }
    let reason = status.not_ready_because.as_deref().unwrap_or("the node has only just started");
    problem(StatusCode::SERVICE_UNAVAILABLE, reason)
}

/// This node's status without the data on other nodes, which has its own routes.
fn node(status: &Status) -> Reply {
    let own = Status {
        members: status.members.iter().filter(|m| m.name == status.name).cloned().collect(),
        ring: Vec::new(),
        slots: Vec::new(),
        nodes: status.nodes.iter().filter(|node| node.name == status.name).cloned().collect(),
        ..status.clone()
    };
    json(StatusCode::OK, &own)
}

/// Replies with the slot of `?key=`, its actual leader, and which node should lead it and why.
fn handle_locate_key(
    query: Option<&str>,
    status: &Status,
    locator: &Locator,
    handovers: &Handovers,
    cluster: &ClusterReply,
) -> Reply {
    let Some(encoded) = query::parameter_values(query, "key").next() else {
        return problem(StatusCode::BAD_REQUEST, "name the key: /v1/cluster/ring/locate?key=KEY");
    };
    let Ok(key) = percent::decode(encoded.as_bytes()) else {
        return problem(StatusCode::BAD_REQUEST, "a % in the key needs two hexadecimal digits");
    };
    let slot = locator.slot(Database::FIRST, &key);
    let (handover, slot) = (handovers.of(slot).cloned(), slot.number());
    let desired = status.ring.iter().find(|range| (range.first..=range.last).contains(&slot));
    let leading = status.slots.iter().find(|range| (range.first..=range.last).contains(&slot));
    let leader = leading.and_then(|range| range.leader.clone());
    let member = status.members.iter().find(|member| Some(&member.name) == leader.as_ref());
    let desired = desired.and_then(|range| range.owners.first().cloned());
    let mut reply = ring::LocateReply {
        key: String::from_utf8_lossy(&key).into_owned(),
        slot,
        home: cluster.home.clone().filter(|it| desired.as_ref() == Some(&it.node)),
        desired,
        client: member.map(|member| member.client.clone()),
        leader,
        handover,
        warning: None,
    };
    reply.warning = reply.find_warning(cluster, &status.members);
    json(StatusCode::OK, &reply)
}

/// Asks the reactor to pause or resume rebalancing, and replies 202; 409 without a cluster.
fn handle_pause_rebalancing(paused: bool, status: &Status, requests: &Requests) -> Reply {
    if status.cluster.is_none() {
        let detail = "this node is in no cluster yet: send the request to a cluster member";
        return problem(StatusCode::CONFLICT, detail);
    }
    accept(requests, requests::Request::PauseMoves(paused), &json!({ "paused": paused }))
}

/// Why a dead member is not removed by a node that sees no majority of the members.
const NO_MAJORITY_MESSAGE: &str = "may only be partitioned from this node, which sees no majority \
                           of the members: retry on a node that does, or, if the member is \
                           permanently down, use --force (HTTP: ?force=true)";

/// Why a dead member is not removed while slots wait for the writes on its disk.
const DEAD_NODE_DISK_NEEDED_MESSAGE: &str = "may have writes on its disk that no other node has, \
                       and slots wait for it: start it, or see what `piccolo recover` would keep";

const CANNOT_REMOVE_LIVE_MESSAGE: &str = "is not dead: use `piccolo leave` for it, or, if it \
                        has failed, retry when `piccolo members` shows it dead, after about 5 s, \
                        or up to about 25 s if several nodes failed at once";

const CANNOT_REMOVE_STOPPED_MESSAGE: &str = "is stopped, and the cluster does not serve every slot \
                       without it: start it again, or see `piccolo status`";

const CANNOT_REMOVE_SUSPECT_MESSAGE: &str = "is not dead yet, but suspect: retry when `piccolo \
                            members` shows it dead, within about 5 s, or up to about 25 s if \
                            several nodes failed at once";

/// Asks the reactor to remove a member that is dead, or stopped and not needed. For a dead member,
/// `?force=true` overrides two refusals: this node sees no majority, or slots may need the member's
/// disk.
fn handle_remove_member(
    encoded: &str,
    query: Option<&str>,
    status: &Status,
    view: &View,
    requests: &Requests,
) -> Reply {
    let name = percent::decode(encoded.as_bytes()).ok();
    let name = name.and_then(|name| String::from_utf8(name.into_owned()).ok());
    let member = status.members.iter().find(|member| Some(&member.name) == name.as_ref());
    let name = name.unwrap_or_else(|| encoded.to_owned());
    let Some(member) = member else {
        let detail = format!("{name} is not a member: see `piccolo members`");
        return problem(StatusCode::NOT_FOUND, &detail);
    };
    let needs_disk = || status.disk.is_some() && RecoveryReply::of(status).is_needed();
    // Both halves of a cache serve, although the one with the lowest name counts as a majority.
    let is_cache_blocked = || view.diagnostics().cache.is_some_and(|it| !it.awaited.is_empty());
    let refusal = match member.state {
        MemberState::Dead if query == Some(FORCE_REMOVAL_QUERY) => None,
        MemberState::Dead if !status.majority || is_cache_blocked() => Some(NO_MAJORITY_MESSAGE),
        MemberState::Dead => needs_disk().then_some(DEAD_NODE_DISK_NEEDED_MESSAGE),
        MemberState::Left => Some("has left already"),
        MemberState::Stopped if member.lapsed || is_fully_served(status, view) => None,
        MemberState::Stopped => Some(CANNOT_REMOVE_STOPPED_MESSAGE),
        MemberState::Suspect => Some(CANNOT_REMOVE_SUSPECT_MESSAGE),
        _ => Some(CANNOT_REMOVE_LIVE_MESSAGE),
    };
    match refusal {
        Some(why) => problem(StatusCode::CONFLICT, &format!("{name} {why}")),
        None => {
            accept(requests, requests::Request::Remove(name.clone()), &json!({ "removing": name }))
        }
    }
}

/// Whether the running members are a majority, and serve every slot.
fn is_fully_served(status: &Status, view: &View) -> bool {
    status.majority && view.diagnostics().into_cluster_reply(status).slots_unreadable() == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_audit_record_of_a_removal_names_the_members_and_force() {
        let arguments = |path, query| Change::at(path).unwrap().arguments(Some(query));
        assert_eq!(arguments("/v1/cluster/members/a%3A1", FORCE_REMOVAL_QUERY), b"a:1 --force");
        assert_eq!(arguments("/v1/cluster/recover", "dead=a&token=secret&dead=b"), b"a b");
    }
}
