//! Takes a backup: reads every shard's stream until all slots are scanned, and then makes the cut.

pub(super) mod follow;
pub(crate) mod watch;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::time::Duration;

use piccolo_resp::value;
use piccolo_schema::ids::Slot;
use piccolo_store::slot_set::SlotSet;
use piccolo_wal::cluster_backup::coordinated_cut::has_each_slot_once;
use piccolo_wal::cluster_backup::file::Manifest;
use piccolo_wal::cluster_backup::message::{HOLD_LEASE, OVERFLOWED, Operation, Report};
use piccolo_wal::cluster_backup::piece::{Piece, PieceKind};

use super::node::Node;
use super::origin::Origin;
use super::progress::PieceProgress;
use super::recording::segment::FlushedDatabases;
use super::sections::SectionKind;
use super::streams::Streams;
use super::writer::Writer;
use super::{BackupError, deferred};
use crate::deadline::{Deadline, pause};

/// Bounds the memory for replies, here and in the node that forwards them.
const CONCURRENT_READS_MAX: usize = 16;
const STARTS_PER_SLOT_MAX: usize = 20;
const OVERFLOWS_PER_SLOT_MAX: u32 = 2;
/// The pause between two requests that wait for transactions or commits.
const CUT_POLL_INTERVAL: Duration = Duration::from_millis(1);
/// The pause between two reads while the next attempt at a cut is not due.
const IDLE_READ_INTERVAL: Duration = Duration::from_millis(100);
/// After a failed attempt, transactions run for this many times its duration.
const CUT_BACKOFF_FACTOR: u32 = 4;

/// A shard's latest report, and a slot by which requests reach the shard.
struct Shard {
    slot: Slot,
    report: Report,
}

/// The outcome of an attempt at a cut.
struct Attempt {
    /// The replies to `Cut`, if the attempt counts.
    shards: Option<Vec<Shard>>,
    /// How long commits may have been held.
    hold: Duration,
}

/// Receives the pieces of all shards' streams.
pub(crate) trait PieceSink {
    /// Fails with `InvalidData` if the records are malformed.
    fn add_piece(&mut self, stream: u64, piece: &Piece<'_>) -> io::Result<()>;
}

impl PieceSink for Writer<File> {
    fn add_piece(&mut self, stream: u64, piece: &Piece<'_>) -> io::Result<()> {
        self.add(stream, piece)
    }
}

struct Backup<'a, S = Writer<File>> {
    node: &'a mut Node,
    path: &'a Path,
    allows_deferred_ttls: bool,
    writer: S,
    streams: Streams,
    /// By the ids of their streams.
    shards: BTreeMap<u64, Shard>,
    /// Every stream that a shard has reported, with a slot by which requests reach it.
    opened_streams: BTreeMap<u64, Slot>,
    /// `None` after the first cut.
    progress: Option<PieceProgress>,
    /// Postponed whenever a scan advances.
    deadline: Deadline,
    starts: SlotStarts,
    overflow_counts: BTreeMap<Slot, u32>,
    /// Since the last cut.
    flushed: FlushedDatabases,
    attempt: u64,
    next_attempt: Deadline,
}

/// Writes a backup of the node's cluster to the empty `file`. `path` is for messages.
pub(crate) fn take(
    node: &mut Node,
    file: &File,
    path: &Path,
    allows_deferred_ttls: bool,
    sections: Vec<(SectionKind, Vec<u8>)>,
) -> Result<Manifest, BackupError> {
    let writer = file.try_clone().and_then(Writer::new);
    let writer = writer.map_err(|error| BackupError::Write(path.into(), error))?;
    let mut backup = Backup::start(node, writer, path, allows_deferred_ttls)?;
    for (kind, bytes) in sections {
        backup.writer.add_section(kind, bytes);
    }
    let libraries = backup.read_until_cut(|it| it.add_origin().and_then(|()| it.cut()));
    if !matches!(libraries, Err(BackupError::Server(_))) {
        backup.close_streams();
    }
    let (mut manifest, copies) = (backup.manifest(libraries?), backup.copies());
    let finished = backup.writer.finish(copies.into_iter(), &mut manifest);
    finished.map(|()| manifest).map_err(|error| BackupError::Write(path.into(), error))
}

impl Backup<'_> {
    /// Comes between the scan and the cut, which fails if the cluster was replaced meanwhile.
    fn add_origin(&mut self) -> Result<(), BackupError> {
        let eras: Vec<u8> = self.starts.eras.iter().flatten().flatten().copied().collect();
        let history = rapidhash::v3::rapidhash_v3(&eras) as u32;
        let origin = Origin { history, cluster: self.node.cluster()? };
        self.writer.add_section(SectionKind::Origin, origin.encode());
        Ok(())
    }
}

impl<'a, S: PieceSink> Backup<'a, S> {
    fn start(
        node: &'a mut Node,
        writer: S,
        path: &'a Path,
        allows_deferred_ttls: bool,
    ) -> Result<Self, BackupError> {
        // Finds a missing permission before the scan.
        node.dump_libraries()?;
        Ok(Self {
            deadline: Deadline::after(node.timeout),
            progress: node.shows_progress().then(|| PieceProgress::start("reading", 0)),
            node,
            path,
            allows_deferred_ttls,
            writer,
            streams: Streams::default(),
            shards: BTreeMap::new(),
            opened_streams: BTreeMap::new(),
            starts: SlotStarts::new(),
            overflow_counts: BTreeMap::new(),
            flushed: FlushedDatabases::default(),
            attempt: 0,
            next_attempt: Deadline::after(Duration::ZERO),
        })
    }

