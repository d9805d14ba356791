//! The steps from the first snapshot to the cut-over, and what the operator sees of them.

use std::io::Write;
use std::thread;
use std::time::{Duration, Instant};

use piccolo_text::plural::count_phrase;

use super::lag::LagTrend;
use super::replica::{Phase, Replica};
use super::restore::restore_expiry;
use super::{Options, left_behind, now, streams, topology};
use crate::import::error::FollowError;
use crate::import::sides::Sides;
use crate::import::signals::Signals;
use crate::import::verify;
use crate::transfer::progress::{StatusLine, print_line};

/// Below this lag, the target counts as in sync.
const SYNC_LAG_MAX: Duration = Duration::from_secs(1);
/// The writers count as stopped after this long without a write.
const QUIET_TIME: Duration = Duration::from_secs(1);

/// One attempt to follow the source until the cut-over.
pub(super) struct Session<'a> {
    pub(super) replica: Replica<'a>,
    signals: &'a Signals,
    options: &'a Options,
    status: StatusLine,
    trend: LagTrend,
}

impl<'a> Session<'a> {
    pub(super) fn new(replica: Replica<'a>, signals: &'a Signals, options: &'a Options) -> Self {
        let status = StatusLine::new("following:");
        Self { replica, signals, options, status, trend: LagTrend::default() }
    }

    /// Follows until the operator has asked for the cut-over and the target has all writes.
    pub(super) fn follow(&mut self) -> Result<(), FollowError> {
        while !self.is_in_sync() {
            self.step()?;
        }
        // Now the operator can still correct the target without keeping the writers stopped.
        left_behind::warn(&self.replica.sides());
        self.signals.allow_cut_over();
        print_line("in sync: to cut over, stop the source's writers and press Ctrl-C");
        while !self.signals.is_cut_over_requested() {
            self.step()?;
        }
        if self.options.allows_stale {
            self.catch_up_to(now())?;
            self.replica.stop_between_transactions()?;
        } else {
            print_line("cutting over once the source has had no write for 1 s; Ctrl-C cancels");
            self.drain()?;
        }
        self.replica.update_libraries()?;
        self.replica.applier.check()
    }

    /// Makes the target independent of the source.
    pub(super) fn cut_over(mut self, out: &mut dyn Write) -> Result<(), FollowError> {
        self.status.remove();
        self.replica.phase = Phase::Finished;
        let (sides, &Options { allows_stale, verifies, .. }) = (self.replica.sides(), self.options);
        let has_field_expiry = self.replica.applier.has_field_expiry;
        thread::scope(|scope| {
            let streams = (!allows_stale).then(|| scope.spawn(|| streams::reconcile(&sides)));
            restore_expiry(&sides, has_field_expiry)?;
            streams.map_or(Ok(()), |thread| thread.join().expect("it does not panic"))
        })?;
        let is_stopped = || self.signals.is_stopped();
        let comparison = if verifies { verify::run(&sides, out, &is_stopped) } else { Ok(()) };
        if !allows_stale {
            self.check_only_master()?;
            // A late write explains any differences, so it is reported instead.
            self.catch_up_to(now())?;
            warn_of_blocked_clients(&sides)?;
        }
        comparison?;
        self.replica.applier.check()?;
        let verdict = if allows_stale {
            "the target has the writes up to Ctrl-C, but may lack later ones"
        } else if verifies {
            "the cut-over is safe"
        } else {
            "the cut-over is safe by the key counts, but values were not compared"
        };
        let has_warned = left_behind::warn(&sides);
        let caveat = if has_warned { "; see the warnings about users and settings" } else { "" };
        let database = sides.target.database.map(|it| format!("/{it}")).unwrap_or_default();
        let line = format!("{verdict}{caveat}: point the clients at {}{database}", sides.target);
        // Ctrl-C also ends the reader of a pipe.
        writeln!(out, "{line}").unwrap_or_else(|_| print_line(&line));
        Ok(())
    }

    /// Applies writes until the writers have stopped, and no failover is under way.
    fn drain(&mut self) -> Result<(), FollowError> {
        self.replica.phase = Phase::Draining;
        let mut has_printed = false;
        loop {
            while !self.try_drain()? {}
            match self.check_only_master() {
                Err(FollowError::Promoted(_)) if has_printed => {}
                Err(cause @ FollowError::Promoted(_)) => {
                    print_line(&format!("{cause}: waiting until one master is demoted or stopped"));
                    has_printed = true;
                }
                // A demotion just before the check shows only in a later sample.
                Ok(()) if !self.try_drain()? => {}
                outcome => return outcome,
            }
        }
    }

    fn check_only_master(&self) -> Result<(), FollowError> {
        topology::check_none_promoted(&self.replica.sides(), self.replica.history().replicas)
    }

    /// Returns whether the writers have stopped. If so, compares the key counts, which finds keys
    /// that any node of the target has lost.
    fn try_drain(&mut self) -> Result<bool, FollowError> {
        let last_write_at = self.replica.last_client_write_at;
        self.catch_up_to(last_write_at + QUIET_TIME)?;
        // Keys keep expiring, so the source's counts before and after are bounds.
        let (before, target) = (self.replica.source_key_count(), self.replica.applier.key_count()?);
        self.catch_up_to(now())?;
        let source = self.replica.source_key_count();
        let is_quiet = self.replica.last_client_write_at == last_write_at;
        if is_quiet && !(source..=before).contains(&target) {
            self.replica.applier.check()?;
            return Err(FollowError::KeyCounts { expected: source, found: target });
        }
        Ok(is_quiet)
    }

    fn catch_up_to(&mut self, instant: Instant) -> Result<(), FollowError> {
        while self.replica.applied_until().is_none_or(|applied| applied < instant) {
            self.step()?;
        }
        Ok(())
    }

    fn step(&mut self) -> Result<(), FollowError> {
        self.replica.step()?;
        if self.is_in_sync() {
            self.replica.update_libraries()?;
        }
        let state = match self.replica.phase {
            Phase::Following => "",
            Phase::Draining => ", waiting for the writers to stop",
            Phase::Stopping | Phase::Finished => return Ok(()),
        };
        if let Some(lag) = self.lag() {
            if let Some(warning) = self.trend.observe(now(), lag) {
                print_line(&warning);
            }
            let (lag, count) = (lag.as_secs_f32(), self.replica.applier.write_count);
            self.status.update(|| {
                let write = self.replica.delaying_write.as_ref().map(|it| format!(" (last: {it})"));
                format!(
                    "lag {lag:.1} s, {count} writes applied{state}{}",
                    write.unwrap_or_default()
                )
            });
        }
        Ok(())
    }

    fn lag(&self) -> Option<Duration> {
        self.replica.applied_until().map(|instant| now() - instant)
    }

    fn is_in_sync(&self) -> bool {
        self.lag().is_some_and(|lag| lag < SYNC_LAG_MAX)
    }
}

/// An idle worker writes nothing, but it would run a delayed job that the target has too.
fn warn_of_blocked_clients(sides: &Sides) -> Result<(), FollowError> {
    let masters = sides.open_source()?.nodes;
    let count = masters.iter().filter_map(|(_, info)| info.blocked_client_count()).sum();
    if count > 0 {
        let clients = count_phrase(count, "blocked client", "blocked clients");
        print_line(&format!(
            "warning: the source has {clients}: stop its workers, or jobs may run on both sides"
        ));
    }
    Ok(())
}
