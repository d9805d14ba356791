//! `piccolo locate KEY`: shows a key's slot and its leader.

use std::ffi::OsString;
use std::io::Write;
use std::os::unix::ffi::OsStringExt;

use clap::Args;
use piccolo_admin_api::ring::LocateReply;
use piccolo_program::text::escaped;

use super::error::CliError;
use super::output::Table;
use super::{QueryFlags, http};

/// The flags of `piccolo locate`.
#[derive(Args, Debug, Clone)]
pub struct LocateFlags {
    /// The key, byte for byte; it need not exist
    pub key: OsString,
    /// The nodes to query.
    #[command(flatten)]
    pub ask: QueryFlags,
}

/// Queries a node and prints the result.
///
/// # Errors
///
/// If the request fails, or the output cannot be written.
pub fn run(flags: LocateFlags, out: &mut dyn Write) -> Result<(), CliError> {
    let key = http::percent_encoded(&flags.key.into_vec());
    let path = format!("/v1/cluster/ring/locate?key={key}");
    let reply: LocateReply = http::fetch(&flags.ask.admin, &path)?;
    let mut table = Table::new(&["KEY", "SLOT", "LEADER", "CLIENT", "SHOULD BE"]);
    table.row([
        reply.key.replace(char::is_control, "?"),
        reply.slot.to_string(),
        reply.leader.clone().unwrap_or_default(),
        reply.client.clone().unwrap_or_default(),
        reply.desired.clone().unwrap_or_default(),
    ]);
    flags.ask.output.write(out, &reply, |out| {
        table.write(out)?;
        if let Some(warning) = &reply.warning {
            writeln!(out, "\n{}: see `piccolo status`", escaped(warning))?;
        }
        if let Some(home) = &reply.home {
            return writeln!(out, "\nleaders are {}", escaped(&home.to_string()));
        }
        let Some((handover, desired)) = reply.handover.as_ref().zip(reply.desired.as_ref()) else {
            return Ok(());
        };
        writeln!(out, "\n{}", escaped(&format!("{desired} should lead, because {handover}")))
    })
}
