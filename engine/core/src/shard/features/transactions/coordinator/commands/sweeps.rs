//! Runs a command on all slots, such as KEYS, as part of an attempt.
//!
//! A flush locks every slot. A read locks none, and asks the shards as it does alone. But only a
//! step sees the attempt's own writes.

use piccolo_schema::ids::Slot;

use super::super::attempt::RunOptions;
use super::super::attempt::{Attempt, AttemptError};
use super::{Call, Outcome};
use crate::shard::features::keyspace::sweep::caller::SlotCaller;
use crate::shard::features::keyspace::sweep::{Sweep, SweepKind};
use crate::shard::protocol::slot_request::is_error;
use crate::shard::protocol::step::RunMode;
use crate::shard::protocol::{SlotRequest, error_reply};

/// A script that has called SCAN this often is likely to scan all keys while it holds locks. Its
/// further pages have at least [`LONG_SCAN_PAGE_KEYS`] keys, since COUNT is only a hint.
const LONG_SCAN_CALLS_MIN: usize = 32;
const LONG_SCAN_PAGE_KEYS: usize = 250;

impl Call<'_> {
    /// Runs a command on all slots. A script numbers such calls.
    pub(super) async fn sweep(&mut self, sweep: piccolo_command::Sweep, number: usize) -> Outcome {
        let mut kind = match self.coordinator.sweeps.kind(sweep, &self.args) {
            Ok(kind) => kind,
            Err(text) => return Ok(error_reply(text)),
        };
        if let SweepKind::Scan(scan) = &mut kind
            && number > LONG_SCAN_CALLS_MIN
        {
            scan.keys_wanted = scan.keys_wanted.max(LONG_SCAN_PAGE_KEYS);
        }
        let sweep = Sweep::new(kind, &self.coordinator.locator, self.database, None);
        let mode = if sweep.writes() { RunMode::Keep } else { RunMode::Unlocked };
        // A guess must not precede it: the shards would show keys that the attempt has changed.
        self.attempt.switch_to_steps().await?;
        let steps = &mut Steps { options: self.options_for(mode), attempt: self.attempt };
        match Box::pin(sweep.run(steps)).await {
            Ok(reply) | Err(StepError::Reply(reply)) => Ok(reply),
            Err(StepError::Attempt(error)) => Err(error),
        }
    }
}

/// Sends a sweep's requests as steps.
struct Steps<'a> {
    attempt: &'a mut Attempt,
    options: RunOptions,
}

enum StepError {
    /// A slot's error, which becomes the command's reply.
    Reply(Vec<u8>),
    Attempt(AttemptError),
}

impl SlotCaller for Steps<'_> {
    const HOLDS_LOCKS: bool = true;
    type Error = StepError;

    async fn call(
        &mut self,
        requests: Vec<SlotRequest<'static>>,
    ) -> Result<Vec<Vec<u8>>, StepError> {
        let replies = self.attempt.run(requests, self.options).await;
        let check = |reply: Vec<u8>| {
            if is_error(&reply) { Err(StepError::Reply(reply)) } else { Ok(reply) }
        };
        replies.map_err(StepError::Attempt)?.into_iter().map(check).collect()
    }

    fn written_slots(&self) -> Vec<Slot> {
        self.attempt.written_slots().collect()
    }

    fn null_reply(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.options.format.writer(&mut bytes).null();
        bytes
    }
}
