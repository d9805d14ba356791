//! LMPOP and ZMPOP on keys in several slots, and blocking pops inside MULTI: tries one key after
//! another until a pop succeeds.

use std::ops::Range;

use piccolo_command::Command;
use piccolo_command::blocking::encode_with_keys;
use piccolo_resp::{OwnedArgs, value};
use piccolo_schema::database::Database;
use piccolo_schema::link::RequestKind;

use super::slot_request::{SlotRequest, is_error};

/// A running LMPOP or ZMPOP whose keys are in several slots.
#[derive(Debug)]
pub(crate) struct MultiPop {
    command: &'static Command,
    args: OwnedArgs,
    database: Database,
    /// The argument indices of all keys.
    keys: Range<usize>,
    /// The argument indices of the keys that were not tried yet.
    untried_keys: Range<usize>,
    is_in_flight: bool,
}

impl MultiPop {
    pub(super) fn new(command: &'static Command, database: Database, args: OwnedArgs) -> Self {
        let indices = || command.keys(&args.args());
        let keys = indices().next().unwrap_or(0)..indices().last().map_or(0, |last| last + 1);
        Self { command, args, database, untried_keys: keys.clone(), keys, is_in_flight: false }
    }

    /// The pop on the next untried key; `None` while one is in flight, or if no key is left.
    pub(super) fn poll(&mut self) -> Option<SlotRequest<'static>> {
        if std::mem::replace(&mut self.is_in_flight, true) {
            return None;
        }
        let (args, database) = (self.args.args(), self.database);
        let key = self.untried_keys.next()?;
        let body = encode_with_keys(self.command, &args, self.keys.clone(), &[key]).into();
        let slot = database.home(args.get(key));
        Some(SlotRequest {
            task_part_id: 0,
            slot,
            database,
            kind: RequestKind::Command,
            is_write: true,
            body,
        })
    }

    /// Handles an answer. Returns whether it is the final reply: popped elements, an error, or the
    /// answer for the last key.
    pub(super) fn on_answer(&mut self, answer: &[u8]) -> bool {
        self.is_in_flight = false;
        self.untried_keys.is_empty() || is_error(answer) || value::array_items(answer).is_some()
    }
}