    /// Leaves the reports of a valid cut in `shards`, and returns the function libraries at it.
    fn read_until_cut(
        &mut self,
        mut cut: impl FnMut(&mut Self) -> Result<Attempt, BackupError>,
    ) -> Result<Vec<u8>, BackupError> {
        let earlier_attempts = self.attempt;
        loop {
            self.read_all_shards()?;
            let is_scanned = self.shards.values().all(|shard| shard.report.pending == 0);
            if is_scanned && let Some(remaining) = self.next_attempt.remaining() {
                pause(remaining.min(IDLE_READ_INTERVAL));
            } else if is_scanned {
                self.attempt += 1;
                let libraries = self.node.dump_libraries()?;
                let Attempt { shards, hold } = cut(self)?;
                self.next_attempt = Deadline::after(CUT_BACKOFF_FACTOR * hold);
                self.write_pieces()?;
                if let Some(shards) = shards
                    && self.node.dump_libraries()? == libraries
                {
                    self.shards = shards.into_iter().map(|it| (it.report.stream, it)).collect();
                    return Ok(libraries);
                }
            }
            if self.deadline.remaining().is_none() {
                let no_cut = BackupError::NoCut(self.node.timeout.as_secs());
                let keeps_up = is_scanned || self.attempt > earlier_attempts;
                return Err(if keeps_up { no_cut } else { BackupError::Overflow });
            }
        }
    }

    /// The manifest of the last cut, without blocks.
    fn manifest(&self, libraries: Vec<u8>) -> Manifest {
        Manifest {
            libraries,
            time: self.reports().map(|it| it.time).min().unwrap_or_default(),
            key_count: self.reports().map(|it| it.key_count).sum(),
            blocks: BTreeMap::new(),
        }
    }

    /// Each slot, with the stream whose copy of it counts at the last cut.
    fn copies(&self) -> Vec<(u64, Slot)> {
        self.reports().flat_map(|it| it.slots.iter().map(|slot| (it.stream, slot))).collect()
    }

    fn reports(&self) -> impl Iterator<Item = &Report> {
        self.shards.values().map(|shard| &shard.report)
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
        if let Some(progress) = &mut self.progress {
            progress.bar.set_total(self.shards.values().map(|it| it.report.slot_bytes).sum());
        }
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
    fn cut(&mut self) -> Result<Attempt, BackupError> {
        let (attempt, lease) = (self.attempt, Deadline::after(HOLD_LEASE));
        let cut = match self.run_phase((Operation::Hold, attempt))? {
            Some(_) => self.run_phase((Operation::Cut, attempt))?,
            None => None,
        };
        let released = self.run_phase((Operation::Release, attempt))?;
        let hold = HOLD_LEASE.saturating_sub(lease.remaining().unwrap_or_default());
        Ok(Attempt { shards: released.and(cut), hold })
    }

    /// Sends a request to all shards, until none has anything pending. `None` if the attempt has
    /// failed: another shard answers, a slot is not in exactly one report, or the time is over.
    fn run_phase(&mut self, request: (Operation, u64)) -> Result<Option<Vec<Shard>>, BackupError> {
        let (slots, deadline) = (self.shard_slots(), Deadline::after(HOLD_LEASE));
        while deadline.remaining().is_some() {
            let shards = self.request_reports(&slots, request)?;
            let are_same = shards.iter().map(|it| &it.report.stream).eq(self.shards.keys());
            if !are_same || !has_each_slot_once(shards.iter().map(|it| &it.report)) {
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
        let replies = self.node.call_slots(slots, request)?;
        self.receive_reports(slots.iter().copied().zip(replies))
    }

    fn receive_reports(
        &mut self,
        replies: impl Iterator<Item = (Slot, Vec<u8>)>,
    ) -> Result<Vec<Shard>, BackupError> {
        let mut shards = Vec::new();
        for (slot, reply) in replies {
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
                PieceKind::Start => self.starts.add(stream, &piece)?,
                PieceKind::Chunk => self.progress.iter_mut().for_each(|it| it.advance(&piece)),
                PieceKind::Change => self.flushed.observe(piece.records),
            }
            if piece.kind != PieceKind::Change {
                // The allowance lets a healthy cluster be backed up with `--wait 0`.
                self.deadline = Deadline::after(self.node.timeout + HOLD_LEASE);
            }
            self.writer.add_piece(stream, &piece).map_err(|error| match error.kind() {
                ErrorKind::InvalidData => BackupError::Malformed(self.node.name()),
                _ => BackupError::Write(self.path.into(), error),
            })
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

/// By slot number. With maps, a backup of few keys would spend most of its time here.
struct SlotStarts {
    /// Each slot's cluster and era when the backup began.
    eras: Vec<Option<Vec<u8>>>,
    /// The streams in which each slot has started since the last cut.
    streams: Vec<Vec<u64>>,
    accepts_new_eras: bool,
}

impl SlotStarts {
    fn new() -> Self {
        let count = Slot::COUNT.into();
        Self { eras: vec![None; count], streams: vec![Vec::new(); count], accepts_new_eras: false }
    }

    fn add(&mut self, stream: u64, start: &Piece<'_>) -> Result<(), BackupError> {
        let index = usize::from(start.slot.number());
        let era = self.eras[index].get_or_insert_with(|| start.records.to_vec());
        let streams = &mut self.streams[index];
        streams.push(stream);
        if era != start.records && !self.accepts_new_eras {
            Err(BackupError::Recovered(start.slot))
        } else if streams.len() > STARTS_PER_SLOT_MAX {
            Err(BackupError::Restarts(start.slot))
        } else {
            Ok(())
        }
    }
}
