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

/// The number of what is no command, or is called wrongly.
pub const OTHER: u8 = u8::MAX;

/// The number of a scan by a native client: no command of one slot.
pub const NATIVE_SCAN: u8 = u8::MAX - 1;

/// The number of a native client's question who leads what.
pub const NATIVE_TOPOLOGY: u8 = u8::MAX - 2;

/// No command has this number, or a greater one.
pub(crate) const RESERVED: u8 = NATIVE_TOPOLOGY;

/// Numbers that a command may have: every one of eight bits, so that no index needs a check.
const NUMBERS: usize = 1 << 8;

/// Calls by the number of the command and by result.
#[derive(Debug)]
pub(crate) struct Calls {
    /// By themselves, where the next command finds its count with one instruction.
    ok: [u64; NUMBERS],
    others: Box<[[u64; CallResult::ALL.len()]; NUMBERS]>,
    /// How fast they come.
    pub(crate) pace: Pace,
}

impl Calls {
    #[inline]
    pub(crate) fn count_ok(&mut self, number: u8) {
        self.ok[usize::from(number)] += 1;
    }

    #[cold]
    pub(crate) fn count_error(&mut self, number: u8, reply: &[u8]) {
        self.others[usize::from(number)][CallResult::of_error(reply) as usize] += 1;
    }

    pub(crate) fn count(&mut self, number: u8, result: CallResult) {
        match result {
            CallResult::Ok => self.count_ok(number),
            other => self.others[usize::from(number)][other as usize] += 1,
        }
    }

    fn get(&self, number: usize, result: CallResult) -> u64 {
        match result {
            CallResult::Ok => self.ok[number],
            other => self.others[number][other as usize],
        }
    }
}

impl Default for Calls {
    fn default() -> Self {
        let others = Box::new([[0; CallResult::ALL.len()]; NUMBERS]);
        Self { ok: [0; NUMBERS], others, pace: Pace::default() }
    }
}

/// Calls as others see them.
#[derive(Debug)]
pub struct SharedCalls(Box<[[Gauge; CallResult::ALL.len()]]>);

impl SharedCalls {
    /// Calls so far of the command of this number that ended so.
    pub fn get(&self, number: u8, result: CallResult) -> u64 {
        self.0[usize::from(number)][result as usize].get()
    }

    pub(crate) fn publish(&self, calls: &Calls) {
        for (number, gauges) in self.0.iter().enumerate() {
            for result in CallResult::ALL {
                gauges[result as usize].set(calls.get(number, result));
            }
        }
    }
}

impl Default for SharedCalls {
    fn default() -> Self {
        Self((0..NUMBERS).map(|_| Default::default()).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_command_has_a_number_of_its_own() {
        let mut numbers: Vec<u8> = Vec::new();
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
