//! Takes a backup: reads every shard's stream until all slots are scanned, and then makes the cut.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;
use std::time::Duration;

use piccolo_resp::value;
use piccolo_schema::ids::Slot;
use piccolo_store::slot_set::SlotSet;
use piccolo_wal::cluster_backup::file::Manifest;
use piccolo_wal::cluster_backup::message::{HOLD_LEASE, OVERFLOWED, Operation, Report};
use piccolo_wal::cluster_backup::piece::{Piece, PieceKind};

use super::node::Node;
use super::progress::PieceProgress;
use super::streams::Streams;
use super::writer::Writer;
use super::{BackupError, deferred};
use crate::deadline::{Deadline, pause};

/// Bounds the memory for replies, here and in the node that forwards them.
const CONCURRENT_READS_MAX: usize = 16;
const STARTS_PER_SLOT_MAX: u32 = 20;
const OVERFLOWS_PER_SLOT_MAX: u32 = 2;
/// The pause between two requests that wait for transactions or commits.
const CUT_POLL_INTERVAL: Duration = Duration::from_millis(1);
/// The pause between two reads while the next attempt at a cut is not due.
const IDLE_READ_INTERVAL: Duration = Duration::from_millis(20);
/// After a failed attempt, transactions run for this many times its duration.
const CUT_BACKOFF_FACTOR: u32 = 4;

/// A shard's latest report, and a slot by which requests reach the shard.
struct Shard {
    slot: Slot,
    report: Report,
}

struct Backup<'a> {
    node: &'a mut Node,
    path: &'a Path,
    allows_deferred_ttls: bool,
    writer: Writer<&'a File>,
    streams: Streams,
    /// By the ids of their streams.
    shards: BTreeMap<u64, Shard>,
    /// Every stream that a shard has reported, with a slot by which requests reach it.
    opened_streams: BTreeMap<u64, Slot>,
    progress: PieceProgress,
    /// Postponed whenever a scan advances.
    deadline: Deadline,
    starts: SlotStarts,
    overflow_counts: BTreeMap<Slot, u32>,
}

/// Writes a backup of the node's cluster to the empty `file`. `path` is for messages.
pub(crate) fn take(
    node: &mut Node,
    file: &File,
    path: &Path,
    allows_deferred_ttls: bool,
) -> Result<Manifest, BackupError> {
    let write_error = |error| BackupError::Write(path.into(), error);
    // Finds a missing permission before the scan.
    node.dump_libraries()?;
    let mut backup = Backup {
        deadline: Deadline::after(node.timeout),
        node,
        path,
        allows_deferred_ttls,
        writer: Writer::new(file).map_err(write_error)?,
        streams: Streams::default(),
        shards: BTreeMap::new(),
        opened_streams: BTreeMap::new(),
        progress: PieceProgress::start("reading", 0),
        starts: SlotStarts::default(),
        overflow_counts: BTreeMap::new(),
    };
    let libraries = backup.read_until_cut();
    if !matches!(libraries, Err(BackupError::Server(_))) {
        backup.close_streams();
    }
    let reports = || backup.shards.values().map(|shard| &shard.report);
    let mut manifest = Manifest {
        libraries: libraries?,
        time: reports().map(|it| it.time).min().unwrap_or_default(),
        key_count: reports().map(|it| it.key_count).sum(),
        blocks: BTreeMap::new(),
    };
    let copies = reports().flat_map(|it| it.slots.iter().map(|slot| (it.stream, slot)));
    backup.writer.finish(copies, &mut manifest).map_err(write_error)?;
    Ok(manifest)
}

