//! Eviction (the CLOCK algorithm) in the slots that this shard leads.
//!
//! A slot's leader evicts, and replicates the eviction like any other change. A node starts
//! slightly below its limit, so that commands rarely find it full. Each leader evicts as much as is
//! written to its own slots, so that no leader is emptied by writes to the others. Only the excess
//! above the limit is divided, in proportion to how much each leads. The same applies if the full
//! node is a follower of slots that are led here. The shards of a node [evict at the same
//! pace](balance).

mod balance;
mod clock;
mod named_errors;
mod out_of_memory;
mod recent;
mod working_set;

use std::time::Duration;

use piccolo_ring::group::Group;
use piccolo_schema::time::Moment;
use piccolo_store::Victims;

use super::Replicas;
use super::local_slot::LocalSlot;
use super::observer::Observer;
use crate::shard::context::Context;
use crate::shard::context::members::Members;
use crate::shard::context::settings::Setting;
use crate::shard::env::ShardEnv;
use crate::shard::mesh::shard_request::ShardRequest;
use clock::{ClockScan, decode_slot_index_and_database};

/// Entries that one eviction step visits: about a millisecond, if all are evicted.
const STEP_VISITS_MAX: usize = 2048;

/// Eviction starts below the memory limit, by the limit divided by this.
const LIMIT_MARGIN_DIVISOR: usize = 64;

/// Above the limit by more than the limit divided by this, any shard that is written to evicts at
/// once.
const URGENT_EXCESS_DIVISOR: usize = 16;

/// The same excess as a percentage of the limit, in which peers report it.
pub(crate) const URGENT_ABOVE_PERCENT: u32 = 100 + 100 / URGENT_EXCESS_DIVISOR as u32;

/// A node that was full counts as full until it is down to this percentage of its limit.
pub(crate) const STAYS_FULL_ABOVE_PERCENT: u64 = 98;

/// Time for the other leaders to learn that this node is full, and to evict their share.
const EVICT_SHARE_INTERVAL: Duration = Duration::from_millis(250);

/// Time for the peers to apply this shard's evictions, and to report their new size.
const PEER_REPORT_DELAY: Duration = Duration::from_secs(1);

/// Delay before the next search for entries to evict, after one that found nothing.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// A shard's eviction state.
#[derive(Debug, Default)]
pub(crate) struct Eviction {
    named_errors: named_errors::NamedErrors,
    /// The clock hand (not a time source): where the search for entries to evict stands.
    clock: ClockScan,
    /// Completed rounds of the clock hand, for [`balance`].
    clock_hand_round_count: u64,
    /// The last search saw entries but none was evictable, so commands that need memory are
    /// refused.
    pub(crate) has_nothing_evictable: bool,
    /// Set if the last search found nothing: the tally's growth counter at that time.
    grown_bytes_at_failed_search: Option<usize>,
    /// The size of this shard when it last asked its siblings to evict.
    woke_siblings_at_bytes: usize,
    /// A reused buffer for the entries that one search selects; empty between searches.
    victims: Victims,
    /// When to search again, after a search that found nothing.
    retry_at: Option<Moment>,
    /// The limit, or the node's lowest size since the limit was set if that is higher. Excess is
    /// measured from here, so that lowering the limit refuses no commands.
    excess_baseline_bytes: Option<usize>,
    /// While memory is short: the value of the tally's growth counter above which this shard
    /// evicts.
    evict_above_grown_bytes: Option<usize>,
    /// When this shard next evicts its share of the node's excess.
    evict_own_share_at: Moment,
    /// The limit or the policy has changed since eviction last ran.
    has_new_setting: bool,
    /// Until when the peers' reports may predate the eviction for a lowered limit.
    ignores_peers_until: Option<Moment>,
    /// The lowest percentage that the fullest peer has reported during that time.
    fullest_peer_percent_min: u32,
    /// Set by a restore: until when eviction pauses, and how many bytes a node may
    /// exceed its limit by meanwhile.
    pause: Option<(Moment, usize)>,
    /// Eviction continues in the next turn, without delay.
    pub(crate) has_more_work: bool,
}

