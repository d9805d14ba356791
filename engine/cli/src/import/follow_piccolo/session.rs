//! The rounds of a move, until the source is read-only and the target has all its writes.

use std::collections::BTreeSet;
use std::time::Duration;

use piccolo_resp::value;
use piccolo_text::plural::count_phrase;
use piccolo_wal::cluster_backup::message::READ_ONLY_QUERY;

use super::absent_members::AbsentMembers;
use super::audit::Audit;
use super::changes::{Batch, Changes};
use super::copier::Copier;
use super::libraries::Libraries;
use super::status::Status;
use super::tracking::Tracking;
use super::{Options, marks, now, preflight};
use crate::deadline::{Deadline, pause};
use crate::import::error::FollowError;
use crate::import::follow::UNANSWERED_WRITE_TIME_MAX;
use crate::import::sides::{Databases, Sides};
use crate::import::target_cluster::lock::TargetLock;
use crate::import::verify::have_metadata;
use crate::transfer::error::ImportError;
use crate::transfer::progress::{Progress, print_line};
use crate::transfer::remote::bulk::database_size;
use crate::transfer::remote::info::Info;

/// Each round makes a cut, which delays the source's transactions across slots.
const ROUND_INTERVAL: Duration = Duration::from_millis(500);
/// Between two rounds. This bounds the number of keys that wait for a second comparison.
const SCAN_TIME_MAX: Duration = Duration::from_secs(2);
/// While the setting is off, the query is answered at once.
const SLOW_QUERY_TIME: Duration = Duration::from_millis(900);
const READ_ONLY_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The target may change while the last checks wait for the source, so a longer wait repeats them.
const SOURCE_WAIT_MAX: Duration = Duration::from_millis(250);
/// The source may always be that slow.
const LAST_CHECK_ATTEMPTS_MAX: u32 = 4;
/// With more repairs than this, for longer than `--wait`, a cut-over fails. A Piccolo target causes
/// one each second until it has noticed a node's failure.
const REPAIRS_PER_CUT_OVER_MAX: u32 = 30;

pub(super) struct Session<'a> {
    sides: &'a Sides,
    options: Options,
    /// The source's `INFO` at the start.
    pub(super) source_info: Info,
    lock: TargetLock,
    pub(super) copier: Copier,
    audit: Audit,
    libraries: Libraries,
    status: Status,
    /// `None` if the target refuses it.
    tracking: Option<Tracking>,
    /// The target's `INFO`, and the number of the socket that writes, at the last check.
    baseline: (Info, u64),
    /// Whether the target's counter or its tracking shows every eviction.
    notices_evictions: bool,
    /// The target's flushes and swaps. Tracking reports no `SWAPDB`.
    database_change_count: u64,
    /// The source's number for the time in which it is read-only.
    read_only_period: Option<i64>,
    /// The setting is on, but the source cannot confirm it for all slots.
    is_read_only_pending: bool,
    /// The setting was on when the latest round began.
    is_cutting_over: bool,
    /// How many repairs this cut-over has started, and `--wait` after the first of them.
    repairs_in_cut_over: Option<(u32, Deadline)>,
    absent_members: AbsentMembers,
}

impl<'a> Session<'a> {
    pub(super) fn new(
        sides: &'a Sides,
        options: Options,
        lock: TargetLock,
        mut copier: Copier,
    ) -> Result<Self, ImportError> {
        let target = &mut copier.target.connection;
        let audit = Audit::new(have_metadata(&mut copier.source, target)?);
        let baseline = (Info::fetch(target)?, target.socket_count);
        let database_change_count = Info::fetch_database_change_count(target)?;
        let source_info = Info::fetch(&mut copier.source)?;
        let (libraries, status) = (Libraries::default(), Status::new());
        let mut session = Self {
            sides,
            options,
            source_info,
            lock,
            copier,
            audit,
            libraries,
            status,
            tracking: None,
            baseline,
            notices_evictions: false,
            database_change_count,
            read_only_period: None,
            is_read_only_pending: false,
            is_cutting_over: false,
            repairs_in_cut_over: None,
            absent_members: AbsentMembers::default(),
        };
        session.start_tracking()?;
        // Again, since only later keys of other clients are reported.
        sides.check_target_is_empty(&mut session.copier.target.connection, &session.baseline.0)?;
        Ok(session)
    }

