//! Names the receipts of this shard's takes, and frees the long answers that they hold. Otherwise
//! a popped element would count towards the memory limit until its receipt expires.

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_schema::ids::Slot;
use piccolo_schema::time::Moment;

use super::io::{LeaderRequest, MessagingIo};
use super::owner::Purpose;

/// A shorter answer stays in its receipt until that expires: freeing it is not worth a write.
const LONG_ANSWER_BYTES_MIN: usize = 256;
/// Time between two passes that free stored answers. The next take of a busy worker replaces its
/// receipt sooner than that.
const PASS_INTERVAL: Duration = Duration::from_millis(250);

/// The key of a waiter's receipt. It depends on the waiter's index, so that short-lived connections
/// leave no more receipts than long-lived ones.
pub(super) fn key_of(io: &MessagingIo<'_>, waiter: usize) -> Vec<u8> {
    [b"t:", &io.own_address().encode()[..], &(waiter as u32).to_le_bytes()].concat()
}

/// The long answers to blocking pops that this shard has received, and that leaders still store in
/// receipts in case a pop is repeated.
#[derive(Debug, Default)]
pub(super) struct LongReceipts {
    /// The take's number and the time of its answer, by slot and waiter.
    answered: BTreeMap<(Slot, usize), (u64, Moment)>,
    /// When stored answers were last freed.
    last_pass: Moment,
}

impl LongReceipts {
    /// Notes a receipt whose answer of `bytes` has arrived, if it is long enough to be worth
    /// freeing.
    pub(super) fn on_answer(
        &mut self,
        receipt: (Slot, usize),
        number: u64,
        bytes: usize,
        now: Moment,
    ) {
        if bytes >= LONG_ANSWER_BYTES_MIN {
            self.answered.insert(receipt, (number, now));
        }
    }

    /// Asks the leaders to free the answers that arrived before the last pass. A request that fails
    /// is not repeated: its receipt expires.
    pub(super) fn tick(&mut self, io: &mut MessagingIo<'_>) {
        if io.now().since(self.last_pass) < PASS_INTERVAL {
            return;
        }
        let before = std::mem::replace(&mut self.last_pass, io.now());
        for ((slot, waiter), (number, _)) in
            self.answered.extract_if(.., |_, (_, at)| *at <= before)
        {
            let (key, number) = (key_of(io, waiter), number.to_string());
            let words = [b"BLOCKED.FORGET", &key[..], number.as_bytes()];
            io.forward(
                Purpose::Forget.of(0),
                LeaderRequest::in_system_database(slot, true, &words),
            );
        }
    }
}
