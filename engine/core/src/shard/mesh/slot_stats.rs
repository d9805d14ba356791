//! The query of CLUSTER SLOT-STATS: its arguments, each shard's answer, and the merged reply.

use piccolo_resp::{Args, Reply, number, value};
use piccolo_schema::ids::Slot;

const KEY_COUNT: &[u8] = b"key-count";
const ACCESS_RATE: &[u8] = b"accesses-per-second";

const LIMIT_ERROR: &str = "ERR Limit has to lie in between 1 and 16384 (maximum number of slots).";
const METRIC_ERROR: &str =
    "ERR Unrecognized sort metric for ORDERBY. Use key-count or accesses-per-second.";

/// A slot's number, keys, and accesses per second.
type Row = [i64; 3];

/// An index into a [`Row`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Column {
    Slot,
    KeyCount,
    AccessRate,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct SlotStatsQuery {
    first: u16,
    last: u16,
    order_by: Column,
    is_descending: bool,
    limit: u16,
}

impl SlotStatsQuery {
    /// Parses the whole command, or returns its error. `None` if it has neither of its two forms.
    pub(crate) fn parse(args: &Args<'_>) -> Option<Result<Self, String>> {
        match &args.get(2).to_ascii_lowercase()[..] {
            b"slotsrange" if args.len() == 5 => Some(Self::parse_range(args)),
            b"orderby" => Some(Self::parse_order(args).map_err(String::from)),
            _ => None,
        }
    }

    /// Writes a shard's answer. `figures` gives a slot's keys and accesses per second.
    pub(crate) fn answer(
        self,
        led: impl Iterator<Item = Slot>,
        figures: impl Fn(Slot) -> (usize, u64),
        reply: &mut Reply<'_>,
    ) {
        let rows =
            led.filter(|slot| (self.first..=self.last).contains(&slot.number())).map(|slot| {
                let (keys, rate) = figures(slot);
                [slot.number().into(), keys as i64, rate as i64]
            });
        let numbers = self.sort_and_limit(rows.collect()).concat();
        reply.array(numbers.len());
        for number in numbers {
            reply.integer(number);
        }
    }

    /// Writes the reply. It has the access rate, which Valkey lacks, only if that was asked for.
    pub(crate) fn merge<'a>(self, answers: impl Iterator<Item = &'a [u8]>, reply: &mut Reply<'_>) {
        let mut numbers = answers.filter_map(value::array_items).flatten().map(value::integer);
        let next_row = || Some([numbers.next()??, numbers.next()??, numbers.next()??]);
        let rows = self.sort_and_limit(std::iter::from_fn(next_row).collect());
        let metrics = 1 + usize::from(self.order_by == Column::AccessRate);
        reply.array(rows.len());
        for [slot, keys, rate] in rows {
            reply.array(2);
            reply.integer(slot);
            reply.map(metrics);
            for (name, number) in &[(KEY_COUNT, keys), (ACCESS_RATE, rate)][..metrics] {
                reply.bulk(name);
                reply.integer(*number);
            }
        }
    }

    /// In either direction, the lower slot wins a tie.
    fn sort_and_limit(self, mut rows: Vec<Row>) -> Vec<Row> {
        let sign = if self.is_descending { -1 } else { 1 };
        rows.sort_by_key(|row| (sign * row[self.order_by as usize], row[Column::Slot as usize]));
        rows.truncate(self.limit.into());
        rows
    }

    fn parse_range(args: &Args<'_>) -> Result<Self, String> {
        let slot = |index| {
            let number = parse_u16(args.get(index)).filter(|it| *it < Slot::COUNT);
            number.ok_or("ERR Invalid or out of range slot")
        };
        let (first, last) = (slot(3)?, slot(4)?);
        if first > last {
            return Err(format!(
                "ERR Start slot number {first} is greater than end slot number {last}"
            ));
        }
        Ok(Self { first, last, order_by: Column::Slot, is_descending: false, limit: Slot::COUNT })
    }

    fn parse_order(args: &Args<'_>) -> Result<Self, &'static str> {
        let order_by = match &args.get(3).to_ascii_lowercase()[..] {
            KEY_COUNT => Column::KeyCount,
            ACCESS_RATE => Column::AccessRate,
            _ => return Err(METRIC_ERROR),
        };
        let (mut limit, mut is_descending, mut words) = (None, None, args.iter().skip(4));
        while let Some(word) = words.next() {
            let is_repeated = match &word.to_ascii_lowercase()[..] {
                b"asc" => is_descending.replace(false).is_some(),
                b"desc" => is_descending.replace(true).is_some(),
                b"limit" => {
                    let count = parse_u16(words.next().ok_or("ERR syntax error")?);
                    let count = count.filter(|it| (1..=Slot::COUNT).contains(it));
                    limit.replace(count.ok_or(LIMIT_ERROR)?).is_some()
                }
                _ => return Err("ERR syntax error"),
            };
            if is_repeated {
                return Err("ERR Multiple filters of the same type are disallowed.");
            }
        }
        let (is_descending, limit) = (is_descending.unwrap_or(true), limit.unwrap_or(Slot::COUNT));
        Ok(Self { first: 0, last: Slot::COUNT - 1, order_by, is_descending, limit })
    }
}

fn parse_u16(word: &[u8]) -> Option<u16> {
    number::parse_i64(word)?.try_into().ok()
}