    /// Returns the number of keys of the source at the cut-over.
    pub(super) fn run(&mut self) -> Result<u64, FollowError> {
        let changes = Changes::start(self.sides, self.source_info.is_cache());
        loop {
            let (start, period) = (now(), self.query_read_only()?);
            let begins_cut_over = self.set_read_only_period(period);
            self.check_absent_members()?;
            let batch = changes.next_batch(|| self.status.check_signals())?;
            let key_count = batch.cut.key_count;
            self.copy_batch(batch)?;
            let copy_time = now() - start;
            if begins_cut_over && self.tracking.is_none() {
                self.start_repair(Duration::ZERO)?;
            }
            self.audit.check_suspects(&mut self.copier)?;
            self.scan(Deadline::after(copy_time.clamp(ROUND_INTERVAL, SCAN_TIME_MAX)))?;
            self.check_target()?;
            if period.is_some() && self.is_complete() && self.confirm_end(&changes)? {
                self.status.remove();
                return Ok(key_count);
            }
            self.status.show(
                &self.audit,
                &self.copier.large_keys,
                copy_time,
                self.tracking.is_some(),
            );
            self.await_round(Deadline::after(ROUND_INTERVAL.saturating_sub(now() - start)))?;
        }
    }

    /// Checks both sides once more, and returns whether the move has ended.
    fn confirm_end(&mut self, changes: &Changes) -> Result<bool, FollowError> {
        // Only a cut reports that the source has lost writes while it was being read.
        let batch = changes.next_batch(|| self.status.check_signals())?;
        // A cache reports that as a new scan. A key may have been lost while it was half copied.
        if self.source_info.is_cache() && batch.databases_with_unmarked_deletions != 0 {
            return self.copy_batch(batch).map(|()| false);
        }
        for _ in 0..LAST_CHECK_ATTEMPTS_MAX {
            // Tracking does not cover libraries.
            self.libraries.copied = None;
            self.libraries.update(batch.cut.libraries.clone(), &mut self.copier.target)?;
            let (comparison_time, start) = (self.check_target()?, now());
            if !self.is_complete() || self.query_read_only()? != self.read_only_period {
                return self.copy_batch(batch).map(|()| false);
            }
            if comparison_time + (now() - start) <= SOURCE_WAIT_MAX {
                break;
            }
        }
        Ok(true)
    }

    /// Whether nothing is left to copy or to compare.
    fn is_complete(&self) -> bool {
        self.audit.is_complete() && self.libraries.copied.is_some()
    }

    /// `Some` once no leader of the source can execute a write.
    fn query_read_only(&mut self) -> Result<Option<i64>, ImportError> {
        let (source, patience) = (&mut self.copier.source, Deadline::after(SLOW_QUERY_TIME));
        let reply = source.call(&[b"PICCOLO.BACKUP", READ_ONLY_QUERY[0], READ_ONLY_QUERY[1]])?;
        match value::integer(&reply) {
            Some(period @ 1..) => {
                self.is_read_only_pending = false;
                Ok(Some(period))
            }
            Some(_) => {
                let is_pending =
                    patience.remaining().is_none() && Info::fetch(source)?.is_read_only();
                if !std::mem::replace(&mut self.is_read_only_pending, is_pending) && is_pending {
                    print_line(
                        "waiting until all of the source is read-only: if that lasts, look for \
                         failed nodes or disks in `piccolo status`",
                    );
                }
                Ok(None)
            }
            None => Err(source.unexpected_reply_error(&reply)),
        }
    }

    fn check_absent_members(&mut self) -> Result<(), FollowError> {
        if self.is_read_only_pending {
            return self.absent_members.check(&mut self.copier.source, self.sides.timeout);
        }
        self.absent_members = AbsentMembers::default();
        Ok(())
    }

    /// Returns whether a cut-over has begun.
    fn set_read_only_period(&mut self, period: Option<i64>) -> bool {
        let is_cutting_over = period.is_some() || self.is_read_only_pending;
        if std::mem::replace(&mut self.is_cutting_over, is_cutting_over) && !is_cutting_over {
            print_line("the source accepts writes again: the cut-over is canceled");
        }
        if std::mem::replace(&mut self.read_only_period, period) == period {
            return false;
        }
        self.repairs_in_cut_over = None;
        if period.is_some() {
            print_line("the source is read-only: copying the last changes");
        }
        period.is_some()
    }

