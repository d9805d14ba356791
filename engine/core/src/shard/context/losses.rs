//! Warnings about data loss and recovery, batched into one log line for each kind. Hundreds of
//! slots are lost together, and a shard discovers them over several scans.

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_schema::ids::Slot;
use piccolo_schema::time::Moment;
use piccolo_text::plural::count_phrase;

use crate::shard::context::Context;

/// The warning is logged after this long without a further loss. It is longer than the time between
/// two scans for leaderless slots.
const WARNING_DEBOUNCE: Duration = Duration::from_secs(1);

/// The longest that a warning is delayed while losses continue.
const WARNING_DELAY_MAX: Duration = Duration::from_secs(5);

/// What has happened to a slot. The warnings are logged in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Loss {
    /// It is recreated empty here.
    Recreated,
    /// It is recovered from the replica here, which has every acknowledged write.
    Recovered,
    /// It is recovered from the replica here, although lost replicas may have had later
    /// acknowledged writes.
    RecoveredPossiblyStale,
    /// A node that restarted without its data took over its former vote, while the third replica
    /// is unreachable. It may have lost writes that it had acknowledged.
    UnverifiedSuccessor,
    /// Its crashed voters elect a leader without an unreachable voter.
    ElectionWithoutVoter,
    /// Other nodes took it over without this node's writes, while it was partitioned or paused.
    TakenOver,
    /// This node cannot decode a change or a snapshot chunk.
    Undecodable,
    /// [`Self::Recreated`] in a cache, which never promised to keep the keys.
    RecreatedInCache,
    /// [`Self::TakenOver`] in a cache.
    TakenOverInCache,
}

impl Context {
    /// Records a loss in a slot that has `keys` here, for a later warning. Counts it if
    /// acknowledged writes may be missing.
    pub(crate) fn record_loss(&mut self, loss: Loss, slot: Slot, keys: usize) {
        let loss = match loss {
            Loss::Recreated if self.is_cache() => Loss::RecreatedInCache,
            Loss::TakenOver if self.is_cache() => Loss::TakenOverInCache,
            other => other,
        };
        self.counters.cache_slots_recreated += u64::from(loss == Loss::RecreatedInCache);
        self.counters.slots_with_data_loss += match loss {
            Loss::Recovered
            | Loss::Undecodable
            | Loss::RecreatedInCache
            | Loss::TakenOverInCache => 0,
            Loss::TakenOver if keys == 0 => 0,
            _ => 1,
        };
        self.losses.record(loss, slot, keys, self.now.moment);
    }
}

/// Losses that have not been logged yet.
#[derive(Debug, Default)]
pub(crate) struct PendingLossWarnings {
    by_kind: BTreeMap<Loss, AffectedSlots>,
    /// When the first and the last of them were recorded.
    first_and_last_loss_at: Option<(Moment, Moment)>,
}

#[derive(Clone, Copy, Debug)]
struct AffectedSlots {
    count: usize,
    /// The lowest and the highest affected slot. Those in between need not be affected.
    range: (Slot, Slot),
    /// The total of the keys that this node had in these slots.
    keys: usize,
}

impl PendingLossWarnings {
    /// Adds a loss, and postpones the warnings so that further losses join them.
    fn record(&mut self, loss: Loss, slot: Slot, keys: usize, now: Moment) {
        let none = AffectedSlots { count: 0, range: (slot, slot), keys: 0 };
        let affected = self.by_kind.entry(loss).or_insert(none);
        affected.count += 1;
        affected.range = (affected.range.0.min(slot), affected.range.1.max(slot));
        affected.keys += keys;
        let (first, _) = self.first_and_last_loss_at.unwrap_or((now, now));
        self.first_and_last_loss_at = Some((first, now));
    }

    /// Returns the warnings that are due: one line for each kind of loss.
    pub(crate) fn take_due_warnings(&mut self, shard: u16, now: Moment) -> Vec<String> {
        let Some((first, last)) = self.first_and_last_loss_at else { return Vec::new() };
        if now.since(last) < WARNING_DEBOUNCE && now.since(first) < WARNING_DELAY_MAX {
            return Vec::new();
        }
        let losses = std::mem::take(self).by_kind.into_iter();
        losses.map(|(loss, affected)| warning(shard, loss, affected)).collect()
    }
}

