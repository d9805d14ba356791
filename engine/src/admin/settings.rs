//! The routes that store and unset a setting of the cluster.

use hyper::StatusCode;
use piccolo_core::users::{ChangeRefused, SharedSettings};
use piccolo_http::{percent, query};

use super::reply::{Reply, json, problem};

pub(super) const SET_PATH: &str = "/v1/cluster/settings/set";
pub(super) const UNSET_PATH: &str = "/v1/cluster/settings/unset";

/// Starts the change in `query`, and replies 202 with its id.
pub(super) fn change(path: &str, query: Option<&str>, settings: &SharedSettings) -> Reply {
    let parameter = |name: &str| {
        let bytes = percent::decode(query::parameter_values(query, name).next()?.as_bytes());
        String::from_utf8(bytes.ok()?.into_owned()).ok()
    };
    let value = parameter("value");
    let Some(name) = parameter("name").filter(|_| value.is_some() == (path == SET_PATH)) else {
        let detail = format!("use {SET_PATH}?name=NAME&value=VALUE, or {UNSET_PATH}?name=NAME");
        return problem(StatusCode::BAD_REQUEST, &detail);
    };
    match settings.change(&name, value.as_deref()) {
        Ok(change) => json(StatusCode::ACCEPTED, &change),
        Err(ChangeRefused::Invalid(why)) => problem(StatusCode::BAD_REQUEST, &why),
        Err(why @ ChangeRefused::Busy) => {
            problem(StatusCode::SERVICE_UNAVAILABLE, &why.to_string())
        }
    }
}
