//! Groups the watched keys and the single-slot commands of a transaction by slot.

use std::collections::BTreeMap;

use piccolo_resp::value;
use piccolo_schema::ids::Slot;

use super::exec::unit_request;
use super::queue::{QueuedCommand, WatchedKey};
use crate::shard::protocol::SlotRequest;

/// A transaction's single-slot commands and watched keys, grouped into one request per slot.
#[derive(Debug)]
pub(crate) struct PerSlot<'a> {
    commands: &'a [&'a QueuedCommand],
    /// Each slot's watched keys, and the positions of its commands.
    parts: BTreeMap<Slot, (Vec<&'a WatchedKey>, Vec<usize>)>,
}

impl<'a> PerSlot<'a> {
    /// Each command must have a slot.
    pub(crate) fn new(watched: &'a [WatchedKey], commands: &'a [&'a QueuedCommand]) -> Self {
        let mut parts = BTreeMap::<Slot, (Vec<_>, Vec<_>)>::new();
        for key in watched {
            parts.entry(key.slot).or_default().0.push(key);
        }
        for (at, queued) in commands.iter().enumerate() {
            parts.entry(queued.slot.unwrap_or_default()).or_default().1.push(at);
        }
        Self { commands, parts }
    }

    /// One request for each slot, which checks its watched keys and runs its commands.
    pub(crate) fn requests(&self) -> Vec<SlotRequest<'static>> {
        let request = |(slot, (watched, positions)): (&Slot, &(Vec<&WatchedKey>, Vec<usize>))| {
            let commands = positions.iter().map(|at| self.commands[*at]);
            unit_request(*slot, watched.iter().copied(), commands)
        };
        self.parts.iter().map(request).collect()
    }

    /// The slot of each request.
    pub(crate) fn slots(&self) -> impl Iterator<Item = Slot> {
        self.parts.keys().copied()
    }

    /// The reply of each command, from the answers to the requests. Fails with an answer that has
    /// no replies: it is null if a watched key has changed.
    pub(crate) fn replies<'r>(&self, answers: &'r [Vec<u8>]) -> Result<Vec<&'r [u8]>, &'r [u8]> {
        let mut replies = vec![&[][..]; self.commands.len()];
        for ((_, positions), answer) in self.parts.values().zip(answers) {
            let items = value::array_items(answer).ok_or(&answer[..])?;
            positions.iter().zip(items).for_each(|(at, item)| replies[*at] = item);
        }
        Ok(replies)
    }
}
