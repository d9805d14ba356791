//! The bitmap commands. Bit 0 of a string is the most significant bit of its first byte.

mod bitfield;
mod search;

use super::arguments::match_keyword;
use super::bad_argument::{BadArgument, parse_integer};
use super::call::{Call, HandlerResult, slot};
use super::events::{self, Event};
use super::key_at;
use super::order::Order;
use super::row::{Row, commands};
use crate::cross_slot::CrossSlotPlan;
use Operator::{And, AndOr, Diff, Diff1, Not, One, Or, Xor};
use bitfield::{Field, bitfield, store_field_value, stored_string_or_empty};
use search::{bitcount, bitpos};

pub(super) const ROWS: &[Row] = commands! {
    "getbit" 3 [READONLY FAST] (1 1 1) Bitmap "2.2.0" slot!(getbit),
        "Get one bit of a string";
    "setbit" 4 [WRITE DENYOOM] (1 1 1) Bitmap "2.2.0" slot!(setbit),
        "Set or clear one bit of a string",
        note: "The offset must be below 2^29.",
        order: Order::WRITE;
    "bitcount" -2 [READONLY] (1 1 1) Bitmap "2.6.0" slot!(bitcount),
        "Count the bits that are set",
        note: "As in Valkey, the end is optional.";
    "bitpos" -3 [READONLY] (1 1 1) Bitmap "2.8.7" slot!(bitpos),
        "Find the first set or clear bit";
    "bitfield" -2 [WRITE DENYOOM] (1 1 1) Bitmap "3.2.0" slot!(bitfield, true),
        "Read and change integers of any width within a string",
        key_flags: &["RW access update variable_flags"], event: Event::NewKey;
    "bitfield_ro" -2 [READONLY FAST] (1 1 1) Bitmap "6.0.0" slot!(bitfield, false),
        "Read integers of any width within a string";
    "bitop" -4 [WRITE DENYOOM] (2 -1 1) Bitmap "2.6.0" slot!(bitop),
        "Store the result of a bitwise operation on strings",
        key_flags: &["OW update", "RO access"], event: Event::ByHandler,
        cross_slot: Some(CrossSlotPlan::Bitop);
};

fn getbit(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let field = Field::parse_single_bit(call.args.get(2))?;
    let bit = field.read(stored_string_or_empty(call)?);
    call.reply.integer(bit);
    Ok(())
}

fn setbit(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let field = Field::parse_single_bit(call.args.get(2))?
        .check_writable(call.keyspace.value_bytes_max())?;
    let Ok(bit @ (0 | 1)) = parse_integer(call.args.get(3)) else {
        return Err(BadArgument::InvalidBit);
    };
    let old = field.read(stored_string_or_empty(call)?);
    call.reply.integer(old);
    store_field_value(call, field, bit)
}

/// The bitwise operation of `BITOP`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Operator {
    And,
    Or,
    Xor,
    Not,
    /// The bits of the first source that are in no other.
    Diff,
    /// The bits of the other sources that are not in the first.
    Diff1,
    /// The bits of the first source that are in some other.
    AndOr,
    /// The bits that are in exactly one source.
    One,
}

impl Operator {
    fn parse(word: &[u8]) -> Result<Self, BadArgument> {
        match_keyword(
            word,
            [
                ("and", And),
                ("or", Or),
                ("xor", Xor),
                ("not", Not),
                ("diff", Diff),
                ("diff1", Diff1),
                ("andor", AndOr),
                ("one", One),
            ],
        )
    }

    fn check_source_count(self, count: usize) -> HandlerResult {
        match (self, count) {
            (Not, 2..) => Err(BadArgument::BitopNotArity),
            (Diff, 1) => Err(BadArgument::BitopNeedsTwoSources("DIFF")),
            (Diff1, 1) => Err(BadArgument::BitopNeedsTwoSources("DIFF1")),
            (AndOr, 1) => Err(BadArgument::BitopNeedsTwoSources("ANDOR")),
            _ => Ok(()),
        }
    }
}