impl<O: Observer> Replicas<O> {
    /// Runs background eviction for up to about a millisecond. Also publishes the clock hand's
    /// progress, and wakes the siblings if they must evict.
    pub(crate) fn run_eviction(&mut self, env: &mut ShardEnv) {
        self.eviction.clock.recent.update(&env.context, &mut self.local_slots);
        if self.eviction.has_new_setting || self.eviction.ignores_peers_until.is_some() {
            self.eviction.await_current_reports(&env.context, &self.local_slots);
        }
        let is_paused = self.eviction.continue_pause(&env.context) || env.context.read_only.is_on;
        let bytes = if is_paused { 0 } else { self.eviction.bytes_to_evict(&env.context) };
        self.eviction.retry_if_grown(&env.context);
        self.eviction.retry_at.take_if(|retry_at| *retry_at <= env.context.now.moment);
        self.eviction.has_more_work = self.eviction.retry_at.is_none()
            && bytes > 0
            && self.evict(env, bytes, STEP_VISITS_MAX) < bytes
            && self.eviction.retry_at.is_none();
        if env.context.shards > 1 && self.eviction.publish(&env.context) {
            env.mesh.broadcast(&ShardRequest::Evict);
        }
    }

    /// Evicts about `bytes` bytes of entries as changes of their slots, visiting at most `visits`
    /// entries. Returns the size of the victims.
    fn evict(&mut self, env: &mut ShardEnv, bytes: usize, visits: usize) -> usize {
        let mut victims = std::mem::take(&mut self.eviction.victims);
        self.eviction.find_victims(
            &env.context,
            &mut self.local_slots,
            bytes,
            visits,
            &mut victims,
        );
        let led_before = env.context.counters.entry_and_byte_totals.led_bytes();
        for (number, found) in victims.by_table() {
            let (slot_index, database) = decode_slot_index_and_database(number);
            let local_slot = &self.local_slots[slot_index];
            if local_slot.group.as_ref().is_some_and(|it| it.serves())
                && !local_slot.has_locked_keys()
            {
                let mut evicted = 0;
                let policy = env.context.memory.policy;
                // NOLOOP must not hide a victim from the client whose write needs the room.
                O::without_writer(self, |replicas| {
                    replicas.mutate_and_replicate(env, slot_index, |keyspace| {
                        keyspace.select(database);
                        evicted = keyspace.evict(policy, found);
                    });
                });
                env.context.counters.evicted_keys += evicted as u64;
            }
        }
        let led = env.context.counters.entry_and_byte_totals.led_bytes();
        self.eviction.clock.recent.on_evicted(led_before.saturating_sub(led));
        let freed = victims.bytes;
        victims.clear();
        self.eviction.victims = victims;
        freed
    }
}

impl Eviction {
    /// Pauses eviction. The pause ends early once a node exceeds its limit by more than
    /// `excess_bytes_max`, or the limit or policy changes.
    pub(crate) fn pause(&mut self, until: Moment, excess_bytes_max: usize) {
        self.pause = Some((until, excess_bytes_max));
    }

    /// Ends a pause that is over. Returns whether one continues.
    fn continue_pause(&mut self, context: &Context) -> bool {
        let Some((until, excess_bytes_max)) = self.pause else { return false };
        self.evict_above_grown_bytes = None;
        if until <= context.now.moment || exceeds_limit_by(context, excess_bytes_max) {
            self.pause = None;
        }
        self.pause.is_some()
    }

    /// Resets the state that depends on the previous limit or policy.
    pub(crate) fn on_setting_changed(&mut self, setting: &Setting) {
        match setting {
            Setting::MemoryMax(_) => (self.excess_baseline_bytes, self.pause) = (None, None),
            Setting::Policy(_) => {
                *self =
                    Self { clock_hand_round_count: self.clock_hand_round_count, ..Self::default() }
            }
            _ => return,
        }
        self.has_new_setting = true;
    }

    /// Defers eviction for full peers while this node shrinks to a lowered limit. That shrinks the
    /// peers too, and their earlier excess would be evicted again from what is left.
    #[cold]
    fn await_current_reports(&mut self, context: &Context, local_slots: &[LocalSlot]) {
        let (now, limit) = (context.now.moment, context.memory.limit());
        if (std::mem::take(&mut self.has_new_setting) || self.has_more_work)
            && context.measure_memory().saturating_sub(limit) > limit / URGENT_EXCESS_DIVISOR
        {
            self.ignores_peers_until = Some(now + PEER_REPORT_DELAY);
        } else if self.ignores_peers_until.take_if(|until| *until <= now).is_some() {
            self.evict_for_full_peers(context, local_slots, &Members::default());
        }
    }

    /// Whether the node exceeds its limit by more than the margin.
    fn is_far_above_limit(&mut self, context: &Context) -> bool {
        self.excess_bytes(context) > context.memory.limit() / LIMIT_MARGIN_DIVISOR
    }

    /// Whether the node is so far above its limit that eviction waits for no sibling and no later
    /// turn.
    fn is_urgent(&mut self, context: &Context) -> bool {
        self.excess_bytes(context) > context.memory.limit() / URGENT_EXCESS_DIVISOR
    }

