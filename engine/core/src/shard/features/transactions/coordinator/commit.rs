//! The one place that commits an attempt, of a single transaction or of a batch.
//!
//! A transaction takes effect at one moment while it holds all its locks. So whatever it has relied
//! on besides its keys is confirmed here. The comments cite `docs/internals/two-phase-commit.md`.

use piccolo_command::function::Catalog;
use piccolo_schema::time::Moment;

use super::Coordinator;
use super::attempt::{Attempt, AttemptError};
use super::executed::Executed;
use crate::shard::features::messaging::with_messaging;
use crate::shard::features::scripts::libraries::with_libraries;
use crate::shard::mesh::work::PeerWrite;
use crate::shard::protocol::failure::Failure;
use crate::shard::runtime::task_runner::with_shard;
use crate::shard::runtime::{call, task};

/// What an attempt must confirm before it commits.
pub(super) struct Conditions<'a> {
    /// The caller can release the locks, and wait until a leader's clock has caught up.
    pub(super) may_await_clock: bool,
    /// The caller has time to wait for a lease on the function libraries.
    pub(super) may_await_libraries: bool,
    /// The version of the function libraries, if the attempt has called a function.
    pub(super) libraries: Option<u64>,
    /// The requests of other nodes that the attempt serves. Their senders can cancel them.
    pub(super) origins: &'a [PeerWrite],
    /// Replaces the deadline of the attempt's steps, once it begins to commit.
    pub(super) vote_deadline: Option<Moment>,
}

impl Coordinator {
    /// Commits an attempt that has executed all its commands. [`Self::publish_and_finish`] must
    /// follow. After any error but `Unknown`, nothing has changed, and the caller must abort.
    pub(super) async fn commit(
        &self,
        attempt: &mut Attempt,
        executed: &mut Executed,
        conditions: Conditions<'_>,
        writes: impl FnOnce() -> bool,
    ) -> Result<(), AttemptError> {
        // "Time": of two keys that expire together, the attempt has seen both or neither.
        attempt.confirm_time(conditions.may_await_clock).await?;

        // "Messages": a later transaction on these keys must not publish before this one.
        if !executed.messages.is_empty() {
            executed.leaderships =
                Some(attempt.keep_locks_until_published(&executed.messages).await?);
        }

        // A function that was replaced meanwhile must not take effect.
        if let Some(used) = conditions.libraries
            && self.library_version(conditions.may_await_libraries).await? != Some(used)
        {
            return Err(AttemptError::Lost);
        }

        // The keys are still locked, so none can change before its TRACK arrives.
        if !executed.read_keys.is_empty() {
            let keys = std::mem::take(&mut executed.read_keys);
            with_messaging(|messaging, shard| messaging.tracking.track_reads_of_task(shard, keys));
        }

        // A client can be canceled or stopped at any time, so nothing waits between these two
        // checks and the commit.
        confirm_awaited(conditions.origins)?;
        self.confirm_permission(writes)?;
        if conditions.vote_deadline.is_some() {
            call::set_deadline(conditions.vote_deadline);
        }
        attempt.commit().await
    }

    /// Releases the locks of a committed attempt, and returns the reply of each command.
    pub(super) async fn publish_and_finish(
        &self,
        mut attempt: Attempt,
        executed: Executed,
    ) -> Result<Vec<Vec<u8>>, Failure> {
        if executed.leaderships.is_some() {
            // Under the locks, the messages precede those of a conflicting transaction.
            let replies = executed.publish().await;
            attempt.check_messages(replies.is_ok()).await;
            attempt.finish().await;
            replies
        } else {
            // There are no messages.
            attempt.finish().await;
            executed.publish().await
        }
    }

    /// The current version of the function libraries. `None` if this shard has no lease on them,
    /// and may not wait for one.
    pub(super) async fn library_version(&self, may_wait: bool) -> Result<Option<u64>, Failure> {
        if may_wait {
            with_libraries(&self.scripts.libraries, Catalog::version).await.map(Some)
        } else {
            Ok(self.leased_library_version())
        }
    }

    /// Without a lease, this requests one for the next transaction.
    pub(super) fn leased_library_version(&self) -> Option<u64> {
        with_shard(|shard| shard.env.context.start_using_functions());
        self.scripts.libraries.lock().current(task::now().moment).map(Catalog::version).ok()
    }
}

/// Fails if the client of a submitted transaction may have got `UNKNOWN`. A client that gets that
/// error later cannot read the old values, since they are locked.
pub(super) fn confirm_awaited(origins: &[PeerWrite]) -> Result<(), AttemptError> {
    let is_awaited =
        |origin| with_shard(|shard| shard.slots.is_awaited(&shard.env.context, origin));
    if origins.iter().all(is_awaited) { Ok(()) } else { Err(AttemptError::MustRunAlone) }
}