/// The computation of `BITOP`. Each byte of the result depends only on that byte of the sources.
#[derive(Clone, Copy, Debug)]
pub struct BitOperation(Operator);

impl BitOperation {
    /// `None` if the word names no operator.
    pub fn parse(word: &[u8]) -> Option<Self> {
        Operator::parse(word).ok().map(Self)
    }

    /// The result has only zeros after this many bytes, for sources of these lengths.
    pub fn significant_bytes(self, mut lengths: impl Iterator<Item = usize>) -> usize {
        let bytes = match self.0 {
            And => lengths.min(),
            Diff => lengths.next(),
            Diff1 => lengths.skip(1).max(),
            AndOr => lengths.next().min(lengths.max()),
            Or | Xor | Not | One => lengths.max(),
        };
        bytes.unwrap_or(0)
    }

    /// Whether the result equals the source with this index where all other sources have ended.
    pub fn keeps_rest_of(self, index: usize) -> bool {
        matches!((self.0, index), (Or | Xor | One, _) | (Diff, 0) | (Diff1, 1..))
    }

    /// The result, which is as long as the longest source.
    pub fn combine<'a>(self, sources: impl Iterator<Item = &'a [u8]>) -> Vec<u8> {
        let Self(operator) = self;
        // The mask is applied last: the first source, or for ONE the bits that were set repeatedly.
        let (mut result, mut mask, mut shortest) = (Vec::new(), Vec::new(), usize::MAX);
        for (index, source) in sources.enumerate() {
            result.resize(result.len().max(source.len()), 0);
            shortest = shortest.min(source.len());
            let pairs = result.iter_mut().zip(source);
            match operator {
                And if index > 0 => pairs.for_each(|(to, byte)| *to &= byte),
                Diff if index > 0 => pairs.for_each(|(to, byte)| *to &= !byte),
                Diff1 | AndOr if index == 0 => mask = source.to_vec(),
                And | Or | Diff | Diff1 | AndOr => pairs.for_each(|(to, byte)| *to |= byte),
                Xor => pairs.for_each(|(to, byte)| *to ^= byte),
                Not => pairs.for_each(|(to, byte)| *to = !byte),
                One => {
                    mask.resize(mask.len().max(source.len()), 0);
                    for ((to, byte), repeated) in pairs.zip(&mut mask) {
                        *repeated |= *to & byte;
                        *to |= byte;
                    }
                }
            }
        }
        let pairs = result.iter_mut().zip(&mask);
        match operator {
            And => result.iter_mut().skip(shortest).for_each(|to| *to = 0),
            AndOr => {
                pairs.for_each(|(to, byte)| *to &= byte);
                result[mask.len()..].fill(0);
            }
            Diff1 | One => pairs.for_each(|(to, byte)| *to &= !byte),
            Or | Xor | Not | Diff => {}
        }
        result
    }
}

/// `operator destination source [source ...]`. Shorter sources are zero-padded. An empty result
/// deletes the destination. Replies with the result's length.
fn bitop(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let Call { args, keyspace, reply, .. } = call;
    let operator = Operator::parse(args.get(1))?;
    operator.check_source_count(args.len() - 3)?;
    let keys: Vec<_> = args.iter().skip(3).map(|source| keyspace.key(source)).collect();
    for &key in &keys {
        events::notify_if_missing(keyspace, key);
        keyspace.string(key)?;
    }
    let sources = keys.iter().map(|key| keyspace.peek_string(*key).unwrap_or_default());
    let result = BitOperation(operator).combine(sources);
    let destination = key_at(args, keyspace, 2);
    reply.count(result.len());
    events::store_and_notify(keyspace, destination, (b'$', "set"), |keyspace| {
        if result.is_empty() {
            keyspace.remove(destination);
        } else {
            keyspace.overwrite_string(destination, &result, b"", None);
        }
        Ok(())
    })
}
