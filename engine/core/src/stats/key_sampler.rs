//! Samples the commands that a shard executes, to find its hot keys and slots.

use std::time::Duration;

use super::slot_load::SlotLoadMeter;
use crate::shard::protocol::Kind;
use crate::shard::protocol::internal::Internal;
use piccolo_command::plain_read::is_plain_read;
use piccolo_command::script::forwarded_keys;
use piccolo_command::{Command, Executor, find_internal, resolve};
use piccolo_resp::Args;
use piccolo_resp::parse::{Limits, Parsed, Parser};
use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::key::Key;
use piccolo_schema::locator::Locator;
use piccolo_store::KeyHasher;
use piccolo_store::hot_keys::HotKeys;
use rapidhash::v3::rapidhash_v3;

const HALF_LIFE: Duration = Duration::from_secs(30);

/// The range of the mean number of commands per sample. It rises with the load.
const PERIOD_MIN: u32 = 8;
const PERIOD_MAX: u32 = 1024;

/// After this many samples within a window, the period doubles.
const SAMPLES_PER_DOUBLING: u32 = 64;

/// The most commands of a transaction, and keys of a command, that one sample records.
const SAMPLE_ITEMS_MAX: usize = 64;

/// Decides which commands are sampled, and records their keys.
#[derive(Debug)]
pub(crate) struct KeySampler {
    pub(crate) hot_keys: HotKeys,
    pub(crate) slots: SlotLoadMeter,
    /// A copy of the shard's, so that the fast path keeps no slot for a rare sample.
    pub(crate) locator: Locator,
    /// Plain reads run at any replica, so they are no load that a change of leader would move.
    pub(crate) are_reads_local: bool,
    /// The slot of the sample that is being taken, and the number of its keys so far.
    sampled_keys: Option<(Slot, u32)>,
    /// The commands of this window, once `commands_left` reaches zero.
    commands_at_next_sample: u64,
    /// Counts down to the next sample.
    commands_left: u32,
    period: u32,
    samples_in_window: u32,
    gaps_drawn: u64,
}

impl Default for KeySampler {
    fn default() -> Self {
        Self {
            hot_keys: HotKeys::default(),
            slots: SlotLoadMeter::default(),
            locator: Locator::default(),
            are_reads_local: false,
            sampled_keys: None,
            commands_at_next_sample: PERIOD_MIN.into(),
            commands_left: PERIOD_MIN,
            period: PERIOD_MIN,
            samples_in_window: 0,
            gaps_drawn: 0,
        }
    }
}

impl KeySampler {
    /// Counts a command. If this returns true, the caller must call a `sample_` method.
    #[inline]
    pub(crate) fn is_due(&mut self) -> bool {
        self.commands_left -= 1;
        self.commands_left == 0
    }

    #[cold]
    pub(crate) fn sample_key(&mut self, database: Database, key: Key<'_>) {
        self.record_key(database, key, true);
        self.end_sample();
    }

    #[cold]
    pub(crate) fn sample_command(
        &mut self,
        hasher: KeyHasher,
        database: Database,
        command: &Command,
        args: &Args<'_>,
    ) {
        self.record_keys(hasher, database, command, args);
        self.end_sample();
    }

    /// Samples an encoded command or transaction.
    #[cold]
    pub(crate) fn sample_request(
        &mut self,
        hasher: KeyHasher,
        mut database: Database,
        kind: Kind,
        body: &[u8],
    ) {
        let (mut parser, mut at, mut spans) = (Parser::new(Limits::default()), 0, Vec::new());
        for _ in 0..SAMPLE_ITEMS_MAX {
            let Ok(Parsed::Command { end, .. }) = parser.next(body, at, &mut spans) else { break };
            let args = Args::new(body, &spans);
            if let Some(command) = client_command(kind, &args) {
                self.record_keys(hasher, database, command, &args);
            } else if let Some(Internal::Select { database: selected }) =
                Internal::decode(&body[at..end])
            {
                database = selected;
            }
            at = end;
            spans.clear();
        }
        self.end_sample();
    }

