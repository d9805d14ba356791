//! Parses the replies of XINFO STREAM FULL, XRANGE and XPENDING. `None` means a malformed reply.

use piccolo_rdb::stream::{Consumer, Entry, Group, Idempotence, Pending, State, UNKNOWN};
use piccolo_resp::value;

use crate::transfer::progress::unix_millis;
use crate::transfer::remote::content::property;

/// The reply to XINFO STREAM FULL.
pub(crate) struct Overview {
    /// Has only the listed pending entries of each consumer.
    pub(crate) state: State,
    pub(crate) has_idempotent_ids: bool,
    /// Whether a group has entries that XNACK has released.
    pub(crate) has_released: bool,
}

/// An item in the reply to the extended form of XPENDING.
pub(crate) struct PendingRow {
    pub(crate) id: u128,
    /// Negative for a released entry.
    idle_ms: i64,
    delivery_count: i64,
}

impl PendingRow {
    pub(crate) fn as_released(&self) -> Option<Pending> {
        (self.idle_ms < 0).then(|| self.delivered_at(0))
    }

    fn delivered_at(&self, delivered_at_ms: i64) -> Pending {
        Pending { id: self.id, delivered_at_ms, delivery_count: self.delivery_count }
    }
}

/// Converts idle times to delivery times. The result is exact if the rows start with the entry
/// `known`, whose two times add up to the server's clock.
pub(crate) fn with_delivery_times(
    rows: &[PendingRow],
    known: Pending,
) -> impl Iterator<Item = Pending> {
    let first = rows.first().filter(|it| it.delivered_at(known.delivered_at_ms) == known);
    let now = first.map_or_else(unix_millis, |it| known.delivered_at_ms.saturating_add(it.idle_ms));
    rows.iter().map(move |it| it.delivered_at(now.saturating_sub(it.idle_ms).max(0)))
}

/// Fields that the server's release lacks get the values of a new stream.
pub(crate) fn overview(stream: &[u8]) -> Option<Overview> {
    let new = Idempotence::default();
    let groups = list(property(stream, "groups")?, Some)?;
    let state = State {
        last_id: parse_id(property(stream, "last-generated-id")?)?,
        max_deleted_id: property(stream, "max-deleted-entry-id").map_or(Some(0), parse_id)?,
        entries_added: number(stream, "entries-added").or(number(stream, "length"))?,
        groups: groups.iter().copied().map(group).collect::<Option<_>>()?,
        idempotence: Idempotence {
            duration_seconds: number(stream, "idmp-duration").unwrap_or(new.duration_seconds),
            ids_per_producer_max: number(stream, "idmp-maxsize")
                .unwrap_or(new.ids_per_producer_max),
            added_count: number(stream, "iids-added").unwrap_or(0),
            duplicate_count: number(stream, "iids-duplicates").unwrap_or(0),
        },
        producers: Vec::new(),
    };
    Some(Overview {
        state,
        has_idempotent_ids: number(stream, "iids-tracked") > Some(0),
        has_released: groups.iter().any(|it| number(it, "nacked-count") > Some(0)),
    })
}

pub(crate) fn entries(reply: &[u8]) -> Option<Vec<Entry>> {
    list(reply, |entry| {
        let [id, strings] = tuple(entry)?;
        let strings = list(strings, value::bulk)?;
        let fields = strings.as_chunks().0.iter().map(|field| field.map(Vec::from)).collect();
        Some(Entry { id: parse_id(id)?, fields })
    })
}

pub(crate) fn pending_rows(reply: &[u8]) -> Option<Vec<PendingRow>> {
    list(reply, |row| {
        let [id, _consumer, idle, count] = tuple(row)?;
        let (idle_ms, delivery_count) = (value::integer(idle)?, value::integer(count)?);
        Some(PendingRow { id: parse_id(id)?, idle_ms, delivery_count })
    })
}

pub(crate) fn format_id(id: u128) -> Vec<u8> {
    format!("{}-{}", id >> u64::BITS, id as u64).into_bytes()
}

fn parse_id(reply: &[u8]) -> Option<u128> {
    let (millis, sequence) = str::from_utf8(value::bulk(reply)?).ok()?.split_once('-')?;
    let half = |digits: &str| digits.parse::<u64>().ok().map(u128::from);
    Some(half(millis)? << u64::BITS | half(sequence)?)
}

fn group(group: &[u8]) -> Option<Group> {
    Some(Group {
        name: value::bulk(property(group, "name")?)?.to_vec(),
        last_delivered: parse_id(property(group, "last-delivered-id")?)?,
        entries_read: number(group, "entries-read").unwrap_or(UNKNOWN),
        consumers: list(property(group, "consumers")?, consumer)?,
        released: Vec::new(),
    })
}

fn consumer(consumer: &[u8]) -> Option<Consumer> {
    let seen_at_ms = number(consumer, "seen-time")?;
    Some(Consumer {
        name: value::bulk(property(consumer, "name")?)?.to_vec(),
        seen_at_ms,
        active_at_ms: number(consumer, "active-time").unwrap_or(seen_at_ms),
        pending: list(property(consumer, "pending")?, |row| {
            let [id, time, count] = tuple(row)?;
            let (delivered_at_ms, delivery_count) = (value::integer(time)?, value::integer(count)?);
            Some(Pending { id: parse_id(id)?, delivered_at_ms, delivery_count })
        })?,
    })
}

fn number(reply: &[u8], name: &str) -> Option<i64> {
    value::integer(property(reply, name)?)
}

fn list<'a, T>(array: &'a [u8], parse: impl FnMut(&'a [u8]) -> Option<T>) -> Option<Vec<T>> {
    value::array_items(array)?.map(parse).collect()
}

fn tuple<const N: usize>(array: &[u8]) -> Option<[&[u8]; N]> {
    list(array, Some)?.try_into().ok()
}
