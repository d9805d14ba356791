//! Goes on reading after a backup's cut, and ends a file at each further cut.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::Path;
use std::time::Duration;

use piccolo_resp::value;
use piccolo_schema::ids::Slot;
use piccolo_schema::time::UnixMillis;
use piccolo_store::slot_set::SlotSet;
use piccolo_wal::cluster_backup::coordinated_cut::CutPlan;
use piccolo_wal::cluster_backup::message::HOLD_LEASE;

use super::{Attempt, Backup, PieceSink, Shard};
use crate::backup::node::Node;
use crate::backup::recording::segment::{Coverage, Link, Segment};
use crate::backup::sections::SectionKind;
use crate::backup::writer::Writer;
use crate::backup::{BackupError, cluster_state};
use crate::deadline::Deadline;
use crate::transfer::progress::print_line;
use crate::transfer::remote::socket::is_error;

/// Leaves time for the cut and a few failed attempts within a second.
const CUT_INTERVAL: Duration = Duration::from_millis(900);
/// A lease ends a hold only if a node fails or a slot moves during it.
pub(super) const LEASE_MIN: Duration = Duration::from_millis(200);
/// A lease is this many times the last hold, so that cuts also succeed with slow disks.
const LEASE_FACTOR: u32 = 3;

/// A complete file.
pub(in crate::backup) enum Finished {
    Backup(File),
    Segment(File, Segment),
}

pub(in crate::backup) struct Follower<'a> {
    backup: Backup<'a>,
    /// The file that `backup` is writing.
    file: File,
    lease: Duration,
    /// The users and settings, as read just before the last attempt at a cut.
    sections: Vec<(SectionKind, Vec<u8>)>,
    last_cut: Option<LastCut>,
}

struct LastCut {
    time: UnixMillis,
    libraries: Vec<u8>,
    sections: Vec<(SectionKind, Vec<u8>)>,
    copies: BTreeSet<(u64, Slot)>,
}

impl<'a> Follower<'a> {
    /// The backup goes to the empty `file`. `path` is for messages.
    pub(in crate::backup) fn start(
        node: &'a mut Node,
        file: File,
        path: &'a Path,
        allows_deferred_ttls: bool,
    ) -> Result<Self, BackupError> {
        let writer = file.try_clone().and_then(Writer::new);
        let writer = writer.map_err(|error| BackupError::Write(path.into(), error))?;
        let backup = Backup::start(node, writer, path, allows_deferred_ttls)?;
        let sections = cluster_state::read(backup.node)?;
        Ok(Self { backup, file, lease: LEASE_MIN, sections, last_cut: None })
    }

    /// Ends the current file at the next cut. Later changes go to the empty `next_file`.
    pub(in crate::backup) fn finish_file(
        &mut self,
        next_file: File,
    ) -> Result<Finished, BackupError> {
        let libraries = self.read_until_cut()?;
        let (path, backup) = (self.backup.path, &mut self.backup);
        let write_error = |error| BackupError::Write(path.into(), error);
        let (mut manifest, copies) = (backup.manifest(libraries.clone()), backup.copies());
        // The time is after all changes in the file, and grows even if a clock is set back.
        let times =
            backup.reports().map(|it| it.time).chain(self.last_cut.iter().map(|it| it.time));
        manifest.time = UnixMillis(times.max().unwrap_or_default().0 + 1);

        let next_writer = next_file.try_clone().and_then(Writer::new).map_err(write_error)?;
        let mut writer = std::mem::replace(&mut backup.writer, next_writer);
        let last = self.last_cut.replace(LastCut {
            time: manifest.time,
            libraries,
            sections: self.sections.clone(),
            copies: copies.iter().copied().collect(),
        });
        let earlier = last.as_ref().map_or(&[][..], |it| &it.sections);
        let mut has_changes = add_changed_sections(&mut writer, earlier, &self.sections);
        if let Some(last) = &last {
            let link = Link { from: last.time, restarted: backup.restarted_slots(last)? };
            writer.add_section(SectionKind::Recording, link.encode());
            if manifest.libraries == last.libraries {
                manifest.libraries.clear();
            }
            has_changes |= !link.restarted.is_empty() || !manifest.libraries.is_empty();
        }
        let flushed = backup.flushed;
        backup.begin_segment();
        backup.next_attempt = Deadline::after(CUT_INTERVAL);
        writer.finish(copies.into_iter(), &mut manifest).map_err(write_error)?;
        let file = std::mem::replace(&mut self.file, next_file);
        let Some(LastCut { time: from, .. }) = last else { return Ok(Finished::Backup(file)) };
        let (to, is_idle) = (manifest.time, !has_changes && manifest.blocks.is_empty());
        let coverage = if is_idle { Coverage::Idle } else { Coverage::between_cuts(from, to) };
        Ok(Finished::Segment(file, Segment { from, to, flushed, coverage }))
    }

