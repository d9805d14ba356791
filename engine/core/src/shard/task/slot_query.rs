//! A query about all keys of one slot: CLUSTER COUNTKEYSINSLOT and GETKEYSINSLOT, and KEYS in a
//! single-slot database.

use piccolo_resp::{Reply, value};
use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::link::RequestKind;

use super::slot_request::{SlotRequest, encode_command, is_error};

/// What to query.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SlotQueryKind {
    /// The number of keys.
    Count,
    /// The names of at most this many keys.
    Keys(usize),
}

/// A running query to one slot.
#[derive(Debug)]
pub(crate) struct SlotQuery {
    query: SlotQueryKind,
    slot: Slot,
    database: Database,
    /// The glob pattern that the keys must match.
    pattern: Vec<u8>,
    next_request: Option<SlotRequest<'static>>,
    is_done: bool,
    /// The answer if it is a count or an error.
    count_or_error_reply: Vec<u8>,
    /// The key names collected so far, as concatenated RESP bulk strings.
    encoded_keys: Vec<u8>,
    /// The number of names in `encoded_keys`.
    keys_count: usize,
}

impl SlotQuery {
    /// `is_led_here`: this node leads the slot. Otherwise the result is empty.
    pub(crate) fn new(
        slot: Slot,
        database: Database,
        query: SlotQueryKind,
        pattern: &[u8],
        is_led_here: bool,
    ) -> Self {
        let (pattern, count_or_error_reply, encoded_keys) =
            (pattern.to_vec(), Vec::new(), Vec::new());
        let is_done = !is_led_here || query == SlotQueryKind::Keys(0);
        let mut task = Self {
            query,
            slot,
            database,
            pattern,
            next_request: None,
            is_done,
            count_or_error_reply,
            encoded_keys,
            keys_count: 0,
        };
        if !is_done {
            task.request_page_from(b"0");
        }
        task
    }

    /// Requests the count, or the next page of keys from `hash` on, so that each step is bounded.
    fn request_page_from(&mut self, hash: &[u8]) {
        let body = match self.query {
            SlotQueryKind::Count => encode_command(&[b"SLOT.COUNT"]),
            SlotQueryKind::Keys(count) => {
                let missing = count - self.keys_count;
                encode_command(&[
                    b"SLOT.SCAN",
                    hash,
                    missing.to_string().as_bytes(),
                    b"MATCH",
                    &self.pattern,
                ])
            }
        };
        let (slot, kind) = (self.slot, RequestKind::Sweep);
        self.next_request = Some(SlotRequest {
            task_part_id: 0,
            slot,
            database: self.database,
            kind,
            is_write: false,
            body: body.into(),
        });
    }

    pub(super) fn poll(&mut self) -> Vec<SlotRequest<'static>> {
        self.next_request.take().into_iter().collect()
    }

    /// Keeps a count or an error as the result, or adds a page of keys and prepares the request for
    /// the next page if more are wanted.
    pub(super) fn on_answer(&mut self, answer: &[u8]) {
        self.is_done = true;
        let SlotQueryKind::Keys(count) = self.query else {
            self.count_or_error_reply = answer.to_vec();
            return;
        };
        if is_error(answer) {
            self.count_or_error_reply = answer.to_vec();
            return;
        }
        let mut parts = value::array_items(answer).into_iter().flatten();
        let next = parts.next().and_then(value::bulk);
        let keys = parts.next().and_then(value::array_items).into_iter().flatten();
        for key in keys.take(count - self.keys_count) {
            self.encoded_keys.extend_from_slice(key);
            self.keys_count += 1;
        }
        if let Some(hash) = next
            && self.keys_count < count
        {
            self.is_done = false;
            self.request_page_from(hash);
        }
    }

    pub(super) fn is_done(&self) -> bool {
        self.is_done
    }

    /// Writes the client's reply: the error, the number of keys, or their names.
    pub(super) fn write(&self, reply: &mut Reply<'_>) {
        if is_error(&self.count_or_error_reply) {
            return reply.raw(&self.count_or_error_reply);
        }
        match self.query {
            SlotQueryKind::Count => {
                reply.integer(value::integer(&self.count_or_error_reply).unwrap_or(0));
            }
            SlotQueryKind::Keys(_) => {
                reply.array(self.keys_count);
                reply.raw(&self.encoded_keys);
            }
        }
    }
}