    /// Bytes by which the node exceeds its limit, not counting the excess from lowering the limit.
    /// Updates `excess_baseline_bytes`.
    fn excess_bytes(&mut self, context: &Context) -> usize {
        let bytes = context.node_bytes();
        let excess_baseline_bytes = self
            .excess_baseline_bytes
            .map_or(bytes, |excess_baseline_bytes| excess_baseline_bytes.min(bytes));
        let excess_baseline_bytes = excess_baseline_bytes.max(context.memory.limit());
        self.excess_baseline_bytes = Some(excess_baseline_bytes);
        bytes.saturating_sub(excess_baseline_bytes)
    }

    /// Whether the last search found nothing to evict, and nothing was added since.
    fn has_run_out_of_victims(&self, context: &Context) -> bool {
        self.grown_bytes_at_failed_search.is_some_and(|at| {
            bytes_grown_past_threshold(
                context.counters.entry_and_byte_totals.net_led_growth_bytes(),
                at,
            ) == 0
        })
    }

    /// Ends the delay after a failed search if a node is full and entries were added since, which
    /// may be evictable.
    fn retry_if_grown(&mut self, context: &Context) {
        let has_grown =
            self.grown_bytes_at_failed_search.is_some() && !self.has_run_out_of_victims(context);
        if has_grown && (context.is_full() || has_full_peer(context)) {
            self.restart_search();
        }
    }

    /// Whether this shard leaves eviction to siblings whose clock hands are behind its own. Never
    /// if eviction is urgent or a peer is full. Also caps this shard's round count.
    fn waits_for_siblings(&mut self, context: &Context) -> bool {
        let Some(rounds_max) = balance::clock_hand_round_limit(context) else { return false };
        self.clock_hand_round_count = self.clock_hand_round_count.min(rounds_max);
        self.clock_hand_round_count == rounds_max
            && !has_full_peer(context)
            && !self.is_urgent(context)
    }

    /// Publishes the clock hand's progress. Returns whether the siblings must be woken to evict.
    fn publish(&mut self, context: &Context) -> bool {
        let has_run_out_of_victims = self.has_run_out_of_victims(context);
        context.own_state().memory.eviction_clock_revolutions.set(self.clock_hand_round_count);
        context.own_state().memory.has_nothing_to_evict.set(has_run_out_of_victims.into());
        let bytes = context.counters.entry_and_byte_totals.bytes();
        self.woke_siblings_at_bytes = self.woke_siblings_at_bytes.min(bytes);
        let wakes = context.node_bytes() > eviction_threshold(context)
            && bytes > self.woke_siblings_at_bytes + context.measure_interval_bytes()
            && (self.grown_bytes_at_failed_search.is_some()
                || self.waits_for_siblings(context)
                || context.is_full());
        if wakes {
            self.woke_siblings_at_bytes = bytes;
        }
        wakes
    }

    /// The number of bytes to evict from the slots that this shard leads: their growth since memory
    /// became short, plus at intervals a share of the node's excess. Updates the growth threshold,
    /// and resets it and the search once no node is short of memory.
    fn bytes_to_evict(&mut self, context: &Context) -> usize {
        let (eviction_threshold, limit) = (eviction_threshold(context), context.memory.limit());
        let (tally, grown) = (
            &context.counters.entry_and_byte_totals,
            context.counters.entry_and_byte_totals.net_led_growth_bytes(),
        );
        let bytes =
            if context.node_bytes() > eviction_threshold { context.measure_memory() } else { 0 };
        if bytes <= eviction_threshold && !has_full_peer(context) {
            self.evict_above_grown_bytes = None;
            self.restart_search();
            return 0;
        }
        if self.waits_for_siblings(context) {
            self.evict_above_grown_bytes = None;
            if bytes <= limit {
                // The siblings find victims, so this shard need not evict entries that are in use.
                self.clock.reset_rounds_without_victim();
            }
            return 0;
        }
        self.evict_above_grown_bytes.get_or_insert(grown);
        let (led, all) = (tally.led() as u128, (tally.led() + tally.followed()) as u128);
        let due = led == all
            || !evicts_for_peers(context)
            || context.now.moment >= self.evict_own_share_at;
        if due
            && (bytes > limit
                || bytes > eviction_threshold
                    && balance::is_relied_on_by_sibling(context, self.clock_hand_round_count))
        {
            let part = balance::own_share_bytes(
                context,
                self.clock_hand_round_count,
                bytes - eviction_threshold,
            ) as u128;
            // A shard that leads nothing searches too, so that its siblings learn that it has no
            // victims.
            self.lower_growth_threshold(grown, ((part * led / all.max(1)) as usize).max(1));
            // After a lowered limit the other leaders have much to evict, and need more time.
            self.evict_own_share_at = (context.now.moment + EVICT_SHARE_INTERVAL)
                .max(self.ignores_peers_until.unwrap_or_default());
        } else if due
            && led < all
            && evicts_for_peers(context)
            && bytes > eviction_threshold
            && has_more_than_its_share(context)
        {
            self.lower_growth_threshold(
                grown,
                limit / LIMIT_MARGIN_DIVISOR / usize::from(context.shards),
            );
            self.evict_own_share_at = context.now.moment + EVICT_SHARE_INTERVAL;
        }
        let due_bytes = self
            .evict_above_grown_bytes
            .map_or(0, |growth_threshold| bytes_grown_past_threshold(grown, growth_threshold));
        if context.shards > 1 && !has_full_peer(context) {
            // Siblings may have evicted for this shard's growth while it slept or searched.
            due_bytes.min(bytes - eviction_threshold + limit / LIMIT_MARGIN_DIVISOR)
        } else {
            due_bytes
        }
    }