    /// Decays the counts, and samples more often if the load has fallen.
    pub(crate) fn end_window(&mut self, window: Duration) {
        self.hot_keys.decay((-window.div_duration_f64(HALF_LIFE)).exp2());
        let left = u64::from(self.commands_left);
        let commands = std::mem::replace(&mut self.commands_at_next_sample, left) - left;
        self.slots.advance(window, commands);
        if std::mem::take(&mut self.samples_in_window) < SAMPLES_PER_DOUBLING / 4 {
            self.period = PERIOD_MIN.max(self.period / 2);
            self.draw_gap();
        }
    }

    fn record_keys(
        &mut self,
        hasher: KeyHasher,
        database: Database,
        command: &Command,
        args: &Args<'_>,
    ) {
        // Neither the search for hot keys nor the cluster's own databases are accesses by clients.
        if command.name.starts_with("object|") || Database::new(database.number()).is_none() {
            return;
        }
        let is_plain_read = is_plain_read(command.number);
        let record = |index| {
            let bytes = args.get(index);
            self.record_key(database, Key { bytes, hash: hasher.hash(bytes) }, is_plain_read);
        };
        if !matches!(command.executor, Executor::Script(_)) {
            command.keys(args).take(SAMPLE_ITEMS_MAX).for_each(record);
        } else if let Ok(keys) = forwarded_keys(args) {
            keys.take(SAMPLE_ITEMS_MAX).for_each(record);
        }
    }

    fn record_key(&mut self, database: Database, key: Key<'_>, is_plain_read: bool) {
        self.hot_keys.record(database, key, self.period);
        if is_plain_read && self.are_reads_local {
            return;
        }
        let first = || (self.locator.slot(database, key.bytes), 0);
        self.sampled_keys.get_or_insert_with(first).1 += 1;
    }

    fn end_sample(&mut self) {
        self.slots.record(self.period, self.sampled_keys.take());
        self.samples_in_window = self.samples_in_window.wrapping_add(1);
        if self.samples_in_window.is_multiple_of(SAMPLES_PER_DOUBLING) {
            self.period = PERIOD_MAX.min(self.period * 2);
        }
        self.draw_gap();
    }

    /// Gaps are geometric, so that each command is equally likely to be sampled, even in a workload
    /// that repeats a pattern.
    fn draw_gap(&mut self) {
        self.gaps_drawn += 1;
        let uniform = (rapidhash_v3(&self.gaps_drawn.to_le_bytes()) | 1) as f64 / u64::MAX as f64;
        self.commands_at_next_sample -= u64::from(self.commands_left);
        self.commands_left = 1 + uniform.log(1.0 - 1.0 / f64::from(self.period)) as u32;
        self.commands_at_next_sample += u64::from(self.commands_left);
    }
}

/// The RESP command or native operation with these arguments; `None` for the cluster's own work.
fn client_command(kind: Kind, args: &Args<'_>) -> Option<&'static Command> {
    if kind.is_from_client() {
        return resolve(args).ok();
    }
    find_internal(args.get(0)).filter(|it| it.native_op().is_some() && it.arity_ok(args.len()))
}

#[cfg(test)]
mod tests {
    use piccolo_schema::ids::ClusterId;

    use super::*;
    use crate::shard::protocol::encode_command;
    use crate::stats::slot_load::WINDOW;

    #[test]
    fn local_reads_make_a_key_hot_but_not_its_slot() {
        for (name, are_reads_local, hot_slots) in
            [("GET", false, 1), ("GET", true, 0), ("INCR", true, 1)]
        {
            let mut sampler = KeySampler { are_reads_local, ..KeySampler::default() };
            let (hasher, body) =
                (KeyHasher::new(ClusterId(7)), encode_command(&[name.as_bytes(), b"k"]));
            for _ in 0..1000 {
                if sampler.is_due() {
                    sampler.sample_request(hasher, Database::FIRST, Kind::Command, &body);
                }
            }
            sampler.end_window(WINDOW);
            let hot = (sampler.hot_keys.hottest(9).len(), sampler.slots.load.hot_slots.len());
            assert_eq!(hot, (1, hot_slots), "{name}");
        }
    }
}
