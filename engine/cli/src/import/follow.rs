//! `piccolo import --follow`: replicates a running Redis or Valkey until the cut-over.
//!
//! For each master, a `receiver` thread writes what its `link` delivers to a `spool` on disk. On
//! the main thread, the `replica` loads each `snapshot`, and passes the stream through `decoder`
//! and `translate` to the `applier`. The `session` decides when to cut over. Whenever the target
//! may differ from the source, the remedy is the same: a new session, with new snapshots.
//!
//! The import writes as an ordinary client, and postpones expiry times. A server mode that suspends
//! expiry would have to reach every leader and survive restarts. Storing the replication offset
//! with each write would make retries safe, but make every write a transaction.

mod activity;
mod applier;
mod decoder;
mod history;
mod lag;
mod left_behind;
mod link;
mod modules;
mod partition;
mod receiver;
mod replica;
mod restore;
mod session;
mod snapshot;
mod spool;
mod streams;
mod topology;
mod translate;
mod writer;

use std::io::Write;
use std::time::{Duration, Instant};

use self::applier::Applier;
use self::history::History;
pub(super) use self::link::LinkFlags;
use self::replica::Replica;
pub(super) use self::restore::restore_expiry;
use self::session::Session;
use super::error::FollowError;
use super::sides::Sides;
use super::signals::Signals;
use crate::deadline::pause;
use crate::transfer::progress::print_line;

/// Each restart makes the source fork, so a cause that recurs ends the command.
const RESTARTS_MAX: usize = 5;
/// Longer than the default `--leader-wait`, for which a node may still retry an unanswered write.
pub(super) const UNANSWERED_WRITE_TIME_MAX: Duration = Duration::from_secs(6);

/// The flags that affect replication and the cut-over.
pub(super) struct Options {
    pub(super) link: LinkFlags,
    pub(super) allows_stale: bool,
    pub(super) verifies: bool,
}

/// Follows the source until the cut-over. After a failure, too, it restores the expiry times.
pub(super) fn run(
    sides: &Sides,
    options: &Options,
    out: &mut dyn Write,
) -> Result<(), FollowError> {
    spool::temporary_file().map_err(FollowError::TemporaryFile)?;
    let mut applier = Applier::open(sides)?;
    if !options.link.acknowledge {
        print_line(
            "warning: the source lists this command as a replica, but WAIT does not count it: if \
             clients wait for all replicas, as Redisson's locks do, use --acknowledge",
        );
    }
    let Err(cause) = run_sessions(sides.clone(), &mut applier, options, out) else {
        return Ok(());
    };
    let state = if !applier.has_written {
        "no key was imported"
    } else if restore_expiry(sides, applier.has_field_expiry).is_ok() {
        "the target keeps a copy that may be incomplete: if the source has all your data, flush \
         the target and follow again"
    } else {
        "the copied keys do not expire: to keep them, replace --follow with --restore-ttls"
    };
    Err(FollowError::Stopped(Box::new(cause), state))
}

fn run_sessions(
    mut sides: Sides,
    applier: &mut Applier,
    options: &Options,
    out: &mut dyn Write,
) -> Result<(), FollowError> {
    let (signals, mut history, mut restarts) = (Signals::register(), History::new(), 0);
    loop {
        let replica = Replica::start(&sides, &options.link, applier, &signals, history)?;
        let mut session = Session::new(replica, &signals, options);
        let cause = match session.follow() {
            Ok(()) => return session.cut_over(out),
            Err(cause @ (FollowError::Diverged(_) | FollowError::UnknownOutcome(_))) => cause,
            Err(fatal) => return Err(fatal),
        };
        (sides, history) = (session.replica.sides(), session.replica.history());
        drop(session);
        if restarts == RESTARTS_MAX {
            return Err(cause);
        }
        restarts += 1;
        print_line(&format!("{cause}; starting over ({restarts} of at most {RESTARTS_MAX} times)"));
        applier.reset()?;
        if matches!(cause, FollowError::UnknownOutcome(_)) {
            pause(UNANSWERED_WRITE_TIME_MAX);
        }
        topology::await_stable_slots(&sides, || signals.is_stopped())?;
    }
}

#[expect(clippy::disallowed_methods, reason = "a CLI command; nodes never run this")]
pub(super) fn now() -> Instant {
    Instant::now()
}
