//! LMPOP and ZMPOP on keys in several slots: tries one key after another until a pop succeeds.

use std::ops::Range;

use piccolo_command::key_spec::keys_after_count;
use piccolo_resp::{OwnedArgs, value};
use piccolo_schema::database::Database;
use piccolo_schema::link::RequestKind;

use super::slot_request::{SlotRequest, encode_command, is_error};

/// A running LMPOP or ZMPOP.
#[derive(Debug)]
pub(crate) struct MultiPop {
    args: OwnedArgs,
    database: Database,
    /// Argument indices of the keys not tried yet. The options follow them.
    untried_keys: Range<usize>,
    is_in_flight: bool,
}

impl MultiPop {
    pub(super) fn new(database: Database, args: OwnedArgs) -> Self {
        let untried_keys = keys_after_count(&args.args(), 1)
            .expect("a command with an invalid key count is routed to one slot");
        Self { args, database, untried_keys, is_in_flight: false }
    }

    /// The pop on the next untried key; `None` while one is in flight, or if no key is left.
    pub(super) fn poll(&mut self) -> Option<SlotRequest<'static>> {
        if std::mem::replace(&mut self.is_in_flight, true) {
            return None;
        }
        let (args, database) = (self.args.args(), self.database);
        let key = args.get(self.untried_keys.next()?);
        let mut words = vec![args.get(0), b"1", key];
        words.extend((self.untried_keys.end..args.len()).map(|index| args.get(index)));
        let (slot, body) = (database.home(key), encode_command(&words).into());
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