    /// The time of the last cut.
    pub(in crate::backup) fn time(&self) -> UnixMillis {
        self.last_cut.as_ref().map(|it| it.time).unwrap_or_default()
    }

    /// Returns the function libraries at the cut.
    fn read_until_cut(&mut self) -> Result<Vec<u8>, BackupError> {
        let Self { backup, lease, sections, last_cut, .. } = self;
        loop {
            backup.deadline = Deadline::after(backup.node.timeout + HOLD_LEASE);
            let outcome = backup.read_until_cut(|backup| {
                if last_cut.is_none() {
                    backup.add_origin()?;
                }
                cluster_state::refresh(backup.node, sections)?;
                backup.coordinated_cut(lease)
            });
            match outcome {
                // The streams are intact, and a new full backup would need a cut too.
                Err(error @ BackupError::NoCut(_)) if last_cut.is_some() => {
                    print_line(&format!("warning: {error}; the recording has a gap"));
                }
                outcome => return outcome,
            }
        }
    }
}

impl Drop for Follower<'_> {
    fn drop(&mut self) {
        self.backup.close_streams();
    }
}

impl<S: PieceSink> Backup<'_, S> {
    /// One attempt at a cut, whose phases the node sends.
    pub(super) fn coordinated_cut(&mut self, lease: &mut Duration) -> Result<Attempt, BackupError> {
        let slots = self.shards.values().map(|shard| varying_slot(shard, self.attempt)).collect();
        let plan = CutPlan::new(*lease, slots);
        let expiry = Deadline::after(plan.lease);
        let reply = self.node.coordinate_cut(self.attempt, &plan)?;
        let hold = plan.lease.saturating_sub(expiry.remaining().unwrap_or_default());
        *lease = LEASE_MIN.max(LEASE_FACTOR * hold);

        let mut items = value::array_items(&reply).into_iter().flatten();
        let verdict = items.next().and_then(value::integer);
        let counts = verdict.ok_or_else(|| BackupError::Malformed(self.node.name()))? == 1;
        let answers = plan.slots.iter().copied().zip(items.map(Vec::from));
        let shards = self.receive_reports(answers.filter(|(_, answer)| !is_error(answer)))?;
        let is_complete = shards.iter().map(|it| &it.report.stream).eq(self.shards.keys());
        Ok(Attempt { shards: (counts && is_complete).then_some(shards), hold })
    }

    /// The slots that were scanned again since the `last` cut. All others continue their copies.
    fn restarted_slots(&self, last: &LastCut) -> Result<SlotSet, BackupError> {
        let mut restarted = SlotSet::default();
        for (stream, slot) in self.copies() {
            if self.starts.streams[usize::from(slot.number())].contains(&stream) {
                restarted.insert(slot);
            } else if !last.copies.contains(&(stream, slot)) {
                return Err(BackupError::Restarts(slot));
            }
        }
        Ok(restarted)
    }

    /// Drops the state that ends with a cut.
    pub(super) fn begin_segment(&mut self) {
        self.streams.retain(|id| self.shards.contains_key(id));
        self.opened_streams.retain(|id, _| self.shards.contains_key(id));
        self.starts.streams.iter_mut().for_each(Vec::clear);
        self.overflow_counts.clear();
        (self.progress, self.flushed) = Default::default();
    }
}

/// Returns whether any section has changed. One that has become unreadable is written empty.
fn add_changed_sections(
    writer: &mut Writer<File>,
    earlier: &[(SectionKind, Vec<u8>)],
    current: &[(SectionKind, Vec<u8>)],
) -> bool {
    for kind in cluster_state::KINDS {
        let [old, new] = [earlier, current].map(|all| all.iter().find(|it| it.0 == kind));
        if old != new {
            writer.add_section(kind, new.map(|it| it.1.clone()).unwrap_or_default());
        }
    }
    earlier != current
}

/// One of a shard's slots. If that slot moves during a hold, `Release` misses the shard, so it
/// should not always be the lowest, which may be the next to move.
fn varying_slot(shard: &Shard, attempt: u64) -> Slot {
    let start = Slot::of_hash((attempt as u16).wrapping_mul(0x9e37));
    shard.report.slots.first_from(start.number().into()).unwrap_or(shard.slot)
}
