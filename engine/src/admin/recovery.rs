//! Previews and starts a recovery after a quorum loss.

use hyper::StatusCode;
use piccolo_admin_api::status::{MemberState, Status};
use piccolo_http::{percent, query};
use serde::Serialize;
use serde_json::json;

use super::reply::{Reply, accept, json, problem};
use super::requests::{Request, Requests};
use super::view::View;

/// Replies with the effect of removing the dead members.
pub(super) fn preview(view: &View) -> Reply {
    #[derive(Serialize)]
    struct Body {
        #[serde(flatten)]
        preview: piccolo_admin_api::recovery::RecoveryReply,
        /// All dead members again. Only the `piccolo recover` of release 0.7.0 reads this.
        identifiable: Vec<String>,
    }
    let preview = view.recovery_preview();
    json(StatusCode::OK, &Body { identifiable: preview.dead.clone(), preview })
}

/// Asks the reactor to remove the members that `query` names, and replies 202; 409 unless all are
/// dead. Naming them ensures that no member is removed that died after the operator saw the
/// `RecoveryReply`.
pub(super) fn recover(query: Option<&str>, status: &Status, requests: &Requests) -> Reply {
    let mut names = Vec::new();
    for encoded in query::parameter_values(query, "dead") {
        let name = percent::decode(encoded.as_bytes()).ok();
        let mut dead = status.members.iter().filter(|it| it.state == MemberState::Dead);
        let Some(member) = dead.find(|it| Some(it.name.as_bytes()) == name.as_deref()) else {
            let detail = format!("{encoded} is not a dead member: see `piccolo members`");
            return problem(StatusCode::CONFLICT, &detail);
        };
        names.push(member.name.clone());
    }
    if names.is_empty() {
        let detail = "name the dead members: /v1/cluster/recover?dead=NAME&dead=NAME";
        return problem(StatusCode::BAD_REQUEST, detail);
    }
    let reply = json!({ "recovering": names });
    accept(requests, Request::Recover(names), &reply)
}
