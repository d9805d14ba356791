//! Active expiry: the background sweep that deletes expired entries and hash fields.

use std::time::Duration;

use piccolo_schema::time::{Moment, UnixMillis};

use crate::shard::env::ShardEnv;
use crate::shard::features::leader::Replicas;

/// Limit on the entries that one sweep visits: about a millisecond, if all have expired.
const SWEEP_ENTRIES_MAX: usize = 2048;

/// If at least one in this many visited entries had expired, the next sweep follows at once
/// (source: redis, which makes an extra effort while more than 10 % are expired).
const EXPIRED_RATIO_DIVISOR: usize = 10;

/// The time between sweeps that find many expired hash fields. Without a pause, their deletions
/// could queue up on the links to followers, ahead of the writes of clients.
const FIELD_SWEEP_INTERVAL: Duration = Duration::from_millis(2);

/// The state of a shard's expiry sweep.
#[derive(Debug, Default)]
pub(crate) struct Expiry {
    /// The next sweep starts at the first led slot from this number on.
    next_slot: usize,
    /// Set by each tick, and by a sweep that has found many expired entries.
    pub(crate) next_sweep_at: Moment,
    /// Until when sweeps are skipped, because the last one found nothing to do.
    sweep_skip_period: Option<SweepSkipPeriod>,
    /// Whether the node's time was unchecked at the last sweep.
    was_time_unchecked: bool,
}

/// While no table changes, no entry expires before `no_expiry_before`, and sweeps are skipped.
#[derive(Clone, Copy, Debug)]
struct SweepSkipPeriod {
    /// The shard's count of table changes at the sweep that found nothing. A change ends the skip.
    table_change_count: u64,
    no_expiry_before: UnixMillis,
}

impl Expiry {
    pub(crate) fn new() -> Self {
        Self { next_sweep_at: Moment::NEVER, ..Self::default() }
    }

    /// Deletes expired entries as changes of their slots, visiting a bounded number of slots and
    /// entries.
    pub(crate) fn sweep(&mut self, slots: &mut Replicas, env: &mut ShardEnv) {
        let (wall, table_change_count) =
            (env.context.now.wall, env.context.counters.entry_and_byte_totals.change_count());
        self.next_sweep_at = Moment::NEVER;
        // One more sweep is skipped: its turn may have read the time before the check.
        let is_time_unchecked = env.context.conditions.is_time_unchecked;
        if std::mem::replace(&mut self.was_time_unchecked, is_time_unchecked) || is_time_unchecked {
            return;
        }
        if self.sweep_skip_period.is_some_and(|idle| {
            idle.table_change_count == table_change_count && wall < idle.no_expiry_before
        }) {
            return;
        }
        let (mut left, mut expired) = (SWEEP_ENTRIES_MAX, 0);
        let fields_before = env.context.counters.expired.fields.get();
        let mut first = UnixMillis(u64::MAX);
        // Only led slots are visited, so that the work of a cluster does not grow with its nodes.
        for _ in 0..env.context.counters.entry_and_byte_totals.led_slots().len() {
            let led = env.context.counters.entry_and_byte_totals.led_slots();
            let Some(slot) = led.first_from(self.next_slot).or_else(|| led.first_from(0)) else {
                break;
            };
            let slot_index = slots.slot_index(slot);
            first = first.min(slots.local_slots[slot_index].table.first_expiry().unwrap_or(first));
            // Advance even if the table was not finished; it resumes on the next visit. A large
            // table may always have expired entries.
            self.next_slot = slot.index() + 1;
            let (seen, deleted) = expire_in_slot(slots, env, slot_index, left);
            (left, expired) = (left.saturating_sub(seen), expired + deleted);
            if left == 0 {
                break;
            }
        }
        if left == 0 && expired * EXPIRED_RATIO_DIVISOR >= SWEEP_ENTRIES_MAX {
            let fields = (env.context.counters.expired.fields.get() - fields_before) as usize;
            let pause = if 2 * fields > expired { FIELD_SWEEP_INTERVAL } else { Duration::ZERO };
            self.next_sweep_at = env.context.now.moment + pause;
        }
        self.sweep_skip_period = (wall < first)
            .then_some(SweepSkipPeriod { table_change_count, no_expiry_before: first });
    }
}

/// Deletes expired entries of a slot that is served here and has no locks, as a replicated change.
/// Returns how many entries were visited, and how many of them were deleted.
fn expire_in_slot(
    slots: &mut Replicas,
    env: &mut ShardEnv,
    slot_index: usize,
    entries_max: usize,
) -> (usize, usize) {
    let (wall, local_slot) = (env.context.now.wall, &slots.local_slots[slot_index]);
    // Check the table first: it is inline, the group is a cache miss, and few tables have expired
    // entries.
    if local_slot.table.first_expiry().is_none_or(|at| at > wall)
        || local_slot.group.as_ref().is_none_or(|group| !group.serves())
        || local_slot.has_locked_keys()
        || !slots.has_disks_for_change(env, slots.slot_at(slot_index))
    {
        return (0, 0);
    }
    let mut swept = (0, 0);
    slots.feed.disk.iter_mut().for_each(|disk| disk.is_expiring = true);
    slots.mutate_and_replicate(env, slot_index, |keyspace| swept = keyspace.sweep(entries_max));
    slots.feed.disk.iter_mut().for_each(|disk| disk.is_expiring = false);
    swept
}

#[cfg(test)]
mod tests {
    use piccolo_schema::key_slot::slot_of;
    use piccolo_schema::time::Now;
    use piccolo_store::collection::Kind;