    fn await_round(&mut self, due: Deadline) -> Result<(), FollowError> {
        while due.remaining().is_some() && self.read_only_period.is_none() {
            self.status.check_signals()?;
            if self.query_read_only()?.is_some() {
                return Ok(());
            }
            pause(READ_ONLY_POLL_INTERVAL);
        }
        if self.read_only_period.is_some() {
            pause(READ_ONLY_POLL_INTERVAL);
        }
        self.status.check_signals()
    }

    fn copy_batch(&mut self, mut batch: Batch) -> Result<(), FollowError> {
        let Self { sides, copier, audit, status, .. } = self;
        self.libraries.update(batch.cut.libraries, &mut copier.target)?;
        let unmarked = batch.databases_with_unmarked_deletions;
        copier.large_keys.forget(unmarked);
        audit
            .start_deletions(copier.databases.iter().copied().filter(|it| unmarked >> it & 1 == 1));

        let mut progress = Progress::start("copying", batch.mark_count);
        let mut on_progress = |keys| {
            progress.advance(keys, keys as u64);
            status.check_signals()
        };
        let mut skipped_databases = BTreeSet::new();
        for _ in 0..batch.mark_count {
            let (key, part) = marks::read(&mut batch.marks).map_err(FollowError::TemporaryFile)?;
            if sides.databases().target_of(key.0).is_some() {
                audit.on_mark(&key, copier);
                copier.mark(key, part);
            } else if sides.implies_database() {
                skipped_databases.insert(key.0);
            }
            if copier.is_full() {
                copier.copy(&mut on_progress)?;
            }
        }
        for key in copier.large_keys.due(self.read_only_period.is_some()) {
            copier.mark_for_copy(key);
        }
        copier.copy(&mut on_progress)?;
        copier.check_all_fit()?;
        if std::mem::take(&mut copier.is_first_copy) && self.options.verifies {
            audit.start_comparison(&copier.databases);
        }
        self.check_are_empty(skipped_databases)
    }

    /// Fails if these databases of the source, which the operator has not excluded, have keys.
    fn check_are_empty(&mut self, databases: BTreeSet<u64>) -> Result<(), FollowError> {
        for database in databases {
            self.copier.source.select(database);
            if database_size(&mut self.copier.source)? > 0 {
                return Err(unmet(&self.sides.skipped_database_error()));
            }
        }
        Ok(())
    }

    fn scan(&mut self, end: Deadline) -> Result<(), FollowError> {
        loop {
            let has_scanned = self.audit.scan_page(&mut self.copier)?;
            self.copier.copy(&mut |_| self.status.check_signals())?;
            self.status.check_signals()?;
            if !has_scanned || end.remaining().is_none() {
                break;
            }
        }
        if let Some(count) = self.audit.finish_repair() {
            print_line(&format!(
                "compared all keys, and copied {} again",
                count_phrase(count, "key", "keys")
            ));
        }
        self.copier.check_all_fit()
    }

    fn check_source_and_clocks(&mut self) -> Result<(), FollowError> {
        let source = Info::fetch_server(&mut self.copier.source)?;
        if source.is_in_other_cluster_than(&self.source_info) {
            let why = "the source's address leads to another cluster, or its keys were lost";
            return Err(FollowError::Diverged(why.into()));
        }
        self.copier.check_clocks()
    }

    /// The target's `INFO`, if it still passes the checks of the start.
    fn fetch_checked_target_info(&mut self) -> Result<Info, FollowError> {
        let target = &mut self.copier.target.connection;
        let mut info = Info::fetch(target)?;
        // Its master would replace its keys.
        if info.is_replica() {
            preflight::await_master(target)?;
            info = Info::fetch(target)?;
        }
        preflight::check_target_server(&target.address, &info, &self.source_info)
            .map_err(|it| unmet(&it))?;
        self.check_evictions_are_noticed(&info).map_err(|it| unmet(&it))?;
        Ok(info)
    }

    fn check_evictions_are_noticed(&self, target: &Info) -> Result<(), ImportError> {
        if target.may_evict() && !self.notices_evictions {
            let why = "could evict keys unnoticed: set its maxmemory-policy to noeviction, or \
                       allow CLIENT TRACKING there, without a load balancer";
            return Err(self.copier.target.connection.address.unusable_error(why));
        }
        Ok(())
    }

