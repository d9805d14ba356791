//! Sends the slots of a backup to their leaders, until each confirms that it has its slot.

use std::ops::ControlFlow::{Break, Continue};

use piccolo_resp::value;
use piccolo_schema::ids::Slot;
use piccolo_store::slot_set::SlotSet;
use piccolo_wal::cluster_backup::file::Manifest;
use piccolo_wal::cluster_backup::message::{DONE, END_RESTORE, MISSING, OCCUPIED, Operation};

use super::BackupError;
use super::node::Node;
use super::parts::{BATCH_REQUESTS_MAX, Batch, Splitter};
use super::relocate::Relocated;
use crate::transfer::progress::print_line;
use crate::transfer::remote::socket::Request;

pub(super) const PASSES_MAX: usize = 20;

/// Checks that the target is empty.
pub(super) fn check_empty(node: &mut Node) -> Result<(), BackupError> {
    if find_missing(node, &Slot::all().collect::<Vec<_>>())?.is_none() {
        return Err(BackupError::NotEmpty(
            node.name(),
            "keys, so add --keep-existing or --replace",
        ));
    }
    Ok(())
}

pub(super) fn load_libraries(node: &mut Node, manifest: &Manifest) -> Result<(), BackupError> {
    if node.dump_libraries()? == manifest.libraries {
        return Ok(());
    }
    let libraries = node.call(&[b"FUNCTION", b"LIST"])?;
    if value::array_items(&libraries).is_none_or(|mut it| it.next().is_some()) {
        let what = "other function libraries, which FUNCTION FLUSH would delete";
        return Err(BackupError::NotEmpty(node.name(), what));
    }
    send_libraries(node, &manifest.libraries)
}

/// Loads the libraries of a dump, in place of those with the same names.
pub(super) fn send_libraries(node: &mut Node, dump: &[u8]) -> Result<(), BackupError> {
    if dump.len() > node.payload_bytes_max()? {
        return Err(BackupError::LongLibraries(node.name(), dump.len() / 1024 + 2));
    }
    node.call(&[b"FUNCTION", b"RESTORE", dump, b"REPLACE"]).map(drop)
}

/// Writes all slots, and again those that a failover has interrupted or a node has lost.
pub(super) fn write_slots(
    node: &mut Node,
    manifest: &Manifest,
    backup: &Relocated<'_>,
) -> Result<(), BackupError> {
    let all: Vec<_> = Slot::all().filter(|slot| backup.bytes(*slot) > 0).collect();
    let mut missing = all.clone();
    for _ in 0..PASSES_MAX {
        let mut splitter = Splitter::start(backup, &missing, node.payload_bytes_max()?);
        let (batch, interrupted, locked) = Default::default();
        let mut sender = Sender { node, batch, interrupted, locked };
        let sent = missing.iter().try_for_each(|it| sender.send_slot(&mut splitter, *it));
        sent.and_then(|()| sender.flush()).inspect_err(|_| sender.abort())?;
        // A node may have lost them too.
        load_libraries(node, manifest)?;
        missing = find_missing(node, &all)?.ok_or_else(|| BackupError::Written(node.name()))?;
        if missing.is_empty() {
            release_markers(node);
            return Ok(());
        }
    }
    Err(BackupError::Restarts(missing[0]))
}

/// Lets the markers expire soon, since a full node needs their memory. After a failure they expire
/// later.
fn release_markers(node: &mut Node) {
    let reply = node.call(&[b"PICCOLO.RESTORE", END_RESTORE, node.id.to_string().as_bytes()]);
    if reply.is_ok_and(|it| value::integer(&it) == Some(1)) {
        print_line(
            "warning: a node of the target is full, so it may refuse writes, or evict restored \
             keys in 30 s: raise --max-memory, or add nodes",
        );
    }
}

/// Those of `slots` that are not restored; `None` if one has other keys.
fn find_missing(node: &mut Node, slots: &[Slot]) -> Result<Option<Vec<Slot>>, BackupError> {
    let mut missing = Vec::new();
    for slots in slots.chunks(BATCH_REQUESTS_MAX) {
        for (slot, reply) in slots.iter().zip(node.call_slots(slots, (Operation::Check, 0))?) {
            match &reply[..] {
                DONE => {}
                MISSING => missing.push(*slot),
                OCCUPIED => return Ok(None),
                _ => return Err(BackupError::Malformed(node.name())),
            }
        }
    }
    Ok(Some(missing))
}

/// Pipelines the parts of one pass.
struct Sender<'a> {
    node: &'a mut Node,
    batch: Batch<((Slot, Operation), Request)>,
    /// The slots whose further parts would be refused in this pass.
    interrupted: SlotSet,
    /// The slots that have got a part, but not confirmed their last.
    locked: SlotSet,
}

impl Sender<'_> {
    fn send_slot(&mut self, splitter: &mut Splitter<'_>, slot: Slot) -> Result<(), BackupError> {
        let mut number = 0;
        let last = splitter.split(slot, |part| {
            self.locked.insert(slot);
            self.send(slot, (Operation::Part, number), &part)?;
            number += 1;
            Ok(if self.interrupted.contains(slot) { Break(()) } else { Continue(()) })
        })?;
        last.map_or(Ok(()), |part| self.send(slot, (Operation::LastPart, number), &part))
    }

    fn send(
        &mut self,
        slot: Slot,
        part: (Operation, u64),
        bytes: &[u8],
    ) -> Result<(), BackupError> {
        self.batch.push(((slot, part.0), self.node.request(slot, part, bytes)), bytes.len());
        if self.batch.is_full() {
            self.flush()?;
        }
        Ok(())
    }

    /// Unlocks the incomplete slots, so that the target can be flushed at once.
    fn abort(&mut self) {
        let requests =
            self.locked.iter().map(|it| self.node.request(it, (Operation::Abort, 0), &[]));
        self.node.clean_up(&requests.collect::<Vec<_>>());
    }

    fn flush(&mut self) -> Result<(), BackupError> {
        let (parts, requests): (Vec<_>, Vec<_>) = self.batch.take().into_iter().unzip();
        for ((slot, operation), reply) in parts.into_iter().zip(self.node.call_all(&requests)?) {
            match &reply[..] {
                DONE if operation == Operation::LastPart => self.locked.remove(slot),
                DONE => {}
                MISSING => self.interrupted.insert(slot),
                OCCUPIED => return Err(BackupError::Written(self.node.name())),
                _ => return Err(BackupError::Malformed(self.node.name())),
            }
        }
        Ok(())
    }
}
