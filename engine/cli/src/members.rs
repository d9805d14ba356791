//! `piccolo members`: lists the members of the cluster.

use std::io::Write;

use piccolo_admin_api::changes::{ALL_MEMBERS_QUERY, DetailedMember};
use piccolo_admin_api::status::MemberStatus;

use super::error::CliError;
use super::nodes::Nodes;
use super::output::Table;
use super::{QueryFlags, http, teams};

/// Queries a node and prints the result.
///
/// # Errors
///
/// If the request fails, or the output cannot be written.
pub fn run(flags: &QueryFlags, out: &mut dyn Write) -> Result<(), CliError> {
    let members: Vec<DetailedMember> = http::fetch(&flags.admin, "/v1/cluster/members")?;
    let mut table =
        Table::new(&["NAME", "STATE", "CLIENT", "PEER", "ADMIN", "SHARDS", "WEIGHT", "ZONE", "ID"]);
    for DetailedMember { status: member, details } in &members {
        table.row([
            member.name.clone(),
            details.state_word(member.state).into(),
            member.client.clone(),
            member.peer.clone(),
            member.admin.clone(),
            member.shards.to_string(),
            member.weight.to_string(),
            member.zone.clone(),
            member.id.clone(),
        ]);
    }
    table.optional_column("TEAM", teams::column(members.iter().map(|it| it.details.team)));
    flags.output.write(out, &members, |out| table.write(out))
}

/// The members that a removal can affect, which include the hidden ones.
pub(super) fn fetch_all(admin: &Nodes) -> Result<Vec<MemberStatus>, CliError> {
    http::fetch(admin, &format!("/v1/cluster/members?{ALL_MEMBERS_QUERY}"))
}
