//! What a batch and a command on all slots need to know of their attempt.

use piccolo_schema::ids::Slot;

use super::Attempt;
use super::slot_calls::SlotCalls;
use crate::shard::protocol::step::AttemptId;

impl Attempt {
    pub(crate) fn id(&self) -> AttemptId {
        self.id
    }

    /// The slots that hold writes of the attempt now.
    pub(crate) fn written_slots(&self) -> impl Iterator<Item = Slot> {
        self.participants.iter().filter_map(|(slot, participant)| {
            let has_written_calls = self.pass.slots.get(slot).is_some_and(SlotCalls::has_writes);
            (participant.has_writes || has_written_calls).then_some(*slot)
        })
    }
}
