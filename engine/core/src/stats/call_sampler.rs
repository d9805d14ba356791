//! Counts the successful calls of each command, and samples their latency.
//!
//! A command's counter counts down to its next sample, so sampling adds one branch to a call. The
//! first calls in a window are all sampled, which covers rare commands; then the gaps grow. A call
//! that is not sampled counts with the latency of the sample before it.

use piccolo_command::number::{COMMAND_NUMBER_COUNT, CommandNumber};
use rapidhash::v3::rapidhash_v3;

use super::durations::Durations;

const GAP_CALLS_MAX: u64 = 1024;

/// The longest gap grows by one for this many calls in a window.
const CALLS_PER_GAP_STEP: u64 = 8;

/// The successful calls of all commands.
#[derive(Debug)]
pub(crate) struct CallSampler {
    /// By command number. Inline, so that the fast path needs no pointer.
    calls_until_sample: [u64; COMMAND_NUMBER_COUNT],
    /// The commands that were called, sorted by number.
    commands: Vec<CommandSamples>,
    has_samples_in_turn: bool,
}

#[derive(Debug, Default)]
struct CommandSamples {
    number: CommandNumber,
    /// The number of calls when the countdown reaches zero.
    calls_at_next_sample: u64,
    calls_before_window: u64,
    /// The calls that are in `durations` or in `calls_in_turn`.
    calls_recorded: u64,
    /// Calls whose latency is the duration of the current turn.
    calls_in_turn: u64,
    /// The latency of the last sample; `None` until its turn ends.
    last_micros: Option<u64>,
    durations: Durations,
}

impl Default for CallSampler {
    fn default() -> Self {
        Self {
            calls_until_sample: [1; COMMAND_NUMBER_COUNT],
            commands: Vec::new(),
            has_samples_in_turn: false,
        }
    }
}

impl CallSampler {
    /// Counts a call that took `micros`, or else as long as the current turn.
    #[inline]
    pub(super) fn count(&mut self, number: CommandNumber, micros: Option<u64>) {
        let left = &mut self.calls_until_sample[usize::from(number)];
        *left -= 1;
        if *left == 0 {
            self.sample(number, micros);
        }
    }

    #[inline]
    pub(crate) fn end_turn(&mut self, micros: u64) {
        if self.has_samples_in_turn {
            self.record_turn(micros);
        }
    }

    /// Completes the histograms, and samples the next call of each command.
    pub(crate) fn end_window(&mut self) {
        for command in &mut self.commands {
            let left = &mut self.calls_until_sample[usize::from(command.number)];
            let calls = command.calls_at_next_sample - std::mem::replace(left, 1);
            command.record_up_to(calls);
            (command.calls_before_window, command.calls_at_next_sample) = (calls, calls + 1);
        }
    }

    /// The exact number of calls, and the histogram, of each command that was called.
    pub(super) fn commands(&self) -> impl Iterator<Item = (CommandNumber, u64, &Durations)> {
        self.commands.iter().map(|it| {
            let left = self.calls_until_sample[usize::from(it.number)];
            (it.number, it.calls_at_next_sample - left, &it.durations)
        })
    }

    #[cold]
    fn sample(&mut self, number: CommandNumber, micros: Option<u64>) {
        let found = self.commands.binary_search_by_key(&number, |it| it.number);
        let index = found.unwrap_or_else(|index| {
            let first = CommandSamples { number, calls_at_next_sample: 1, ..Default::default() };
            self.commands.insert(index, first);
            index
        });
        let command = &mut self.commands[index];
        let calls = command.calls_at_next_sample;
        command.record_up_to(calls - 1);
        command.last_micros = micros;
        command.record_up_to(calls);
        self.has_samples_in_turn |= micros.is_none();
        let gap_max = (calls - command.calls_before_window).div_ceil(CALLS_PER_GAP_STEP);
        let gap = 1 + rapidhash_v3(&calls.to_le_bytes()) % gap_max.min(GAP_CALLS_MAX);
        command.calls_at_next_sample += gap;
        self.calls_until_sample[usize::from(number)] = gap;
    }

    #[cold]
    fn record_turn(&mut self, micros: u64) {
        self.has_samples_in_turn = false;
        for command in self.commands.iter_mut().filter(|it| it.calls_in_turn > 0) {
            command.durations.add(micros, std::mem::take(&mut command.calls_in_turn));
            command.last_micros.get_or_insert(micros);
        }
    }
}

impl CommandSamples {
    /// Records the calls up to this total with the latency of the last sample.
    fn record_up_to(&mut self, calls: u64) {
        let added = calls - std::mem::replace(&mut self.calls_recorded, calls);
        match self.last_micros {
            Some(micros) => self.durations.add(micros, added),
            None => self.calls_in_turn += added,
        }
    }
}
