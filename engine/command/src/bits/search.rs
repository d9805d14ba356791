//! BITCOUNT and BITPOS, which scan a range of bits.

use std::ops::Range;

use piccolo_resp::Args;

use crate::arguments::match_keyword;
use crate::bad_argument::{BadArgument, parse_integer};
use crate::call::{Call, HandlerResult};

/// `key [first [last [BYTE | BIT]]]`
pub(super) fn bitcount(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let (first, unit, last) = parse_range(call.args, 2)?;
    let string = call.keyspace.string(call.key)?.map_or(&b""[..], |entry| entry.value);
    let bits =
        if first < 0 && first > last { 0..0 } else { resolve_bit_range(first, last, unit, string) };
    let [before, bytes, after] = split_at_byte_boundaries(bits);
    let (words, rest) = string[bytes].as_chunks();
    let in_words: u32 = words.iter().map(|word| u64::from_ne_bytes(*word).count_ones()).sum();
    let in_rest: u32 = rest.iter().map(|byte| byte.count_ones()).sum();
    let in_partial_bytes = before.chain(after).filter(|at| is_set(string, *at)).count();
    call.reply.count((in_words + in_rest) as usize + in_partial_bytes);
    Ok(())
}

/// `key bit [first [last [BYTE | BIT]]]`. Without `last`, the string counts as zero-padded.
pub(super) fn bitpos(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let args = call.args;
    let wanted @ (0 | 1) = parse_integer(args.get(2))? else {
        return Err(BadArgument::BitNotZeroOrOne);
    };
    let (first, unit, last) = parse_range(args, 3)?;
    let Some(entry) = call.keyspace.string(call.key)? else {
        call.reply.integer(-wanted);
        return Ok(());
    };
    let bits = resolve_bit_range(first, last, unit, entry.value);
    let first_padding_bit = (wanted == 0 && args.len() < 5 && !bits.is_empty()).then_some(bits.end);
    call.reply.integer(
        find_first_bit(entry.value, bits, wanted == 1)
            .or(first_padding_bit)
            .map_or(-1, |at| at as i64),
    );
    Ok(())
}

fn find_first_bit(string: &[u8], bits: Range<usize>, wanted: bool) -> Option<usize> {
    let [before, bytes, _] = split_at_byte_boundaries(bits.clone());
    let skipped_byte = if wanted { 0 } else { u8::MAX };
    let skipped = string[bytes].iter().take_while(|byte| **byte == skipped_byte).count();
    let remaining = before.end + 8 * skipped..bits.end;
    before.chain(remaining).find(|at| is_set(string, *at) == wanted)
}

/// Parses `[first [last [BYTE | BIT]]]` at `index`. Returns `first`, the bits per unit, and `last`.
fn parse_range(args: &Args<'_>, index: usize) -> Result<(i64, usize, i64), BadArgument> {
    if args.len() > index + 3 {
        return Err(BadArgument::Syntax);
    }
    let number =
        |at, default| if at < args.len() { parse_integer(args.get(at)) } else { Ok(default) };
    Ok((number(index, 0)?, parse_bits_per_unit(args, index + 2)?, number(index + 1, -1)?))
}

/// Parses the optional `BYTE | BIT` argument at `index`. Returns the bits per unit of the range.
fn parse_bits_per_unit(args: &Args<'_>, index: usize) -> Result<usize, BadArgument> {
    if index < args.len() {
        match_keyword(args.get(index), [("byte", 8), ("bit", 1)])
    } else {
        Ok(8)
    }
}

/// Converts an inclusive range of units to a range of bits. Negative indices count from the end of
/// the string and are clamped to its start.
fn resolve_bit_range(first: i64, last: i64, unit: usize, string: &[u8]) -> Range<usize> {
    let units = 8 * string.len() / unit;
    let from_start = |at: i64| (if at < 0 { at + units as i64 } else { at }).max(0) as usize;
    let end = units.min(from_start(last) + 1);
    from_start(first).min(end) * unit..end * unit
}

/// Splits a range of bits into the leading bits, the whole bytes (as byte indices), and the
/// trailing bits.
fn split_at_byte_boundaries(Range { start, end }: Range<usize>) -> [Range<usize>; 3] {
    let first = start.next_multiple_of(8).min(end);
    let last = (end - end % 8).max(first);
    [start..first, first / 8..last / 8, last..end]
}

fn is_set(string: &[u8], at: usize) -> bool {
    string[at / 8] & 0x80 >> (at % 8) != 0
}
