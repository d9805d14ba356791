//! The flags that make `piccolo import` do something other than one copy.

use std::io::Write;
use std::time::Duration;

use clap::{Arg, Args, ValueEnum};

use super::error::FollowError;
use super::sides::{Databases, Sides};
use super::{
    ImportFlags, copy_once, follow, follow_piccolo, parse_address_lists, parse_addresses, verify,
};
use crate::transfer::error::ImportError;

#[derive(Args, Debug, Clone)]
pub(super) struct ModeFlags {
    /// Copy the source's writes too, until the cut-over: Ctrl-C starts it for Redis, and
    /// `CONFIG SET read-only yes` for Piccolo
    #[arg(long)]
    follow: bool,
    /// Compare the source with the target instead of copying, as the cut-over of --follow does
    #[arg(long)]
    verify: bool,
    /// Do not compare all keys; for a Redis source, this shortens the cut-over
    #[arg(long, requires = "follow", conflicts_with = "verify")]
    no_verify: bool,
    /// Follow a Piccolo source although the target cannot hold this
    #[arg(long, requires = "follow", value_name = "WHAT")]
    drop: Option<Droppable>,
    #[command(flatten)]
    link: follow::LinkFlags,
    /// Only let the target's keys expire again, after --follow was killed; needs no source
    #[arg(long, conflicts_with_all = ["follow", "verify"])]
    restore_ttls: bool,
}

#[derive(ValueEnum, Debug, Clone, Copy, PartialEq, Eq)]
enum Droppable {
    /// The content types of strings that were written over REST
    ContentTypes,
}

/// Lets `--restore-ttls` omit the source, which is then empty.
pub(super) fn make_source_optional(argument: Arg) -> Arg {
    if argument.get_id() != "source" {
        return argument;
    }
    let flag = "restore_ttls";
    argument.required(false).required_unless_present(flag).default_value_if(flag, "true", "")
}

/// Runs the import. `--follow` handles `SIGINT`, `SIGTERM` and `SIGHUP` until the process exits.
///
/// # Errors
///
/// If the source cannot be read to its end, the target refuses the keys, some are left out without
/// permission, the cut-over is not safe, or the two sides differ.
pub fn run(flags: &ImportFlags, out: &mut dyn Write) -> Result<(), FollowError> {
    let mode = &flags.mode;
    let usage = |why| Err(ImportError::Usage(why).into());
    if !(mode.follow || mode.verify || mode.restore_ttls) {
        return Ok(copy_once(flags, out)?);
    }
    if flags.partial {
        return usage("--partial is only for a single copy, without --follow or --verify");
    }
    if flags.replace || flags.keep_existing {
        return usage("--replace and --keep-existing are only for a single copy");
    }
    if mode.restore_ttls {
        return restore_ttls(flags, out);
    }
    let (Some(source), target) = parse_address_lists(flags)? else {
        return usage("--follow and --verify need a redis:// source");
    };
    if mode.verify && flags.allow_stale {
        return usage("--verify needs a source without writers, so it excludes --allow-stale");
    }
    let sides = Sides { source, target, timeout: Duration::from_secs(flags.wait.into()) };
    let verifies = !mode.no_verify && !flags.allow_stale;
    if mode.follow && follow_piccolo::applies(&sides)? {
        if flags.allow_stale {
            return usage("a Piccolo source is read-only at the cut-over: remove --allow-stale");
        }
        let drops_content_types = mode.drop == Some(Droppable::ContentTypes);
        let options = follow_piccolo::Options { verifies, drops_content_types };
        return follow_piccolo::run(&sides, options, out);
    }
    sides.source.check_is_one_node()?;
    sides.target.check_is_one_node()?;
    if mode.follow {
        let (link, allows_stale) = (mode.link.clone(), flags.allow_stale);
        follow::run(&sides, &follow::Options { link, allows_stale, verifies }, out)
    } else {
        verify::run(&sides, out, &|| false)
    }
}

/// Contacts only the target. A source, if there is one, may select the database.
fn restore_ttls(flags: &ImportFlags, out: &mut dyn Write) -> Result<(), FollowError> {
    let (source, target) = parse_addresses(flags)?;
    let source = match source {
        Some(source) => source,
        None if flags.source.is_empty() && flags.database.is_none() => target.clone(),
        None => return Err(ImportError::Usage("name the target with --to HOST:PORT[/DB]").into()),
    };
    let sides = Sides { source, target, timeout: Duration::from_secs(flags.wait.into()) };
    sides.open_target()?;
    let _lock = sides.lock_target()?;
    follow::restore_expiry(&sides, true)?;
    let scope = match sides.databases() {
        Databases::All => String::new(),
        Databases::One { target, .. } => format!(" in database {target}"),
    };
    writeln!(out, "all keys of {}{scope} have their original TTLs", sides.target)
        .unwrap_or_default();
    Ok(())
}
