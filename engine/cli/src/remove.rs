//! `piccolo remove`: permanently removes a dead member.

use std::io::Write;
use std::time::Duration;

use clap::Args;
use piccolo_admin_api::FORCE_REMOVAL_QUERY;
use piccolo_admin_api::health::ClusterReply;
use piccolo_admin_api::status::MemberState;
use piccolo_schema::ids::Slot;

use super::deadline::Deadline;
use super::error::CliError;
use super::{QueryFlags, http};

/// How often the node is polled until the member is removed.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How long to wait for the removal, in seconds; the node needs some 0.1.
const REMOVAL_TIMEOUT_SECONDS: u64 = 5;

/// The flags of `piccolo remove`.
#[derive(Args, Debug, Clone)]
pub struct RemoveFlags {
    /// Name of the dead member
    #[arg(value_name = "NAME")]
    pub name: String,
    /// Remove the member even without a quorum, or while slots wait for its disk
    ///
    /// First make sure that the member is not running. If it is only partitioned, both sides may
    /// serve its slots. It exits when it learns of its removal, and all its keys are lost, even if
    /// it was on the majority side.
    #[arg(long)]
    pub force: bool,
    /// Any live node; it notifies the others.
    #[command(flatten)]
    pub ask: QueryFlags,
}

/// Asks a node to remove the member, and waits until it has.
///
/// # Errors
///
/// If the node is unreachable or refuses, if it does not remove the member in time, or if the
/// output cannot be written.
pub fn run(flags: &RemoveFlags, out: &mut dyn Write) -> Result<(), CliError> {
    let RemoveFlags { name, force, ask: QueryFlags { admin, output } } = flags;
    let members = || super::members::fetch_all(admin);
    let member = members()?.into_iter().find(|member| member.name == *name);
    let is_dead = member.as_ref().is_some_and(|it| it.state == MemberState::Dead);
    let cluster = http::fetch(admin, "/v1/cluster").ok().filter(|_| is_dead);
    let warning = cluster.and_then(|cluster| loss_warning(name, &cluster));
    let id = member.map(|member| member.id);
    let mut path = format!("/v1/cluster/members/{}", http::percent_encoded(name.as_bytes()));
    if *force {
        path.extend(["?", FORCE_REMOVAL_QUERY]);
    }
    http::delete(admin, &path, http::REQUEST_TIMEOUT)?;
    let deadline = Deadline::after(Duration::from_secs(REMOVAL_TIMEOUT_SECONDS));
    loop {
        // Match by id: a new instance may have the name by now.
        let state = members()?.iter().find(|m| Some(&m.id) == id.as_ref()).map(|m| m.state);
        match state {
            None | Some(MemberState::Left) => break,
            Some(MemberState::Dead | MemberState::Stopped) => {}
            Some(_) => return Err(CliError::CameBack { name: name.clone() }),
        }
        let timeout = CliError::NotRemoved { name: name.clone(), seconds: REMOVAL_TIMEOUT_SECONDS };
        deadline.pause_or(POLL_INTERVAL, timeout)?;
    }
    let json = serde_json::json!({ "removed": name, "may_lose_writes": warning.is_some() });
    output.write(out, &json, |out| {
        writeln!(out, "{name} is removed")?;
        warning.iter().try_for_each(|text| writeln!(out, "warning: {text}"))
    })
}

/// Why removing this dead member may lose acknowledged writes, if it may.
fn loss_warning(name: &str, cluster: &ClusterReply) -> Option<String> {
    // One of two replicas accepts writes alone while the other does not answer.
    if cluster.copies == 2 {
        return Some(format!(
            "with --replicas 2, {name} may have acknowledged writes alone, and those are lost: use \
             3 replicas to prevent that"
        ));
    }
    (cluster.slots_served() < u32::from(Slot::COUNT)).then(|| {
        format!(
            "some slots were not served without {name}, so acknowledged writes may be lost: see \
             `piccolo status` once they are served"
        )
    })
}