fn warning(shard: u16, loss: Loss, affected: AffectedSlots) -> String {
    let AffectedSlots { count, range: (first, last), keys } = affected;
    let (slots, they, are, continues) = match count {
        1 => (format!("slot {first}"), "it", "is", "continues"),
        _ => (format!("{count} slots, {first} and {last} among them,"), "they", "are", "continue"),
    };
    match loss {
        Loss::Recreated => format!(
            "DATA LOST: shard {shard} had {slots} whose only replica was on nodes that are gone; \
             {they} {are} recreated empty here"
        ),
        Loss::Recovered => format!(
            "shard {shard}: {slots} lost the majority of replicas; {they} {continues} here, in a \
             new era, with the {} that this node holds",
            count_phrase(keys, "key", "keys")
        ),
        Loss::RecoveredPossiblyStale => format!(
            "DATA LOST (possibly): {}; if only the lost replicas held acknowledged writes, those \
             are missing",
            warning(shard, Loss::Recovered, affected)
        ),
        Loss::UnverifiedSuccessor => format!(
            "DATA LOST (possibly): shard {shard}: {slots} {continues} here while one member is \
             down and another has restarted without its data. Nothing is lost unless the \
             restarted member has started more than once while this node was cut off: check its log"
        ),
        Loss::ElectionWithoutVoter => format!(
            "DATA LOST (possibly): shard {shard}: {slots} {continues} on nodes that have restarted \
             after a crash, without a replica that is down. Nothing is lost if only their \
             processes were killed. If their machines lost power together, the writes since their \
             last fsync are missing; --sync always prevents that"
        ),
        Loss::RecreatedInCache => format!(
            "shard {shard}: {slots} {are} recreated empty here, because the cache has lost a node; \
             reads miss until the keys are written again"
        ),
        Loss::TakenOver | Loss::TakenOverInCache => format!(
            "{}shard {shard}: other nodes took over {} while this node was unreachable; {} here",
            if keys == 0 || loss == Loss::TakenOverInCache { "" } else { "DATA LOST: " },
            count_phrase(count, "slot", "slots"),
            count_phrase(keys, "key is dropped", "keys are dropped"),
        ),
        Loss::Undecodable => format!(
            "shard {shard}: {slots} {are} not replicated here while the data that other nodes \
             send cannot be read: if this node is older than the others, upgrade it"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slot(number: u16) -> Slot {
        Slot::new(number).unwrap()
    }

    fn after(milliseconds: u64) -> Moment {
        Moment(7) + Duration::from_millis(milliseconds)
    }

    #[test]
    fn a_single_lost_slot_is_reported_in_the_singular() {
        let mut losses = PendingLossWarnings::default();
        losses.record(Loss::Recreated, slot(7), 0, after(0));
        losses.record(Loss::Recovered, slot(8), 1, after(0));
        losses.record(Loss::TakenOver, slot(9), 0, after(0));
        losses.record(Loss::Undecodable, slot(5), 0, after(0));
        assert_eq!(
            losses.take_due_warnings(3, after(1000)),
            [
                "DATA LOST: shard 3 had slot 7 whose only replica was on nodes that are gone; it \
                 is recreated empty here",
                "shard 3: slot 8 lost the majority of replicas; it continues here, in a new era, \
                 with the 1 key that this node holds",
                "shard 3: other nodes took over 1 slot while this node was unreachable; 0 keys are \
                 dropped here",
                "shard 3: slot 5 is not replicated here while the data that other nodes send \
                 cannot be read: if this node is older than the others, upgrade it"
            ]
        );
        assert_eq!(losses.take_due_warnings(3, after(9000)), Vec::<String>::new(), "logged once");
    }

    #[test]
    fn a_takeover_is_data_loss_only_if_keys_were_dropped() {
        let mut losses = PendingLossWarnings::default();
        losses.record(Loss::TakenOver, slot(1), 1, after(0));
        losses.record(Loss::TakenOver, slot(2), 0, after(0));
        let warnings = losses.take_due_warnings(0, after(1000));
        assert_eq!(warnings.len(), 1, "{warnings:?}");
        assert!(
            warnings[0].starts_with("DATA LOST: shard 0: other nodes took over 2 slots"),
            "{warnings:?}"
        );
        assert!(warnings[0].ends_with("was unreachable; 1 key is dropped here"), "{warnings:?}");
    }

    #[test]
    fn slots_lost_in_consecutive_scans_make_one_line() {
        let mut losses = PendingLossWarnings::default();
        for scan in 0..10 {
            let now = after(200 * u64::from(scan));
            losses.record(Loss::Recreated, slot(90 - scan), 0, now);
            losses.record(Loss::Recovered, slot(200 + scan), 20, now);
            assert_eq!(losses.take_due_warnings(0, now), Vec::<String>::new());
        }
        let warnings = losses.take_due_warnings(0, after(1800 + 1000));
        assert_eq!(warnings.len(), 2, "{warnings:?}");
        assert!(warnings[0].contains("had 10 slots, 81 and 90 among them, whose"), "{warnings:?}");
        assert!(warnings[1].contains("10 slots, 200 and 209 among them, lost"), "{warnings:?}");
        assert!(warnings[1].contains("the 200 keys that"), "{warnings:?}");
    }

    #[test]
    fn continuous_losses_are_reported_periodically() {
        let mut losses = PendingLossWarnings::default();
        let scans = (0..75).map(|scan| after(200 * scan)).filter(|now| {
            losses.record(Loss::Recreated, slot(1), 0, *now);
            !losses.take_due_warnings(0, *now).is_empty()
        });
        assert_eq!(scans.count(), 2, "in 15 s");
    }
}
