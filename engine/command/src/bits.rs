//! The bitmap commands. Bit 0 of a string is the most significant bit of its first byte.

mod bitfield;
mod search;

use piccolo_schema::features::COLLECTIONS;

use super::arguments::match_keyword;
use super::bad_argument::{BadArgument, parse_integer};
use super::call::{Call, HandlerResult, slot};
use super::events::{self, Event};
use super::key_at;
use super::row::{Row, commands};
use crate::cross_slot::CrossSlotPlan;
use bitfield::{Field, bitfield, store_field_value, stored_string_or_empty};
use search::{bitcount, bitpos};

pub(super) const ROWS: &[Row] = commands! {
    requires COLLECTIONS;
    "getbit" 3 [READONLY FAST] (1 1 1) Bitmap "2.2.0" slot!(getbit),
        "Get one bit of a string";
    "setbit" 4 [WRITE DENYOOM] (1 1 1) Bitmap "2.2.0" slot!(setbit),
        "Set or clear one bit of a string",
        note: "The offset must be below 2^29.";
    "bitcount" -2 [READONLY] (1 1 1) Bitmap "2.6.0" slot!(bitcount),
        "Count the bits that are set";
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
#[derive(Clone, Copy, PartialEq, Eq)]
enum Operator {
    And,
    Or,
    Xor,
    Not,
}

/// `AND | OR | XOR | NOT destination source [source ...]`. Shorter sources are zero-padded. An
/// empty result deletes the destination. Replies with the result's length.
fn bitop(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    use Operator::{And, Not, Or, Xor};
    let Call { args, keyspace, reply, .. } = call;
    let operator =
        match_keyword(args.get(1), [("and", And), ("or", Or), ("xor", Xor), ("not", Not)])?;
    if operator == Not && args.len() > 4 {
        return Err(BadArgument::BitopNotArity);
    }
    let (mut result, mut shortest) = (Vec::new(), usize::MAX);
    for (index, source) in args.iter().skip(3).enumerate() {
        let source = keyspace.key(source);
        events::notify_if_missing(keyspace, source);
        let source = keyspace.string(source)?.map_or(&b""[..], |entry| entry.value);
        result.resize(result.len().max(source.len()), 0);
        shortest = shortest.min(source.len());
        let pairs = result.iter_mut().zip(source);
        match operator {
            And if index > 0 => pairs.for_each(|(to, byte)| *to &= byte),
            And | Or => pairs.for_each(|(to, byte)| *to |= byte),
            Xor => pairs.for_each(|(to, byte)| *to ^= byte),
            Not => pairs.for_each(|(to, byte)| *to = !byte),
        }
    }
    if operator == And {
        result[shortest..].fill(0);
    }
    let destination = key_at(args, keyspace, 2);
    reply.count(result.len());
    events::store_and_notify(keyspace, destination, (b'$', "set"), |keyspace| {
        if result.is_empty() {
            keyspace.remove(destination);
        } else {
            keyspace.put(destination, &result, None);
        }
        Ok(())
    })
}
