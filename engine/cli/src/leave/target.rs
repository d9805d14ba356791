//! Which nodes the arguments of `piccolo leave` mean.

use std::time::Duration;

use piccolo_admin_api::status::MemberStatus;
use piccolo_program::value::is_host_and_port;

use crate::error::CliError;
use crate::http;
use crate::nodes::{Nodes, parse_admin_address};

/// A command with addresses does not need the node in `PICCOLO_ADMIN`, so it hardly waits for it.
const INHERITED_NODE_TIMEOUT: Duration = Duration::from_secs(2);

/// A node that should leave.
pub(super) struct Target {
    /// Where requests go.
    pub(super) admin: Nodes,
    /// `None` for the node at `admin` itself.
    pub(super) name: Option<String>,
}

/// Accepts a member's name or an admin address.
pub(super) fn parse(text: &str) -> Result<String, &'static str> {
    let text = text.trim();
    if text.contains("://") {
        return parse_admin_address(text);
    }
    let is_name = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic());
    is_name.then(|| text.into()).ok_or("write a name from `piccolo members`, or an admin address")
}

/// The nodes that the command is about; at least one.
pub(super) fn resolve(words: &[String], admin: &Nodes) -> Result<Vec<Target>, CliError> {
    let at_address = |admin| Target { admin, name: None };
    let by_name = |name: &String| Target { admin: admin.clone(), name: Some(name.clone()) };
    match words {
        [] if admin.has_multiple_addresses() => Err(CliError::SeveralToLeave),
        [] => Ok(vec![at_address(admin.clone())]),
        _ if are_names(words, admin)? => Ok(words.iter().map(by_name).collect()),
        _ if admin.are_on_command_line() => Err(CliError::AddressesAndAdmin),
        _ => Ok(admin.each_of(words).into_iter().map(at_address).collect()),
    }
}

/// A node's default name is its peer address, so only the list of members tells whether `HOST:PORT`
/// is a name. The token goes to no default address for that.
fn are_names(words: &[String], admin: &Nodes) -> Result<bool, CliError> {
    if words.iter().any(|word| parse_admin_address(word).is_err()) {
        return Ok(true);
    }
    if admin.is_default() || !words.iter().all(|word| is_host_and_port(word)) {
        return Ok(false);
    }
    let fetch = |timeout| http::get::<Vec<MemberStatus>>(admin, "/v1/cluster/members", timeout);
    let members = if admin.are_on_command_line() {
        super::relay::retry(|| fetch(http::REQUEST_TIMEOUT))?
    } else {
        fetch(INHERITED_NODE_TIMEOUT).unwrap_or_default()
    };
    Ok(members.iter().any(|member| words.contains(&member.name)))
}
