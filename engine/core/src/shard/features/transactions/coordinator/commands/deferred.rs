//! Calls for which a script does not wait: they cannot fail, and it ignores their replies.

use std::collections::BTreeMap;

use piccolo_command::Command;
use piccolo_resp::number::parse_u64;
use piccolo_resp::{Args, value};
use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::link::RequestKind;

use super::super::attempt::RunOptions;
use crate::shard::features::transactions::coordinator::attempt::{Attempt, AttemptError};
use crate::shard::protocol::failure::Failure;
use crate::shard::protocol::slot_request::{SlotRequest, encode_command, is_error};
use crate::simulation::{Path, Threshold};

/// The most calls in one round, during which the shard serves no other client.
const CALLS_MAX: Threshold = Threshold { normal: 256, low: 3 };
/// The longest key or value of a deferred call. No limit on sizes is lower.
const WORD_BYTES_MAX: usize = 1024;

/// Whether a call has one key, and succeeds whatever that key holds.
pub(super) fn cannot_fail(command: &Command, args: &Args<'_>) -> bool {
    let is_ttl = |word| parse_u64(word).is_some_and(|ttl| (1..1 << 32).contains(&ttl));
    let is_valid = match (command.name, args.len()) {
        ("del" | "unlink" | "persist", 2) | ("set", 3) => true,
        ("expire" | "pexpire", 3) | ("setex" | "psetex", 4) => {
            is_ttl(args.get(2)) && matches!(args.get(2), [b'1'..=b'9', ..])
        }
        _ => false,
    };
    is_valid && args.iter().all(|word| word.len() <= WORD_BYTES_MAX)
}

/// The calls that are not sent yet.
#[derive(Default)]
pub(super) struct DeferredCalls {
    /// The steps of one round may overtake each other, so all calls on a key share a step.
    commands: BTreeMap<(Slot, Database), Vec<u8>>,
    count: usize,
}

impl DeferredCalls {
    /// Adds a call, and returns whether the calls should be sent now.
    pub(super) fn add(&mut self, slot: Slot, database: Database, args: &Args<'_>) -> bool {
        let command = encode_command(&args.iter().collect::<Vec<_>>());
        self.commands.entry((slot, database)).or_default().extend(command);
        self.count += 1;
        self.count == CALLS_MAX.get()
    }

    /// Runs the calls in one round.
    pub(super) async fn send(&mut self, attempt: &mut Attempt) -> Result<(), AttemptError> {
        if self.count == 0 {
            return Ok(());
        }
        Path::DeferredCalls.count();
        let request = |((slot, database), body): (_, Vec<u8>)| SlotRequest {
            kind: RequestKind::Unit,
            ..SlotRequest::command(slot, database, false, body.into())
        };
        let requests = std::mem::take(self).commands.into_iter().map(request).collect();
        for reply in attempt.run(requests, RunOptions::for_script(false, true)).await? {
            let replies = value::array_items(&reply).into_iter().flatten();
            if let Some(error) = replies.chain([&reply[..]]).find(|reply| is_error(reply)) {
                return Err(Failure::of_command(error.to_vec()).into());
            }
        }
        Ok(())
    }
}
