//! Finishes an attempt whose outcome the decision slot knows. Its coordinator does that after the
//! commit. A slot does it for an intent or a decision that has been there too long.

use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;

use crate::shard::features::transactions::leader::Unresolved;
use crate::shard::protocol::step::{AttemptId, DONE, LOST, Step};
use crate::shard::runtime::task::{Io, OnDisconnect, Task};

impl Unresolved {
    /// Asks for the attempt's outcome, and acts on it. The slot repeats this if it fails.
    pub(crate) fn resolve(self) -> Task {
        Task::new(OnDisconnect::Continue, |io| async move {
            match self {
                Self::Intent { id, slot, decision_slot } => {
                    match &send(&io, Step::Status(id), decision_slot).await[..] {
                        DONE => _ = send(&io, Step::Apply(id), slot).await,
                        LOST => _ = send(&io, Step::Abort(id), slot).await,
                        _ => {}
                    }
                }
                Self::Decision { id, slot, prepared } => {
                    // The answer waits until the decision is committed and durable.
                    if send(&io, Step::Status(id), slot).await == DONE {
                        apply_intents_and_forget(&io, id, slot, &prepared).await;
                    }
                }
            }
            Vec::new()
        })
    }
}

/// Applies the intents of an attempt that has committed, and then deletes its decision.
pub(super) fn complete(id: AttemptId, decision_slot: Slot, prepared: Vec<Slot>) -> Task {
    Task::new(OnDisconnect::Continue, |io| async move {
        apply_intents_and_forget(&io, id, decision_slot, &prepared).await;
        Vec::new()
    })
}

/// Has the prepared slots apply their writes; if all do, deletes the stored decision.
pub(super) async fn apply_intents_and_forget(
    io: &Io,
    id: AttemptId,
    decision_slot: Slot,
    prepared: &[Slot],
) {
    let requests = prepared.iter().map(|slot| Step::Apply(id).to(*slot, Database::FIRST)).collect();
    if io.call_all(requests).await.iter().all(|answer| answer == DONE) {
        send(io, Step::Forget(id), decision_slot).await;
    }
}

async fn send(io: &Io, step: Step<'_>, slot: Slot) -> Vec<u8> {
    io.call(step.to(slot, Database::FIRST)).await
}
