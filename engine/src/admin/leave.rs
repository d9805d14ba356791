//! The routes of `piccolo leave`: forecast, start and cancel a leave.

use hyper::StatusCode;
use piccolo_admin_api::FORCE_REMOVAL_QUERY;
use piccolo_admin_api::leave::URGENT_QUERY;
use piccolo_admin_api::status::{MemberState, Status};
use piccolo_http::{percent, query};
use serde_json::{Value, json};

use super::forecast::Forecast;
use super::reply::{Reply, accept, json, problem};
use super::requests::{Request, Requests};
use super::view::Diagnostics;

/// Why a leave is refused on a node that has not joined a cluster.
const NO_CLUSTER_MESSAGE: &str = "this node is in no cluster yet, and holds no data: to stop it, \
    send SIGTERM";

pub(super) const CANNOT_CANCEL_MESSAGE: &str =
    "is stopping, or has left already: start it again once it exits";

/// Replies with the forecast for a leave of the members in `?leave=`, with any `?placement=`.
pub(super) fn forecast(query: Option<&str>, status: &Status, diagnostics: &Diagnostics) -> Reply {
    let mut names = Vec::new();
    for encoded in query::parameter_values(query, "leave") {
        let name = percent::decode(encoded.as_bytes()).unwrap_or_default();
        let Some(member) = status.members.iter().find(|it| it.name.as_bytes() == &*name) else {
            let detail = format!("{encoded} is not a member: see `piccolo members`");
            return problem(StatusCode::BAD_REQUEST, &detail);
        };
        names.push(member.name.clone());
    }
    let forecast = Forecast::of(status, diagnostics);
    let forecast = match query::parameter_values(query, "placement").next() {
        None => forecast.after_leave(&names),
        Some("ring") => forecast.after_change(&names, false),
        Some("teams") => forecast.after_change(&names, true),
        Some(_) => return problem(StatusCode::BAD_REQUEST, "placement must be ring or teams"),
    };
    match lone_node_refusal(&status.name, status) {
        Some(reason) if status.cluster.is_none() || names.contains(&status.name) => {
            problem(StatusCode::CONFLICT, &reason)
        }
        _ => json(StatusCode::OK, &forecast),
    }
}

/// Asks the reactor to decommission this node, unless it is leaving already, and replies 202.
/// Replies 409 if the node is alone, or, without `?force=true`, if the others lack room.
pub(super) fn start(
    query: Option<&str>,
    status: &Status,
    diagnostics: &Diagnostics,
    requests: &Requests,
) -> Reply {
    let checked = if status.leaving {
        Ok(json!({ "leaving": status.name }))
    } else {
        check(&status.name, query, status, diagnostics)
    };
    match checked {
        Ok(reply) if has(query, URGENT_QUERY) => accept(requests, Request::LeaveUrgently, &reply),
        Ok(reply) if status.leaving => json(StatusCode::ACCEPTED, &reply),
        Ok(reply) => accept(requests, Request::Leave, &reply),
        Err(reason) => problem(StatusCode::CONFLICT, &reason),
    }
}

/// The body of the reply if the member `name` may start to leave, or else the reason.
pub(super) fn check(
    name: &str,
    query: Option<&str>,
    status: &Status,
    diagnostics: &Diagnostics,
) -> Result<Value, String> {
    if let Some(reason) = lone_node_refusal(name, status) {
        return Err(reason);
    }
    let mut reply = json!({ "leaving": name });
    if !has(query, FORCE_REMOVAL_QUERY) {
        let forecast = Forecast::of(status, diagnostics).after_leave(&[name.to_owned()]);
        if let Some(reason) = forecast.refused_because {
            return Err(format!("{reason}; --force (HTTP: ?force=true) starts the leave anyway"));
        }
        reply["warnings"] = forecast.warnings.into();
    }
    Ok(reply)
}

/// Whether the query has `parameter`, such as `force=true`.
pub(super) fn has(query: Option<&str>, parameter: &str) -> bool {
    query.is_some_and(|query| query.split('&').any(|pair| pair == parameter))
}

/// Asks the reactor to cancel this node's leave, if there is one, and replies 202. Replies 409 if
/// the node is about to exit.
pub(super) fn cancel(status: &Status, requests: &Requests) -> Reply {
    if requests.is_stopping()
        || status.departure.as_ref().is_some_and(|it| it.finished || it.stays_member)
    {
        return problem(StatusCode::CONFLICT, &format!("this node {CANNOT_CANCEL_MESSAGE}"));
    }
    accept(requests, Request::CancelLeave, &json!({ "staying": status.name }))
}

fn lone_node_refusal(name: &str, status: &Status) -> Option<String> {
    if status.cluster.is_none() {
        return Some(NO_CLUSTER_MESSAGE.into());
    }
    let mut others = status.members.iter().filter(|member| member.name != name);
    let subject = if name == status.name { "this node" } else { name };
    (!others.any(|it| matches!(it.state, MemberState::Joining | MemberState::Alive))).then(|| {
        format!(
            "no other live member can take over the keys: retry once one is alive (see `piccolo \
             members`); to stop {subject} anyway, send SIGTERM, which loses its keys unless it has \
             a --data-dir"
        )
    })
}
