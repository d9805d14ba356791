//! The route by which `piccolo recover` recognizes a member that it would remove.

use hyper::StatusCode;
use piccolo_admin_api::identity::{Identity, IdentityReply};
use piccolo_admin_api::status::Status;
use piccolo_http::{percent, query};

use super::reply::{Reply, json, problem};
use super::view::Diagnostics;

/// Replies whether this node is the member that `query` describes. A node that is refused the
/// member's name is not: it serves nothing, and waits for the removal.
pub(super) fn answer(query: Option<&str>, status: &Status, diagnostics: &Diagnostics) -> Reply {
    let parameter = |name| {
        let encoded = query::parameter_values(query, name).next()?;
        String::from_utf8(percent::decode(encoded.as_bytes()).ok()?.into_owned()).ok()
    };
    let [Some(cluster), Some(name), Some(id)] = ["cluster", "name", "id"].map(parameter) else {
        let detail = "describe a member: /identity?cluster=ID&name=NAME&id=ID";
        return problem(StatusCode::BAD_REQUEST, detail);
    };
    let is_refused = diagnostics.refused_nodes.iter().any(|node| node.peer.is_none());
    let matches = !is_refused && Identity { cluster, name, id }.matches(status);
    json(StatusCode::OK, &IdentityReply { matches })
}
