//! A model of single-writer keys (registers), which decides whether a value that was read is valid.

use std::collections::BTreeSet;

use piccolo_schema::ids::Slot;
use piccolo_schema::key_slot::slot_of;

/// A register with at least this much padding counts as large.
const LARGE_BYTES: usize = 10_000;

/// The padding byte that only large values use, so that the network can count their progress.
pub const LARGE_PADDING: u8 = b'L';

/// How a register is written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// SET to numbered values. Every seventh write is a DEL.
    Number,
    /// INCR.
    Counter,
    /// Two keys of one slot, both incremented in one MULTI.
    Pair,
}

/// A key that only one client writes, in order. Its writes are numbered consecutively.
#[derive(Clone, Debug)]
pub struct Register {
    /// How it is written.
    pub kind: Kind,
    /// The key, or the first key of a pair.
    pub key: Vec<u8>,
    /// The last acknowledged write; 0 for none.
    pub acknowledged: u64,
    /// The last attempted write.
    pub attempted: u64,
    /// The latest write that any client has read while no write was in doubt. No later read may
    /// return an earlier write.
    pub seen: u64,
    /// A write is in doubt: its outcome is unknown. The owner stops writing this register.
    pub is_in_doubt: bool,
    /// The slot was lost with a node. A read may return nothing, or any write of this register.
    pub is_lost: bool,
    /// A read returned this write although the write was sent after the read. That is only valid if
    /// the write's outcome is then reported as unknown: a read whose link broke is retried after
    /// the later writes that were in flight.
    pub read_early: u64,
    /// Bytes that values are padded with.
    padding: usize,
}

impl Register {
    /// Creates a register that was never written.
    pub fn new(kind: Kind, name: &str, padding: usize) -> Self {
        let key = match kind {
            Kind::Number => format!("n:{name}"),
            Kind::Counter => format!("c:{name}"),
            Kind::Pair => format!("{{{name}}}:a"),
        };
        let key = key.into_bytes();
        Self {
            kind,
            key,
            acknowledged: 0,
            attempted: 0,
            seen: 0,
            is_in_doubt: false,
            is_lost: false,
            read_early: 0,
            padding,
        }
    }

    /// The second key of a pair.
    pub fn second_key(&self) -> Vec<u8> {
        let mut key = self.key.clone();
        if let Some(last) = key.last_mut() {
            *last = b'b';
        }
        key
    }

    /// Whether its values are so large that clients only read it when a test tells them to.
    pub fn is_large(&self) -> bool {
        self.padding >= LARGE_BYTES
    }

    /// The slot.
    pub fn slot(&self) -> Slot {
        slot_of(&self.key)
    }

    /// The number of keys that exist after write `number`.
    pub fn keys_after(&self, number: u64) -> u64 {
        match self.kind {
            Kind::Number => u64::from(!Self::is_deletion(number)),
            Kind::Counter => u64::from(number > 0),
            Kind::Pair => 2 * u64::from(number > 0),
        }
    }

    /// Whether write `number` is a deletion.
    pub fn is_deletion(number: u64) -> bool {
        number.is_multiple_of(7)
    }

    /// The value after write `number`.
    pub fn value(&self, number: u64) -> Option<Vec<u8>> {
        match self.kind {
            Kind::Number if Self::is_deletion(number) => None,
            Kind::Number => {
                let padding = self.padding * (number as usize % 4);
                let byte = if self.is_large() { LARGE_PADDING } else { b'x' };
                let mut value = format!("{number}:").into_bytes();
                value.resize(value.len() + padding, byte);
                Some(value)
            }
            Kind::Counter | Kind::Pair if number == 0 => None,
            Kind::Counter | Kind::Pair => Some(number.to_string().into_bytes()),
        }
    }

    /// The oldest write that a read sent now may return.
    pub fn oldest_readable(&self) -> u64 {
        if self.is_in_doubt { self.acknowledged } else { self.acknowledged.max(self.seen) }
    }

    /// Records that a client has read this valid value.
    pub fn record_read(&mut self, oldest: u64, actual: Option<&[u8]>) {
        let found =
            (oldest..=self.attempted).find(|number| self.value(*number).as_deref() == actual);
        self.seen = self.seen.max(found.unwrap_or(0));
    }

    /// The first write after `number` that produced this value.
    pub fn find_later_write(&self, number: u64, actual: Option<&[u8]>) -> Option<u64> {
        (number + 1..=self.attempted).find(|number| self.value(*number).as_deref() == actual)
    }