    use super::*;
    use crate::shard::Shard;
    use crate::shard::context::TICK_INTERVAL;
    use crate::shard::testing::{leader, wait};

    /// A shard that has already counted its slots.
    fn shard() -> Shard {
        let mut shard = leader(Now { moment: Moment(1), wall: UnixMillis(1_700_000_000_000) });
        wait(&mut shard, TICK_INTERVAL);
        turns_at_once(&mut shard);
        shard
    }

    /// Writes an entry with a TTL of `millis` milliseconds.
    fn put(shard: &mut Shard, key: &str, millis: u64) {
        let slot_index = shard.slots.slot_index(slot_of(key.as_bytes()));
        let expires_at = UnixMillis(shard.env.context.now.wall.0 + millis);
        shard.slots.mutate_and_replicate(&mut shard.env, slot_index, |keyspace| {
            let key = keyspace.key(key.as_bytes());
            keyspace.put(key, b"v", Some(expires_at));
        });
    }

    /// Runs the turns that are due immediately, and returns their number.
    fn turns_at_once(shard: &mut Shard) -> usize {
        let mut turns = 0;
        while shard.deadline() <= shard.env.context.now.moment && turns < 1000 {
            shard.turn();
            turns += 1;
        }
        turns
    }

    #[test]
    fn a_large_slot_that_always_has_expired_keys_does_not_starve_others() {
        let mut shard = shard();
        for i in 0..5000 {
            put(&mut shard, &format!("{{large}}{i}"), 1_000_000);
        }
        put(&mut shard, "other", 1000);
        for _ in 0..100 {
            put(&mut shard, "{large}0", 1);
            wait(&mut shard, TICK_INTERVAL);
        }
        assert!(
            shard.slots.local_slots[shard.slots.slot_index(slot_of(b"other"))].table.is_empty()
        );
    }

    #[test]
    fn the_next_sweep_follows_at_once_while_many_keys_are_expired() {
        for key in ["", "{one}"] {
            let mut shard = shard();
            for i in 0..20_000 {
                put(&mut shard, &format!("{key}{i}"), 100);
            }
            wait(&mut shard, Duration::from_millis(100));
            let turns = turns_at_once(&mut shard);
            assert_eq!(
                (shard.env.context.counters.entry_and_byte_totals.led(), turns),
                (0, 20_000 / SWEEP_ENTRIES_MAX),
                "{key}"
            );
        }
    }

    #[test]
    fn expired_fields_are_deleted_in_even_steps_in_one_hash_or_in_many() {
        for hashes in [1, 250] {
            let mut shard = shard();
            let at = UnixMillis(shard.env.context.now.wall.0 + 100);
            let slot_index = shard.slots.slot_index(slot_of(b"one"));
            shard.slots.mutate_and_replicate(&mut shard.env, slot_index, |keyspace| {
                for i in 0..=3000_u32 {
                    let (key, field) = (format!("{{one}}{}", i % hashes), i.to_le_bytes());
                    let key = keyspace.key(key.as_bytes());
                    let at = (i > 0).then_some(at);
                    keyspace
                        .alter(key, Kind::Hash, |it| it.set_with_expiry(&field, b"", at))
                        .unwrap();
                }
            });
            wait(&mut shard, Duration::from_millis(100));
            turns_at_once(&mut shard);
            assert!(
                (900..1500).contains(&shard.env.context.counters.expired.fields.get()),
                "{hashes}"
            );
            (0..3).for_each(|_| wait(&mut shard, FIELD_SWEEP_INTERVAL));
            let counters = &shard.env.context.counters;
            assert_eq!(
                (counters.expired.fields.get(), counters.entry_and_byte_totals.led()),
                (3000, 1)
            );
        }
    }

    #[test]
    fn a_key_written_while_sweeps_are_skipped_expires_in_time() {
        let mut shard = shard();
        put(&mut shard, "later", 60_000);
        wait(&mut shard, TICK_INTERVAL);
        assert!(
            shard.maintenance.expiry.sweep_skip_period.is_some(),
            "no sweep is needed for a minute"
        );
        put(&mut shard, "soon", 100);
        wait(&mut shard, Duration::from_millis(100));
        assert_eq!(shard.env.context.counters.entry_and_byte_totals.led(), 1);
        wait(&mut shard, Duration::from_mins(1));
        assert_eq!(shard.env.context.counters.entry_and_byte_totals.led(), 0);
    }

    #[test]
    fn only_led_slots_are_swept_and_a_new_leadership_ends_the_skipping() {
        let (mut shard, slot) = (shard(), slot_of(b"k"));
        put(&mut shard, "k", 1);
        for (leads, count) in [(false, 1), (true, 0)] {
            let index = shard.slots.slot_index(slot);
            let totals = &mut shard.env.context.counters.entry_and_byte_totals;
            totals.set_leadership(slot, leads, &shard.slots.local_slots[index].table);
            shard.env.context.now.wall.0 += 100;
            shard.maintenance.expiry.sweep(&mut shard.slots, &mut shard.env);
            assert_eq!(shard.slots.local_slots[index].table.len(), count);
        }
    }

    #[test]
    fn the_next_sweep_waits_when_few_keys_are_expired() {
        let mut shard = shard();
        for i in 0..20_000 {
            put(&mut shard, &format!("{{one}}{i}"), if i % 20 == 0 { 100 } else { 100_000 });
        }
        wait(&mut shard, Duration::from_millis(100));
        assert_eq!(turns_at_once(&mut shard), 0);
        for _ in 0..20 {
            wait(&mut shard, TICK_INTERVAL);
        }
        assert_eq!(shard.env.context.counters.entry_and_byte_totals.led(), 19_000);
    }
}