    /// Bytes to evict before executing a command that still lacks memory for `uncovered` bytes.
    fn bytes_to_evict_for_command(&mut self, context: &Context, uncovered: usize) -> usize {
        if self.retry_at.is_some() || self.waits_for_siblings(context) {
            0
        } else if !context.memory.policy.is_volatile() {
            if self.is_urgent(context) { uncovered } else { 0 }
        } else if self.is_far_above_limit(context) {
            uncovered.max(self.excess_bytes(context).saturating_sub(context.memory.limit() / 2))
        } else {
            0
        }
    }

    /// Handles new memory usage of other nodes. Evicts nothing itself: it moves the growth
    /// threshold, so that slots led here with a replica on a full node evict their share later.
    ///
    /// A large excess is evicted once, and the reports are then ignored until they stop falling.
    /// They still include what the leaders are evicting, which would be evicted a second time.
    pub(crate) fn evict_for_full_peers(
        &mut self,
        context: &Context,
        local_slots: &[LocalSlot],
        before: &Members,
    ) {
        if before.full == context.members.full
            || !context.memory.policy.evicts()
            || !evicts_for_peers(context)
        {
            return;
        }
        let fullest = context.members.full.values().copied().max().unwrap_or(0);
        let is_ignored = self.ignores_peers_until.is_some();
        if fullest > URGENT_ABOVE_PERCENT
            && (!is_ignored || fullest < self.fullest_peer_percent_min)
        {
            self.ignores_peers_until = Some(context.now.moment + PEER_REPORT_DELAY);
            self.fullest_peer_percent_min = fullest;
        }
        if is_ignored {
            return;
        }
        let mut bytes = 0;
        for local_slot in local_slots {
            let Some(group) = local_slot.group.as_ref().filter(|group| group.serves()) else {
                continue;
            };
            let voters = group.config().voters.iter();
            let percent = voters.filter_map(|id| context.members.full.get(id)).max();
            let percent = percent.map_or(STAYS_FULL_ABOVE_PERCENT, |percent| u64::from(*percent));
            let over = u128::from(percent.saturating_sub(STAYS_FULL_ABOVE_PERCENT));
            bytes += local_slot.table.bytes() as u128 * over / u128::from(percent);
        }
        if bytes > 0 {
            self.lower_growth_threshold(
                context.counters.entry_and_byte_totals.net_led_growth_bytes(),
                bytes as usize,
            );
        } else if let Some(growth) = growth_allowed_by_fullest_peer(context) {
            self.evict_above_grown_bytes = Some(
                context.counters.entry_and_byte_totals.net_led_growth_bytes().wrapping_add(growth),
            );
        }
    }

