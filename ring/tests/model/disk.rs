//! A node's WAL for one slot: what a shard logs around its group, and what a restart finds.

use piccolo_ring::group::{DiskMode, FsyncPoint, Group};
use piccolo_schema::ids::{Era, NodeId, Slot, Term, Version};
use piccolo_schema::slot_message::Config;

use crate::replica::Writes;

/// A safety rule of the group's caller. A model may break one, to show that it is needed.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum CallerRule {
    /// Replayed data is fsynced before it counts.
    FsyncAfterReplay,
    /// Nothing is acknowledged after the final fsync of a clean stop.
    NoAckAfterFinalFsync,
    /// The term of a dropped replica stays in the WAL.
    KeepDroppedTerm,
    /// A resumed node does not vote in a slot of which it has no replica.
    NoVoteWithoutReplica,
    /// A node resumes only if its earlier instance has stored its terms.
    ResumeOnlyWithTerms,
    /// An empty directory gets a new directory id.
    NewIdAfterWipe,
}

/// How an instance ends.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Stop {
    Clean,
    /// The disk keeps this many of the unsynced WAL entries.
    Crash {
        kept: u8,
    },
    /// The directory is emptied, against [`CallerRule::NewIdAfterWipe`].
    Wipe,
}

/// The disk of one node.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Disk {
    policy: DiskMode,
    broken_rule: Option<CallerRule>,
    /// The durable state, and the state after each unsynced entry.
    wal: Vec<Logged>,
    /// The running fsyncs, each with the last index of `wal` that it covers.
    fsyncs: Vec<(usize, FsyncPoint)>,
    pub(crate) is_stalled: bool,
    /// The WAL lacks a change, and takes only terms until the next checkpoint.
    is_unlogged: bool,
    /// This instance was told that an earlier one may have forgotten changes.
    is_after_crash: bool,
    /// The writes that a crash took from the WAL, where the policy allows acknowledging them.
    pub(crate) forgotten: Writes,
}

/// What the replay of a prefix of the WAL yields.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct Logged {
    term: (Era, Term),
    /// Zero if there is no active replica.
    last: Version,
    config: Config,
    entries: Writes,
}

impl Disk {
    pub(crate) fn new(policy: DiskMode, broken_rule: Option<CallerRule>) -> Self {
        Self {
            policy,
            broken_rule,
            wal: vec![Logged::default()],
            fsyncs: Vec::new(),
            is_stalled: false,
            is_unlogged: false,
            is_after_crash: false,
            forgotten: 0,
        }
    }

    pub(crate) fn obeys(&self, rule: CallerRule) -> bool {
        self.broken_rule != Some(rule)
    }

    pub(crate) fn mode(&self) -> DiskMode {
        if self.is_stalled || self.is_unlogged { DiskMode::Behind } else { self.policy }
    }

    pub(crate) fn logged_term(&self) -> (Era, Term) {
        self.latest().term
    }

    /// Logs the state after an event, and starts the fsync that the group has requested.
    pub(crate) fn log(
        &mut self,
        group: Option<&mut Group>,
        entries: Writes,
        dropped: Option<(Era, Term)>,
    ) {
        let Some(group) = group else {
            let term = dropped.max(Some(self.logged_term()));
            let term = term.filter(|_| self.obeys(CallerRule::KeepDroppedTerm)).unwrap_or_default();
            return self.append(Logged { term, ..Logged::default() });
        };
        let last = group.last();
        self.is_unlogged |= self.is_stalled && last != self.latest().last;
        if last != self.latest().last && !self.is_unlogged {
            let term = self.logged_term().max((group.era(), last.term));
            self.append(Logged { term, last, config: group.config().clone(), entries });
            self.forgotten &= !entries;
        }
        if group.take_fsync_request() {
            if self.obeys(CallerRule::ResumeOnlyWithTerms) {
                self.append(Logged { term: (group.era(), group.term()), ..self.latest().clone() });
            }
            self.fsyncs.push((self.wal.len() - 1, group.fsync_point(!self.is_unlogged)));
            self.fsyncs.dedup();
        }
    }

    pub(crate) fn can_finish_fsync(&self) -> bool {
        !self.is_stalled && !self.fsyncs.is_empty()
    }

    pub(crate) fn finish_fsync(&mut self) -> Option<FsyncPoint> {
        let (synced, point) = self.can_finish_fsync().then(|| self.fsyncs.remove(0))?;
        self.wal.drain(..synced);
        self.fsyncs.iter_mut().for_each(|(index, _)| *index -= synced);
        Some(point)
    }

    /// Ends a stall, or else resumes logging. In between, the disk is like a full one.
    pub(crate) fn repair(&mut self) {
        self.is_unlogged &= std::mem::take(&mut self.is_stalled);
    }

    /// The ways in which the instance can end now. The crashes also cover periodic fsyncs, of which
    /// the group is not told.
    pub(crate) fn stops(&self) -> impl Iterator<Item = Stop> {
        let crashes = (0..self.wal.len() as u8).map(|kept| Stop::Crash { kept });
        let wipe = (!self.obeys(CallerRule::NewIdAfterWipe)).then_some(Stop::Wipe);
        crashes.chain((!self.is_stalled).then_some(Stop::Clean)).chain(wipe)
    }

    /// Ends an instance. Its replica `is_incomplete` if it has not caught up since a crash.
    pub(crate) fn stop(&mut self, stop: Stop, is_incomplete: bool) {
        self.is_after_crash &= is_incomplete || self.is_unlogged;
        match stop {
            Stop::Clean if self.obeys(CallerRule::NoAckAfterFinalFsync) => {}
            Stop::Clean => self.wal.truncate(1),
            Stop::Wipe => self.wal = vec![Logged::default()],
            Stop::Crash { kept } => {
                let lost = self.wal.drain(usize::from(kept) + 1..);
                let lost = lost.fold(0, |writes, logged| writes | logged.entries);
                if self.policy == DiskMode::Periodic {
                    self.forgotten |= lost & !self.latest().entries;
                    self.is_after_crash = true;
                }
            }
        }
        if stop == Stop::Clean || self.obeys(CallerRule::FsyncAfterReplay) {
            self.wal.drain(..self.wal.len() - 1);
        }
        self.fsyncs.clear();
        (self.is_stalled, self.is_unlogged) = (false, false);
    }

    /// The replica that the instance `me` replays, and its entries.
    pub(crate) fn resume(&self, me: NodeId) -> Option<(Group, Writes)> {
        let Logged { term, last, config, entries } = self.latest().clone();
        let group = Group::from_disk(me, Slot::default(), term, last, config, self.is_after_crash);
        (last > Version::ZERO).then_some((group, entries))
    }

    fn latest(&self) -> &Logged {
        self.wal.last().unwrap()
    }

    fn append(&mut self, logged: Logged) {
        if logged != *self.latest() {
            self.wal.push(logged);
        }
    }
}
