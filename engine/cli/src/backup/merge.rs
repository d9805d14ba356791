//! Sends a backup to a cluster that may have keys. Each slot's leader stages the slot's records,
//! and then applies whole keys.

use std::fmt;
use std::ops::ControlFlow::{Break, Continue};

use piccolo_resp::value;
use piccolo_schema::ids::Slot;
use piccolo_schema::merge::{MergeRequest, MergeStep, PENDING};
use piccolo_store::slot_set::SlotSet;
use piccolo_text::plural::count_phrase;
use piccolo_wal::cluster_backup::message::{DONE, MISSING};

use super::BackupError;
use super::node::Node;
use super::parts::{BATCH_REQUESTS_MAX, Batch, Splitter};
use super::relocate::Relocated;
use super::restore::PASSES_MAX;
use crate::transfer::remote::socket::{Request, encode_command};

/// What a request adds to its part.
const REQUEST_OVERHEAD_BYTES_MAX: usize = 128;

/// The numbers of keys that were added, replaced, kept, and found expired.
#[derive(Default)]
pub(super) struct Counts([usize; 4]);

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [added, replaced, kept, expired] = self.0;
        let keys = count_phrase(added + replaced, "key", "keys");
        write!(f, "{keys} ({added} added, {replaced} replaced), ")?;
        write!(f, "skipped {kept} existing and {expired} expired")
    }
}

/// Merges all slots, and continues with those that a failover has interrupted.
pub(super) fn merge(
    node: &mut Node,
    backup: &Relocated<'_>,
    replaces: bool,
) -> Result<Counts, BackupError> {
    let all: Vec<_> = Slot::all().filter(|slot| backup.bytes(*slot) > 0).collect();
    let mut missing = all.clone();
    for _ in 0..PASSES_MAX {
        let room = node.payload_bytes_max()?.saturating_sub(REQUEST_OVERHEAD_BYTES_MAX);
        let mut splitter = Splitter::start(backup, &missing, room);
        let (batch, interrupted, staged) = Default::default();
        let mut sender = Sender { node, replaces, batch, interrupted, staged };
        let sent = missing.iter().try_for_each(|it| sender.send_slot(&mut splitter, *it));
        sent.and_then(|()| sender.flush()).inspect_err(|_| sender.abort())?;
        let counts;
        (counts, missing) = check(node, &all)?;
        if missing.is_empty() {
            return Ok(counts);
        }
    }
    Err(BackupError::Restarts(missing[0]))
}

/// The counts of those slots that are complete and durable, and the other slots.
fn check(node: &mut Node, slots: &[Slot]) -> Result<(Counts, Vec<Slot>), BackupError> {
    let (mut counts, mut missing) = (Counts::default(), Vec::new());
    for slots in slots.chunks(BATCH_REQUESTS_MAX) {
        let mut ask = |step: MergeStep| {
            let all: Vec<_> = slots.iter().map(|it| request(node, *it, step.clone())).collect();
            node.call_all(&all)
        };
        let replies = ask(MergeStep::Check)?.into_iter().zip(ask(MergeStep::Count)?);
        for (slot, (check, count)) in slots.iter().zip(replies) {
            let Some(numbers) = value::array_items(&count).filter(|_| check == DONE) else {
                missing.push(*slot);
                continue;
            };
            for (sum, number) in counts.0.iter_mut().zip(numbers.filter_map(value::integer)) {
                *sum += number as usize;
            }
        }
    }
    Ok((counts, missing))
}

fn request(node: &Node, slot: Slot, step: MergeStep) -> Request {
    let request = MergeRequest::new(node.id, step).encode();
    encode_command(&[b"PICCOLO.RESTORE", slot.number().to_string().as_bytes(), &request])
}

/// Pipelines the requests of one pass.
struct Sender<'a> {
    node: &'a mut Node,
    replaces: bool,
    batch: Batch<(Slot, MergeStep)>,
    /// The slots whose further parts would be refused in this pass.
    interrupted: SlotSet,
    /// The slots whose leaders may have staged keys.
    staged: SlotSet,
}

impl Sender<'_> {
    fn send_slot(&mut self, splitter: &mut Splitter<'_>, slot: Slot) -> Result<(), BackupError> {
        self.staged.insert(slot);
        let mut offset = 0;
        let last = splitter.split(slot, |part| {
            offset = self.stage(slot, offset, part)?;
            Ok(if self.interrupted.contains(slot) { Break(()) } else { Continue(()) })
        })?;
        if let Some(part) = last {
            let length = self.stage(slot, offset, part)?;
            self.batch.push((slot, MergeStep::Apply { length, replaces: self.replaces }), 0);
        }
        Ok(())
    }

    /// Returns the offset of the next part.
    fn stage(&mut self, slot: Slot, offset: u64, records: Vec<u8>) -> Result<u64, BackupError> {
        if self.batch.is_full() {
            self.flush()?;
        }
        let bytes = records.len();
        self.batch.push((slot, MergeStep::Stage { offset, records }), bytes);
        Ok(offset + bytes as u64)
    }

    /// Sends the batch, and repeats each `Apply` until its slot has no staged keys left.
    fn flush(&mut self) -> Result<(), BackupError> {
        while !self.batch.is_empty() {
            let batch = self.batch.take();
            let requests: Vec<_> =
                batch.iter().map(|(slot, step)| request(self.node, *slot, step.clone())).collect();
            for ((slot, step), reply) in batch.into_iter().zip(self.node.call_all(&requests)?) {
                match &reply[..] {
                    DONE if matches!(step, MergeStep::Apply { .. }) => self.staged.remove(slot),
                    DONE => {}
                    PENDING => self.batch.push((slot, step), 0),
                    MISSING => self.interrupted.insert(slot),
                    _ => return Err(BackupError::Malformed(self.node.name())),
                }
            }
        }
        Ok(())
    }

    /// Frees the memory of the staged keys before their timeout.
    fn abort(&mut self) {
        let requests: Vec<_> =
            self.staged.iter().map(|it| request(self.node, it, MergeStep::Abort)).collect();
        self.node.clean_up(&requests);
    }
}