impl Backup<'_> {
    /// Leaves the reports of a valid cut in `shards`, and returns the function libraries at it.
    fn read_until_cut(&mut self) -> Result<Vec<u8>, BackupError> {
        let (mut attempt, mut next_attempt) = (0, Deadline::after(Duration::ZERO));
        loop {
            self.read_all_shards()?;
            let is_scanned = self.shards.values().all(|shard| shard.report.pending == 0);
            if is_scanned && next_attempt.remaining().is_some() {
                pause(IDLE_READ_INTERVAL);
            } else if is_scanned {
                attempt += 1;
                let libraries = self.node.dump_libraries()?;
                let lease = Deadline::after(HOLD_LEASE);
                let is_cut = self.cut(attempt)?;
                let duration = HOLD_LEASE.saturating_sub(lease.remaining().unwrap_or_default());
                self.write_pieces()?;
                if is_cut && self.node.dump_libraries()? == libraries {
                    return Ok(libraries);
                }
                next_attempt = Deadline::after(CUT_BACKOFF_FACTOR * duration);
            }
            if self.deadline.remaining().is_none() {
                let no_cut = BackupError::NoCut(self.node.timeout.as_secs());
                return Err(if attempt > 0 { no_cut } else { BackupError::Overflow });
            }
        }
    }

    /// Reads from the known shards, and then from the leader of each slot that none has reported.
    fn read_all_shards(&mut self) -> Result<(), BackupError> {
        let (known, mut unreported) = (self.shard_slots(), SlotSet::all());
        self.shards.clear();
        for slots in known.chunks(CONCURRENT_READS_MAX) {
            self.read(slots, &mut unreported)?;
        }
        while let Some(slot) = unreported.first_from(0) {
            self.read(&[slot], &mut unreported)?;
        }
        self.progress.bar.set_total(self.shards.values().map(|it| it.report.slot_bytes).sum());
        Ok(())
    }

    fn read(&mut self, slots: &[Slot], unreported: &mut SlotSet) -> Result<(), BackupError> {
        for shard in self.request_reports(slots, (Operation::Read, 0))? {
            unreported.remove_all(&shard.report.slots);
            self.shards.insert(shard.report.stream, shard);
        }
        self.write_pieces()
    }

    /// One attempt at the cut. Nothing is written meanwhile, so a slow disk delays no transaction.
    fn cut(&mut self, attempt: u64) -> Result<bool, BackupError> {
        let cut = match self.run_phase((Operation::Hold, attempt))? {
            Some(_) => self.run_phase((Operation::Cut, attempt))?,
            None => None,
        };
        let released = self.run_phase((Operation::Release, attempt))?;
        let Some(cut) = released.and(cut) else { return Ok(false) };
        self.shards = cut.into_iter().map(|shard| (shard.report.stream, shard)).collect();
        Ok(true)
    }

    /// Sends a request to all shards, until none has anything pending. `None` if the attempt has
    /// failed: another shard answers, a slot is not in exactly one report, or the time is over.
    fn run_phase(&mut self, request: (Operation, u64)) -> Result<Option<Vec<Shard>>, BackupError> {
        let (slots, deadline) = (self.shard_slots(), Deadline::after(HOLD_LEASE));
        while deadline.remaining().is_some() {
            let shards = self.request_reports(&slots, request)?;
            let are_same = shards.iter().map(|it| &it.report.stream).eq(self.shards.keys());
            if !are_same || !has_each_slot_once(&shards) {
                break;
            }
            if shards.iter().all(|shard| shard.report.pending == 0) {
                return Ok(Some(shards));
            }
            pause(CUT_POLL_INTERVAL);
        }
        Ok(None)
    }

    /// The reports of these slots' shards. A shard whose stream has a gap or has overflowed is left
    /// out, and starts a new stream at its next request.
    fn request_reports(
        &mut self,
        slots: &[Slot],
        request: (Operation, u64),
    ) -> Result<Vec<Shard>, BackupError> {
        let mut shards = Vec::new();
        for (&slot, reply) in slots.iter().zip(self.node.call_slots(slots, request)?) {
            if reply == OVERFLOWED {
                let count = self.overflow_counts.entry(slot).or_default();
                *count += 1;
                if *count > OVERFLOWS_PER_SLOT_MAX {
                    return Err(BackupError::Overflow);
                }
                continue;
            }
            let report = value::bulk(&reply).and_then(Report::decode);
            let mut report = report.ok_or_else(|| BackupError::Malformed(self.node.name()))?;
            self.opened_streams.insert(report.stream, slot);
            if self.streams.receive(&mut report) {
                shards.push(Shard { slot, report });
            } else {
                self.node.call_slots(&[slot], (Operation::Close, report.stream))?;
            }
        }
        Ok(shards)
    }

    fn write_pieces(&mut self) -> Result<(), BackupError> {
        self.streams.take_pieces(|stream, piece| {
            let piece = piece.map_err(|_| BackupError::Malformed(self.node.name()))?;
            if piece.kind != PieceKind::Start && !self.allows_deferred_ttls {
                deferred::check(piece.records)?;
            }
            match piece.kind {
                PieceKind::Start => self.starts.add(&piece)?,
                PieceKind::Chunk => self.progress.advance(&piece),
                PieceKind::Change => {}
            }
            if piece.kind != PieceKind::Change {
                // The allowance lets a healthy cluster be backed up with `--wait 0`.
                self.deadline = Deadline::after(self.node.timeout + HOLD_LEASE);
            }
            self.writer.add(stream, &piece).map_err(|it| BackupError::Write(self.path.into(), it))
        })
    }

    /// Frees the streams at once. If that fails, they time out.
    fn close_streams(&mut self) {
        let close =
            |(id, slot): (&u64, &Slot)| self.node.request(*slot, (Operation::Close, *id), &[]);
        let requests: Vec<_> = self.opened_streams.iter().map(close).collect();
        self.node.clean_up(&requests);
    }

    fn shard_slots(&self) -> Vec<Slot> {
        self.shards.values().map(|shard| shard.slot).collect()
    }
}

fn has_each_slot_once(shards: &[Shard]) -> bool {
    let (mut missing, mut count) = (SlotSet::all(), 0);
    for Shard { report, .. } in shards {
        missing.remove_all(&report.slots);
        count += report.slots.len();
    }
    missing.is_empty() && count == usize::from(Slot::COUNT)
}

/// For each slot: its cluster and era when the backup began, and how often it has started.
#[derive(Default)]
struct SlotStarts(BTreeMap<Slot, (Vec<u8>, u32)>);

impl SlotStarts {
    fn add(&mut self, start: &Piece<'_>) -> Result<(), BackupError> {
        let (era, count) = self.0.entry(start.slot).or_insert_with(|| (start.records.to_vec(), 0));
        *count += 1;
        if era != start.records {
            Err(BackupError::Recovered(start.slot))
        } else if *count > STARTS_PER_SLOT_MAX {
            Err(BackupError::Restarts(start.slot))
        } else {
            Ok(())
        }
    }
}
