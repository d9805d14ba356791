//! `piccolo import --follow` with a Piccolo source. `docs/internals/live-move.md` has the design.
//!
//! A thread reads the source's `changes` as a recorder does, but keeps only `marks`, the names of
//! what has changed. In each round, the `session` passes these to the `copier`, which copies the
//! current values, or only some `elements` and `ranges` of `large_keys`. So every write can be
//! repeated, and the two sides may map keys to slots in different ways. The `audit` finds what no
//! mark explains, with the help of `tracking` at the target.

mod absent_members;
mod audit;
mod changes;
mod clocks;
mod copier;
mod elements;
mod large_keys;
mod libraries;
mod marks;
mod preflight;
mod ranges;
mod session;
mod status;
mod tracking;

use std::io::Write;

use piccolo_text::plural::count_phrase;

use self::copier::Copier;
use self::marks::Key;
use self::session::Session;
use super::error::FollowError;
use super::follow::now;
use super::sides::{Databases, Sides};
use super::source::scan::OptionalReads;
use crate::temporary;
use crate::transfer::error::quote;
use crate::transfer::remote::connection::RetryingConnection;
use crate::transfer::remote::info::Info;

const NOTHING_WRITTEN: &str = "no key was imported";

#[derive(Clone, Copy)]
pub(super) struct Options {
    pub(super) verifies: bool,
    pub(super) drops_content_types: bool,
}

/// Whether the source is Piccolo.
pub(super) fn applies(sides: &Sides) -> Result<bool, FollowError> {
    let info = Info::fetch(&mut RetryingConnection::new(sides.source.clone(), sides.timeout));
    info.map(|it| it.is_piccolo()).map_err(|it| stopped(it.into(), NOTHING_WRITTEN))
}

/// Follows the source until it is read-only, and the target has all of its writes.
pub(super) fn run(sides: &Sides, options: Options, out: &mut dyn Write) -> Result<(), FollowError> {
    let mut session = open(sides, options).map_err(|it| stopped(it, NOTHING_WRITTEN))?;
    let key_count = session.run().map_err(|cause| {
        let state = "the target has an incomplete copy: keep using the source, with `read-only \
                     no`, and flush the target before you follow again";
        stopped(cause, if session.copier.databases.is_empty() { NOTHING_WRITTEN } else { state })
    })?;
    let scope = match sides.databases() {
        Databases::All => count_phrase(key_count as usize, "key", "keys"),
        Databases::One { source, .. } => format!("database {source}"),
    };
    // Ignore output errors: the exit code is about the keys.
    if session.copier.has_dropped_content_types {
        writeln!(out, "dropped the content types of strings").unwrap_or_default();
    }
    // A cache loses writes with each node that fails.
    let content =
        if session.source_info.is_cache() { "key of the cache" } else { "acknowledged write" };
    let line = format!(
        "cut-over complete: {} has every {content} ({scope}), so point the clients at it; the \
         source stays read-only",
        sides.target
    );
    writeln!(out, "{line}").unwrap_or_default();
    Ok(())
}

fn open(sides: &Sides, options: Options) -> Result<Session<'_>, FollowError> {
    temporary::file(&std::env::temp_dir()).map_err(FollowError::TemporaryFile)?;
    let mut source = RetryingConnection::to_known_server(sides.source.clone(), sides.timeout);
    let (info, mut target) = (Info::fetch(&mut source)?, sides.open_target()?);
    preflight::check(sides, (&mut source, &info), &mut target)?;
    target.connection.reconnects_if_read_only = true;
    let (lock, reads) = (sides.lock_target()?, OptionalReads::of(&mut source, &info)?);
    let copier = Copier::new(source, target, reads, options.drops_content_types);
    Ok(Session::new(sides, options, lock, copier)?)
}

fn stopped(cause: FollowError, state: &'static str) -> FollowError {
    FollowError::Stopped(Box::new(cause), state)
}

fn describe_key((database, name): &Key) -> String {
    format!("the key {} of database {database}", quote(name))
}
