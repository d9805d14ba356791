//! The activity of a shard or node, and its encoding between nodes.
//!
//! A report is two RESP arrays: `[number...]` and `[[database, accesses, length, name]...]`. A
//! later version may append to each. The numbers end with the load as leader, the count of hot
//! slots, and each one's number and rate.

use std::array::from_fn;
use std::cmp::Reverse;
use std::iter::Sum;

use piccolo_resp::Reply;
use piccolo_resp::value::{array_items, bulk, integer, skip};
use piccolo_schema::ids::Slot;
use piccolo_store::hot_keys::{HotKey, NAME_BYTES_MAX};

use crate::shard::protocol::direct::Direct;
use crate::shard::protocol::fields::Encoded;
use crate::stats::slot_load::LeaderLoad;

/// As many as `redis-cli --hotkeys` lists.
pub(super) const HOT_KEYS_MAX: usize = 16;
pub(super) const HOT_SLOTS_MAX: usize = 16;

/// Hits, misses, evictions and errors.
pub(super) type Counts = [u64; 4];

/// Plain reads, those of them that were forwarded, and the bytes sent to other zones.
pub(super) type Traffic = [u64; 3];

#[derive(Clone, Debug, Default)]
pub(super) struct Report {
    pub(super) per_second: Counts,
    pub(super) total: Counts,
    /// The estimated recent accesses of all keys.
    pub(super) accesses: u64,
    /// Attempts of transactions that were repeated because another had locked a key.
    pub(super) conflicts_per_second: u64,
    pub(super) hot_keys: Vec<HotKey>,
    pub(super) load: LeaderLoad,
    /// Like `traffic_total`, it is not sent to other nodes.
    pub(super) traffic_per_second: Traffic,
    pub(super) traffic_total: Traffic,
}

impl Report {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut items = Vec::new();
        let mut out = Reply::new(&mut items, false);
        let mut numbers =
            [&self.per_second[..], &self.total, &[self.accesses, self.conflicts_per_second]]
                .concat();
        let mut slots = self.load.hottest_first();
        slots.truncate(HOT_SLOTS_MAX);
        numbers.extend([self.load.total, slots.len() as u64]);
        numbers.extend(slots.into_iter().flat_map(|(slot, rate)| [slot.number().into(), rate]));
        out.array(numbers.len());
        for number in numbers {
            out.integer(number as i64);
        }
        out.array(self.hot_keys.len());
        for key in &self.hot_keys {
            out.array(4);
            for number in [key.database.into(), key.accesses, key.name_bytes] {
                out.integer(number as i64);
            }
            out.bulk(&key.name_prefix);
        }
        Direct::ActivityReport { report: Encoded { count: 2, items: &items } }.encode()
    }

    pub(super) fn decode(items: &[u8]) -> Option<Self> {
        let (numbers, keys) = items.split_at(skip(items).ok()??);
        let (mut numbers, keys) = (array_items(numbers)?, array_items(keys)?);
        let mut next = || unsigned(numbers.next()?);
        Some(Self {
            per_second: [next()?, next()?, next()?, next()?],
            total: [next()?, next()?, next()?, next()?],
            accesses: next()?,
            conflicts_per_second: next()?,
            load: decode_load(next)?,
            hot_keys: keys.take(HOT_KEYS_MAX).map(decode_key).collect::<Option<_>>()?,
            ..Self::default()
        })
    }
}

impl Sum for Report {
    fn sum<I: Iterator<Item = Self>>(reports: I) -> Self {
        let mut sum = Self::default();
        for report in reports {
            sum.per_second = add(sum.per_second, report.per_second);
            sum.total = add(sum.total, report.total);
            sum.traffic_per_second = add(sum.traffic_per_second, report.traffic_per_second);
            sum.traffic_total = add(sum.traffic_total, report.traffic_total);
            sum.accesses = sum.accesses.saturating_add(report.accesses);
            sum.conflicts_per_second =
                sum.conflicts_per_second.saturating_add(report.conflicts_per_second);
            sum.load.add(&report.load);
            sum.hot_keys.extend(report.hot_keys);
        }
        sum.hot_keys.sort_by_key(|key| Reverse(key.accesses));
        sum.hot_keys.truncate(HOT_KEYS_MAX);
        sum
    }
}

fn add<const N: usize>(a: [u64; N], b: [u64; N]) -> [u64; N] {
    from_fn(|at| a[at].saturating_add(b[at]))
}

fn decode_load(mut next: impl FnMut() -> Option<u64>) -> Option<LeaderLoad> {
    let (total, count) = (next()?, next()?);
    let slots = (0..count).map(|_| Some((Slot::new(next()?.try_into().ok()?)?, next()?)));
    Some(LeaderLoad { total, hot_slots: slots.collect::<Option<_>>()? })
}

fn decode_key(array: &[u8]) -> Option<HotKey> {
    let mut fields = array_items(array)?;
    Some(HotKey {
        database: unsigned(fields.next()?)?.try_into().ok()?,
        accesses: unsigned(fields.next()?)?,
        name_bytes: unsigned(fields.next()?)?,
        name_prefix: bulk(fields.next()?)?.iter().copied().take(NAME_BYTES_MAX).collect(),
    })
}

fn unsigned(item: &[u8]) -> Option<u64> {
    integer(item)?.try_into().ok()
}
