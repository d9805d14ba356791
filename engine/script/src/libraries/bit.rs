//! The `bit` library: operations on 32-bit integers, with signed results.

use super::arguments::{ResultCount, number_argument, return_one_value};
use crate::luau::{Stack, Value};
use crate::run::NativeError;

/// Adding this to a double leaves the rounded integer in the lowest bits of the mantissa.
const ROUNDING_BIAS: f64 = (3_u64 << 51) as f64;

/// Returns `change` of argument 1 to Lua, as `bit.tobit`, `bit.bnot` and `bit.bswap` do.
pub(super) fn apply_unary_op(stack: &mut Stack, change: fn(u32) -> u32) -> ResultCount {
    return_signed(change(argument_as_u32(stack, 1)?), stack)
}

/// Combines all arguments with `join`, as `bit.band`, `bit.bor` and `bit.bxor` do.
pub(super) fn fold_arguments(stack: &mut Stack, join: fn(u32, u32) -> u32) -> ResultCount {
    let mut all = argument_as_u32(stack, 1)?;
    for index in (2..=stack.top_index()).rev() {
        all = join(all, argument_as_u32(stack, index)?);
    }
    return_signed(all, stack)
}

/// Shifts or rotates argument 1 by argument 2, with the operation `by`.
pub(super) fn shift(stack: &mut Stack, by: fn(u32, u32) -> u32) -> ResultCount {
    return_signed(by(argument_as_u32(stack, 1)?, argument_as_u32(stack, 2)?), stack)
}

/// Returns the last `n` hexadecimal digits, in uppercase if `n` is negative.
pub(super) fn tohex(stack: &mut Stack) -> ResultCount {
    let value = argument_as_u32(stack, 1)?;
    let digits = if stack.top_index() < 2 { 8 } else { argument_as_u32(stack, 2)? as i32 };
    let all = if digits < 0 { format!("{value:08X}") } else { format!("{value:08x}") };
    return_one_value(
        stack,
        Value::Text(&all.as_bytes()[8 - digits.unsigned_abs().min(8) as usize..]),
    )
}

/// Rounds a number argument to the nearest integer, and keeps its lowest 32 bits.
fn argument_as_u32(stack: &Stack, index: usize) -> Result<u32, NativeError> {
    Ok((number_argument(stack, index)? + ROUNDING_BIAS).to_bits() as u32)
}

/// Pushes `bits` as a signed 32-bit number, the only result.
fn return_signed(bits: u32, stack: &mut Stack) -> ResultCount {
    return_one_value(stack, Value::Number(f64::from(bits as i32)))
}