    /// Collects victims of about `bytes` bytes in total, visiting at most `visits` entries. A
    /// search that fails is recorded, and delays the next one by `RETRY_DELAY`.
    fn find_victims(
        &mut self,
        context: &Context,
        local_slots: &mut [LocalSlot],
        bytes: usize,
        mut visits: usize,
        victims: &mut Victims,
    ) {
        let mut skipped = 0_usize;
        while visits > 0 && victims.bytes < bytes {
            let before = victims.bytes;
            let is_needed = frees_needed_memory(context, &local_slots[self.clock.slot_index()]);
            let limits = (&mut visits, bytes);
            let passed =
                self.clock.advance(context, local_slots, is_needed, limits, &mut skipped, victims);
            if victims.bytes > before {
                self.restart_search();
            } else if self.clock.has_search_failed(local_slots.len()) {
                let has_entries = self.clock.has_seen_entries();
                self.restart_search();
                (self.has_nothing_evictable, self.grown_bytes_at_failed_search) = (
                    has_entries,
                    Some(context.counters.entry_and_byte_totals.net_led_growth_bytes()),
                );
                // Growth in slots where no node is short of memory need not be evicted later.
                self.evict_above_grown_bytes.take_if(|_| !has_entries);
                self.retry_at = Some(context.now.moment + RETRY_DELAY);
                visits = 0;
            }
            if passed && self.clock.slot_index() == 0 {
                self.clock_hand_round_count += 1;
                if self.waits_for_siblings(context) {
                    break;
                }
            }
        }
    }

    /// Restarts the search for victims, and forgets a failed search and its retry delay.
    fn restart_search(&mut self) {
        self.clock.restart();
        (self.has_nothing_evictable, self.grown_bytes_at_failed_search, self.retry_at) =
            (false, None, None);
    }

    /// Lowers the threshold so that `bytes` are evicted, unless more are already due.
    fn lower_growth_threshold(&mut self, grown: usize, bytes: usize) {
        let left = self
            .evict_above_grown_bytes
            .map_or(0, |growth_threshold| bytes_grown_past_threshold(grown, growth_threshold));
        self.evict_above_grown_bytes = Some(grown.wrapping_sub(bytes.max(left)));
    }
}

/// Whether this node or another is more than `bytes` above its limit.
pub(crate) fn exceeds_limit_by(context: &Context, bytes: usize) -> bool {
    let Context { memory, members, .. } = context;
    let percent_max = || 100 + bytes.div_ceil((memory.smallest_node_limit_bytes / 100).max(1));
    context.is_full() && context.node_bytes().saturating_sub(memory.limit()) > bytes
        || members.full.values().any(|percent| *percent as usize > percent_max())
}

/// Whether leaders evict for full followers. In a cache, only a migrating slot has a
/// follower, and those few slots would lose all their keys, however popular.
pub(crate) fn evicts_for_peers(context: &Context) -> bool {
    !context.is_cache()
}

/// Whether this shard may have to evict for another node.
#[inline]
fn has_full_peer(context: &Context) -> bool {
    !context.members.full.is_empty() && evicts_for_peers(context)
}

/// Bytes by which the wrapping counter `grown` exceeds `growth_threshold`.
fn bytes_grown_past_threshold(grown: usize, growth_threshold: usize) -> usize {
    usize::try_from(grown.wrapping_sub(growth_threshold).cast_signed()).unwrap_or(0)
}

/// Bytes by which the slots led here may grow once the fullest peer has free memory again: half of
/// their share of that memory, since the peer's report is slightly out of date.
fn growth_allowed_by_fullest_peer(context: &Context) -> Option<usize> {
    let percent = *context.members.full.values().max()? as usize;
    let (tally, held) = (&context.counters.entry_and_byte_totals, context.report.replicas as usize);
    let there = tally.bytes() * (STAYS_FULL_ABOVE_PERCENT as usize).checked_sub(percent)? / percent;
    let here = eviction_threshold(context).checked_sub(context.node_bytes())?
        / usize::from(context.shards);
    Some(there.min(here) * tally.led_slots().len() / held.max(1) / 2)
}

/// Whether the slots led here have a quarter more entries than the average of all slots held here.
/// Their leader then frees a little for the other leaders, or it would keep its share of a cache
/// forever.
fn has_more_than_its_share(context: &Context) -> bool {
    let (tally, held) = (&context.counters.entry_and_byte_totals, context.report.replicas as usize);
    4 * tally.led() * held > 5 * (tally.led() + tally.followed()) * tally.led_slots().len()
}

/// Whether evicting in a slot frees memory on a node that is short of it.
fn frees_needed_memory(context: &Context, local_slot: &LocalSlot) -> bool {
    let full = &context.members.full;
    let has_full_voter = |group: &Group| {
        has_full_peer(context) && group.config().voters.iter().any(|id| full.contains_key(id))
    };
    let is_short_here = context.node_bytes() > eviction_threshold(context);
    let group = local_slot.group.as_ref().filter(|_| !local_slot.table.is_empty());
    group.is_some_and(|group| group.serves() && (is_short_here || has_full_voter(group)))
}

/// The node size in bytes above which eviction starts.
fn eviction_threshold(context: &Context) -> usize {
    context.memory.limit() - context.memory.limit() / LIMIT_MARGIN_DIVISOR
}

#[cfg(test)]
mod tests;
