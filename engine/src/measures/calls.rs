//! How often each command was called, and what became of it.

use super::gauge::Gauge;
use super::pulse::Pace;
use crate::command::Failure;

/// What became of a command, as its reply tells.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum CallResult {
    /// Executed; or queued, in a transaction.
    #[default]
    Ok,
    /// Refused, for a fault of the client or because a limit is reached.
    Error,
    /// Nobody who leads the key answered in time: CLUSTERDOWN or UNKNOWN.
    Unserved,
}

impl CallResult {
    /// Every result.
    pub const ALL: [Self; 3] = [Self::Ok, Self::Error, Self::Unserved];

    /// The word for it.
    pub fn word(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Error => "error",
            Self::Unserved => "unserved",
        }
    }

    /// What a whole reply in RESP tells.
    pub(crate) fn of(reply: &[u8]) -> Self {
        if reply.first() == Some(&b'-') { Self::of_error(reply) } else { Self::Ok }
    }

    fn of_error(reply: &[u8]) -> Self {
        let unserved = matches!(Failure::of(reply), Some(Failure::NotServed | Failure::Unknown));
        if unserved { Self::Unserved } else { Self::Error }
    }
}

/// What the calls of a command are counted by.
pub(crate) type Number = u16;

/// The number of what is no command, or is called wrongly.
pub const OTHER: Number = NUMBERS as Number - 1;

/// The number of a scan by a native client: no command of one slot.
pub const NATIVE_SCAN: Number = OTHER - 1;

/// The number of a native client's question who leads what.
pub const NATIVE_TOPOLOGY: Number = OTHER - 2;

/// No command has this number, or a greater one.
pub(crate) const RESERVED: Number = NATIVE_TOPOLOGY;

/// Numbers that a command may have.
const NUMBERS: usize = 336;

/// Those that a command with keys may have: of eight bits, so that its index needs no check.
pub(crate) const PLAIN_NUMBERS: usize = 1 << 8;

/// Calls by the number of the command and by result.
#[derive(Debug)]
pub(crate) struct Calls {
    /// By themselves, where the next command finds its count with one instruction.
    ok: [u64; NUMBERS],
    others: Box<[[u64; CallResult::ALL.len()]; NUMBERS]>,
    /// The sum of the others.
    failures: u64,
    /// How fast they come.
    pub(crate) pace: Pace,
}

impl Calls {
    /// Counts a command with keys.
    #[inline]
    pub(crate) fn count_ok(&mut self, number: Number) {
        debug_assert!(usize::from(number) < PLAIN_NUMBERS);
        self.ok[usize::from(number) % PLAIN_NUMBERS] += 1;
    }

    #[cold]
    pub(crate) fn count_error(&mut self, number: Number, reply: &[u8]) {
        self.count(number, CallResult::of_error(reply));
    }

    pub(crate) fn count(&mut self, number: Number, result: CallResult) {
        match result {
            CallResult::Ok => self.ok[usize::from(number)] += 1,
            other => {
                self.others[usize::from(number)][other as usize] += 1;
                self.failures += 1;
            }
        }
    }
}

impl Default for Calls {
    fn default() -> Self {
        let others = Box::new([[0; CallResult::ALL.len()]; NUMBERS]);
        Self { ok: [0; NUMBERS], others, failures: 0, pace: Pace::default() }
    }
}

/// Calls as others see them.
#[derive(Debug)]
pub struct SharedCalls {
    counts: Box<[[Gauge; CallResult::ALL.len()]]>,
    /// While this stays, only what went well has to be published.
    failures: Gauge,
}

impl SharedCalls {
    /// Calls so far of the command of this number that ended so.
    pub fn get(&self, number: Number, result: CallResult) -> u64 {
        self.counts[usize::from(number)][result as usize].get()
    }

    pub(crate) fn publish(&self, calls: &Calls) {
        for (gauges, ok) in self.counts.iter().zip(&calls.ok) {
            gauges[CallResult::Ok as usize].set(*ok);
        }
        if self.failures.get() == calls.failures {
            return;
        }
        self.failures.set(calls.failures);
        for (gauges, others) in self.counts.iter().zip(&*calls.others) {
            for result in [CallResult::Error, CallResult::Unserved] {
                gauges[result as usize].set(others[result as usize]);
            }
        }
    }
}

impl Default for SharedCalls {
    fn default() -> Self {
        let counts = (0..NUMBERS).map(|_| Default::default()).collect();
        Self { counts, failures: Gauge::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_command_has_a_number_of_its_own() {
        let mut numbers: Vec<Number> = Vec::new();
        for command in crate::command::all() {
            numbers.push(command.number);
            numbers.extend(command.subcommands().iter().map(|sub| sub.number));
        }
        let count = numbers.len();
        numbers.sort_unstable();
        numbers.dedup();
        assert_eq!(numbers.len(), count);
        assert!(numbers.iter().all(|number| *number < RESERVED), "{numbers:?}");
    }
}
