//! The last steps of a parallel commit, for which no client or lock waits.
//!
//! On its own, each would take an fsync on a majority and a round of messages, and delay the next
//! transaction. So they wait for the shard's next `Stage`, and share its fsyncs and its messages.

use std::time::Duration;

use piccolo_schema::database::Database;
use piccolo_schema::time::Moment;
use piccolo_wal::SyncPolicy;

use super::Participant;
use crate::shard::mesh::work::{PostponedRequest, Requester, SlotRequestHeader};
use crate::shard::protocol::Kind;
use crate::shard::protocol::step::{AttemptId, Step};
use crate::simulation::Path;

/// Without a `Stage`, the steps run in the first turn after this time.
const POSTPONEMENT_MAX: Duration = Duration::from_millis(25);

#[derive(Debug, Default)]
pub(crate) struct PostponedSteps {
    steps: Vec<PostponedRequest>,
    due_at: Option<Moment>,
}

impl PostponedSteps {
    /// Until [`Self::take_due`] returns `None`, no further step is postponed.
    #[inline]
    pub(crate) fn take_due(&mut self, now: Moment) -> Option<PostponedRequest> {
        self.due_at.filter(|due_at| *due_at <= now)?;
        self.due_at.take_if(|_| self.steps.is_empty());
        self.steps.pop()
    }

    pub(crate) fn make_due(&mut self, now: Moment) {
        self.due_at = Some(now);
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }
}

impl Participant<'_> {
    /// Lets `step` answer a request of the attempt `id` later. Returns false if it must run now.
    pub(super) fn postpone(
        &mut self,
        head: &SlotRequestHeader,
        id: AttemptId,
        step: &Step<'_>,
        requester: Requester,
    ) -> bool {
        let (context, postponed) = (&self.env.context, &mut self.participants.postponed_steps);
        let policy = self.replicas.feed.disk.as_ref().map(|disk| disk.wal.policy);
        // A coordinator without a disk sends no `Install`, so its locks wait for these steps.
        let installs = id.node() == context.me || context.conditions.disks.keeps_votes(id.node());
        let now = context.now.moment;
        let is_postponed = policy == Some(SyncPolicy::EverySecond)
            && installs
            && now < *postponed.due_at.get_or_insert(now + POSTPONEMENT_MAX);
        if is_postponed {
            Path::PostponedStep.count();
            let head = SlotRequestHeader { kind: Kind::Step, ..*head };
            let body = step.to(self.slot, Database::FIRST).body.into_owned();
            postponed.steps.push(PostponedRequest { head, body, requester });
        }
        is_postponed
    }
}
