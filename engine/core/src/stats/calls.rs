//! Per-command call counts, by result.

use std::sync::OnceLock;

use piccolo_command::ReplyErrorKind;
use piccolo_command::number::{COMMAND_NUMBER_COUNT, CommandNumber};
use piccolo_command::plain_read::is_plain_read;
use piccolo_schema::link::ReplySource;

use super::call_sampler::CallSampler;
use super::durations::SharedDurations;
use super::gauge::Gauge;
use super::info::RateMeter;

/// The result of a command, derived from its reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum CallResult {
    /// Executed, or queued in a transaction.
    #[default]
    Ok,
    /// Refused because of a client error or a limit.
    Error,
    /// No leader of the key's slot answered in time: CLUSTERDOWN or UNKNOWN.
    Unserved,
}

impl CallResult {
    /// Every result.
    pub const ALL: [Self; 3] = [Self::Ok, Self::Error, Self::Unserved];

    /// The label in the metrics.
    pub fn label(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Error => "error",
            Self::Unserved => "unserved",
        }
    }

    /// Classifies a complete RESP reply.
    pub(crate) fn from_reply(reply: &[u8]) -> Self {
        if reply.first() == Some(&b'-') { Self::from_error_reply(reply) } else { Self::Ok }
    }

    /// The result if `source` has written the reply. A script's error is no failure of the cluster,
    /// whatever its code.
    pub(crate) fn written_by(self, source: ReplySource) -> Self {
        if self == Self::Unserved && source == ReplySource::Command { Self::Error } else { self }
    }

    fn from_error_reply(reply: &[u8]) -> Self {
        let unserved = matches!(
            ReplyErrorKind::of(reply),
            Some(ReplyErrorKind::ClusterDown | ReplyErrorKind::OutcomeUnknown)
        );
        if unserved { Self::Unserved } else { Self::Error }
    }
}

/// Call counts by command number and result.
#[derive(Debug)]
pub(crate) struct CommandCallCounts {
    pub(crate) successes: CallSampler,
    failures_by_command: Box<[[u64; CallResult::ALL.len()]; COMMAND_NUMBER_COUNT]>,
    /// The total of all results other than `Ok`.
    pub(super) failure_total: u64,
    failed_reads: u64,
    /// The plain reads among the successes that were only queued in a MULTI.
    queued_reads: u64,
    /// Samples for the per-second rates in INFO.
    pub(crate) rate_meter: RateMeter,
}

impl CommandCallCounts {
    /// Counts a successful command.
    #[inline]
    pub(crate) fn count_ok(&mut self, number: CommandNumber) {
        self.successes.count(number, None);
    }

    /// Counts a command that was not answered at once, and took `micros`.
    pub(crate) fn count_deferred(
        &mut self,
        number: CommandNumber,
        result: CallResult,
        micros: u64,
    ) {
        match result {
            CallResult::Ok => self.successes.count(number, Some(micros)),
            failure => self.count(number, failure),
        }
    }

    pub(crate) fn count(&mut self, number: CommandNumber, result: CallResult) {
        match result {
            CallResult::Ok => self.count_ok(number),
            other => {
                self.failures_by_command[usize::from(number)][other as usize] += 1;
                self.failure_total += 1;
                self.failed_reads += u64::from(is_plain_read(number));
            }
        }
    }

    /// Notes that a command, which also counts as a success, was queued in a MULTI.
    pub(crate) fn note_queued(&mut self, number: CommandNumber) {
        self.queued_reads += u64::from(is_plain_read(number));
    }

    /// The plain reads outside transactions. They are derived, so that a read pays for no counter.
    pub(super) fn plain_reads(&self) -> u64 {
        let reads = self.successes.commands().filter(|(number, ..)| is_plain_read(*number));
        let successes: u64 = reads.map(|(_, count, _)| count).sum();
        (successes + self.failed_reads).saturating_sub(self.queued_reads)
    }
}

impl Default for CommandCallCounts {
    fn default() -> Self {
        let failures_by_command = Box::new([[0; CallResult::ALL.len()]; COMMAND_NUMBER_COUNT]);
        Self {
            successes: CallSampler::default(),
            failures_by_command,
            failure_total: 0,
            failed_reads: 0,
            queued_reads: 0,
            rate_meter: RateMeter::default(),
        }
    }
}

/// The call counts as published to other threads.
#[derive(Debug)]
pub struct SharedCalls {
    /// The number of calls, by command number and then by result.
    counts: Box<[[Gauge; CallResult::ALL.len()]]>,
    /// The number of failed calls of all commands, as last published.
    /// While this total is unchanged, only the `Ok` counts need to be published.
    failure_total: Gauge,
    /// By command number, the failed calls that the checks of users have refused.
    rejected: Box<[Gauge]>,
    /// By command number; set at the first successful call.
    durations: Box<[OnceLock<Box<SharedDurations>>]>,
}

impl SharedCalls {
    /// The number of calls of this command with this result.
    pub fn get(&self, number: CommandNumber, result: CallResult) -> u64 {
        self.counts[usize::from(number)][result as usize].get()
    }

    /// The sampled latency of this command's successful calls; `None` before the first.
    pub fn durations(&self, number: CommandNumber) -> Option<&SharedDurations> {
        self.durations[usize::from(number)].get().map(AsRef::as_ref)
    }

    pub(crate) fn rejected(&self, number: CommandNumber) -> u64 {
        self.rejected[usize::from(number)].get()
    }

    pub(crate) fn count_rejected(&self, number: CommandNumber) {
        self.rejected[usize::from(number)].set(self.rejected(number) + 1);
    }

    pub(crate) fn publish(&self, calls: &CommandCallCounts) {
        for (number, count, durations) in calls.successes.commands() {
            self.counts[usize::from(number)][CallResult::Ok as usize].set(count);
            self.durations[usize::from(number)].get_or_init(Box::default).publish(durations);
        }
        if self.failure_total.get() == calls.failure_total {
            return;
        }
        self.failure_total.set(calls.failure_total);
        for (gauges, others) in self.counts.iter().zip(&*calls.failures_by_command) {
            for result in [CallResult::Error, CallResult::Unserved] {
                gauges[result as usize].set(others[result as usize]);
            }
        }
    }
}

impl Default for SharedCalls {
    fn default() -> Self {
        let counts = (0..COMMAND_NUMBER_COUNT).map(|_| Default::default()).collect();
        let rejected = (0..COMMAND_NUMBER_COUNT).map(|_| Gauge::default()).collect();
        let durations = (0..COMMAND_NUMBER_COUNT).map(|_| OnceLock::new()).collect();
        Self { counts, failure_total: Gauge::default(), rejected, durations }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_command_has_a_number_of_its_own() {
        let mut numbers: Vec<CommandNumber> = Vec::new();
        for command in piccolo_command::all() {
            numbers.push(command.number);
            numbers.extend(command.subcommands().iter().map(|sub| sub.number));
        }
        let count = numbers.len();
        numbers.sort_unstable();
        numbers.dedup();
        assert_eq!(numbers.len(), count);
        assert!(
            numbers.iter().all(|number| *number < piccolo_command::number::FIRST_RESERVED_NUMBER),
            "{numbers:?}"
        );
    }
}