    /// Returns an error message if no write in the inclusive range produced this value.
    pub fn check_value(&self, oldest: u64, newest: u64, actual: Option<&[u8]>) -> Option<String> {
        let (oldest, newest) = if self.is_lost { (0, self.attempted) } else { (oldest, newest) };
        if (oldest..=newest).any(|number| self.value(number).as_deref() == actual) {
            return None;
        }
        let text =
            |bytes: &[u8]| String::from_utf8_lossy(&bytes[..bytes.len().min(24)]).into_owned();
        Some(format!(
            "{} (slot {}) reads {:?}, but writes {oldest} to {newest} were to be found",
            text(&self.key),
            self.slot(),
            actual.map(text)
        ))
    }
}

/// Whether this error is valid after the loss of the serving node or of the link to it. A write may
/// have an unknown outcome. A read may be refused, because a retry might see a later write of the
/// same client.
fn is_allowed_after_failure(error: &str) -> bool {
    let overtaken = "CLUSTERDOWN the leader of the slot changed, or the link to it broke,";
    // A recorded error ends with the `Debug` text of the reply that the client expected.
    let writes = ["(to Wrote(", "(to Overwrote(", "(to WrotePair("];
    let is_write = writes.iter().any(|write| error.contains(write));
    error.starts_with(if is_write { "UNKNOWN" } else { overtaken })
}

/// All registers.
#[derive(Debug, Default)]
pub struct History {
    /// Indexed by register number.
    pub registers: Vec<Register>,
    /// Error replies: (client, host, text).
    pub errors: Vec<(usize, usize, String)>,
    /// Slots in which new registers also count as lost.
    lost_slots: BTreeSet<Slot>,
    /// The number of replies checked.
    pub replies: u64,
}

impl History {
    /// Whether the loss of a node or link explains a client's error. The commands behind a failed
    /// one may be refused, but that is never a client's first error.
    pub fn is_failover_error(&self, client: usize, error: &str) -> bool {
        if !error.starts_with("CLUSTERDOWN this command had to follow an earlier one") {
            return is_allowed_after_failure(error);
        }
        let first = self.errors.iter().find(|(other, ..)| *other == client);
        first.is_some_and(|(.., error)| is_allowed_after_failure(error))
    }

    /// Records that the outcome of a write will never be known.
    pub fn mark_in_doubt(&mut self, register: usize) {
        self.registers[register].is_in_doubt = true;
    }

    /// Records an acknowledged blind write, with no other write in flight. The register's value is
    /// known again, even if it was lost.
    pub fn mark_known(&mut self, register: usize, number: u64) {
        let state = &mut self.registers[register];
        (state.acknowledged, state.is_lost, state.is_in_doubt) = (number, false, false);
    }

    /// Marks the registers of these slots as lost, including those added later.
    pub fn mark_slots_lost(&mut self, lost: impl Fn(Slot) -> bool) {
        self.lost_slots = Slot::all().filter(|slot| lost(*slot)).collect();
        for register in &mut self.registers {
            if lost(register.slot()) {
                (register.is_lost, register.is_in_doubt) = (true, true);
            }
        }
    }

    /// Requires registers added from now on to keep their writes again.
    pub fn end_data_loss(&mut self) {
        self.lost_slots.clear();
        // Clients must not keep writing registers that may have been lost.
        self.registers.iter_mut().filter(|r| r.is_lost).for_each(|r| r.is_in_doubt = true);
    }

    /// Adds a new register and returns its number.
    pub fn add(&mut self, mut register: Register) -> usize {
        register.is_lost = self.lost_slots.contains(&register.slot());
        self.registers.push(register);
        self.registers.len() - 1
    }

    /// Lower and upper bound of the number of keys. They are equal unless a write is in doubt.
    pub fn key_count_bounds(&self) -> (u64, u64) {
        let counts = self.registers.iter().map(|register| {
            let all = || {
                (register.acknowledged..=register.attempted)
                    .map(|number| register.keys_after(number))
            };
            let least = if register.is_lost { 0 } else { all().min().unwrap_or(0) };
            (least, all().max().unwrap_or(0))
        });
        counts.fold((0, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1))
    }
}

#[cfg(test)]
mod tests {
    use super::is_allowed_after_failure;
    use crate::client::Expected;

    #[test]
    fn only_a_write_may_have_an_unknown_outcome() {
        let is_allowed =
            |expected: Expected| is_allowed_after_failure(&format!("UNKNOWN (to {expected:?})"));
        assert!(is_allowed(Expected::Wrote(0, 1)));
        assert!(is_allowed(Expected::Overwrote(0, 1)));
        assert!(is_allowed(Expected::WrotePair(0, 1)));
        assert!(!is_allowed(Expected::Read(0, 1, None)));
    }
}
