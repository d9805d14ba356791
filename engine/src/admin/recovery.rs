//! Starts a recovery after a quorum loss.

use hyper::StatusCode;
use piccolo_admin_api::status::{MemberState, Status};
use piccolo_http::{percent, query};
use serde_json::json;

use super::reply::{Reply, accept, problem};
use super::requests::{AdminRequest, Requests};

pub use crate::deprecated::admin_recovery::*;

/// Asks the reactor to remove the members that `query` names, and replies 202; 409 unless all are
/// dead. Naming them ensures that no member is removed that died after the operator saw the
/// `RecoveryReply`.
pub(super) fn recover(query: Option<&str>, status: &Status, requests: &Requests) -> Reply {
    let given: Vec<&str> = query::parameter_values(query, "dead").collect();
    if given.is_empty() {
        let detail = "name the dead members: /v1/cluster/recover?dead=NAME&dead=NAME";
        return problem(StatusCode::BAD_REQUEST, detail);
    }
    let mut names = Vec::new();
    for encoded in given {
        let name = percent::decode(encoded.as_bytes()).ok();
        let name = name.and_then(|name| String::from_utf8(name.into_owned()).ok());
        let is_dead = |name: &String| {
            status.members.iter().any(|m| m.name == *name && m.state == MemberState::Dead)
        };
        let Some(name) = name.filter(is_dead) else {
            let detail = format!("{encoded} is not a dead member: see `piccolo members`");
            return problem(StatusCode::CONFLICT, &detail);
        };
        names.push(name);
    }
    let reply = json!({ "recovering": names });
    accept(requests, AdminRequest::Recover(names), &reply)
}