    /// Looks for changes that the target has had since the last call, other than the import's.
    /// Returns how long it has taken to compare the reported keys with the source's.
    fn check_target(&mut self) -> Result<Duration, FollowError> {
        self.check_source_and_clocks()?;
        self.lock.renew(&mut self.copier.target.connection)?;
        let names = self.tracking.as_mut().map_or(Some(BTreeSet::new()), Tracking::take);
        let info = self.fetch_checked_target_info()?;
        let (baseline, socket) = &self.baseline;
        let is_same_process = info.run_id() == baseline.run_id();
        if is_same_process && info.has_evicted_since(baseline) {
            return Err(FollowError::Evicted);
        }
        let (was_reset, socket, start) = (info.was_reset_since(baseline), *socket, now());
        if let Some(names) = &names {
            for database in self.databases(&info) {
                let keys: Vec<_> = names.iter().map(|name| (database, name.clone())).collect();
                self.audit.check_reported(&mut self.copier, &keys)?;
            }
        }
        let comparison_time = now() - start;
        let count = Info::fetch_database_change_count(&mut self.copier.target.connection)?;
        let has_changed_databases =
            std::mem::replace(&mut self.database_change_count, count) != count;
        // A proxy may keep the socket open while it replaces the server.
        let has_reconnected =
            self.copier.target.connection.socket_count != socket || !is_same_process;
        let cause = if has_reconnected {
            "the connection to the target was lost"
        } else if was_reset {
            "the target's statistics were reset, which may hide an eviction or a SWAPDB"
        } else if has_changed_databases {
            "the target's count of FLUSHDB, FLUSHALL and SWAPDB calls has changed"
        } else if names.is_none() {
            "the target may have changed any key, as after FLUSHDB, many writes or a node's failure"
        } else {
            self.baseline.0 = info;
            return Ok(comparison_time);
        };
        print_line(&format!("{cause}: comparing all keys"));
        self.count_repair()?;
        // A write of the lost connection may still be on its way.
        let may_be_late = has_reconnected && (is_same_process || info.is_piccolo());
        let target = &mut self.copier.target.connection;
        self.baseline = (Info::fetch(target)?, target.socket_count);
        self.start_tracking()?;
        self.libraries.copied = None;
        self.start_repair(if may_be_late { UNANSWERED_WRITE_TIME_MAX } else { Duration::ZERO })?;
        Ok(comparison_time)
    }

    /// Fails a cut-over that would otherwise keep the writers waiting forever.
    fn count_repair(&mut self) -> Result<(), FollowError> {
        if self.read_only_period.is_some() {
            let first = (0, Deadline::after(self.sides.timeout));
            let (count, deadline) = self.repairs_in_cut_over.get_or_insert(first);
            *count += 1;
            if *count > REPAIRS_PER_CUT_OVER_MAX && deadline.remaining().is_none() {
                return Err(FollowError::TargetKeepsChanging);
            }
        }
        Ok(())
    }

    fn start_tracking(&mut self) -> Result<(), ImportError> {
        let (target, info) = (&mut self.copier.target.connection, &self.baseline.0);
        let mut start = || Tracking::start(target, info, self.sides.timeout);
        let tracking = match start() {
            // The target also refuses tracking if the new subscriber has just been disconnected.
            Err(ImportError::Refused(..)) => start(),
            result => result,
        };
        // A node's INFO counts only its own evictions.
        self.notices_evictions = !info.is_piccolo() || tracking.is_ok();
        self.check_evictions_are_noticed(&self.baseline.0)?;
        if let Err(error) = &tracking {
            print_line(&format!(
                "warning: without CLIENT TRACKING, the cut-over compares all keys, and takes \
                 longer: {error}"
            ));
        }
        self.tracking = tracking.ok();
        Ok(())
    }

    fn start_repair(&mut self, delay: Duration) -> Result<(), ImportError> {
        let info = Info::fetch(&mut self.copier.target.connection)?;
        self.audit.start_repair(&self.databases(&info), Deadline::after(delay));
        Ok(())
    }

    /// The source's numbers of the databases that may have keys at the target.
    fn databases(&self, target: &Info) -> BTreeSet<u64> {
        let listed = target.key_counts_by_database().filter(|it| it.1 > 0);
        let selected = listed.filter_map(|(number, _)| match self.sides.databases() {
            Databases::All => (number < self.source_info.database_count() as u64).then_some(number),
            Databases::One { source, target } => (number == target).then_some(source),
        });
        selected.chain(self.copier.databases.iter().copied()).collect()
    }
}

/// A check of the start that fails later is no usage error, since the target has been written to.
fn unmet(check: &ImportError) -> FollowError {
    FollowError::Diverged(check.to_string())
}
