//! Arguments and results of native functions.

use std::borrow::Cow;

use crate::luau::{Stack, Value};
use crate::number::{exact_integer, format_like_printf_g, truncated};
use crate::run::{NativeError, ScriptRun};

/// What a native function returns: how many of the top stack values are its results, or its error.
pub(super) type ResultCount = Result<usize, NativeError>;

/// Maximum number of results of one call (source: Lua 5.1, `LUAI_MAXCSTACK`).
pub(super) const RESULTS_MAX: usize = 8000;

/// Pushes `value`, and returns the result count 1.
#[expect(clippy::unnecessary_wraps, reason = "library functions return its result")]
pub(super) fn return_one_value(stack: &mut Stack, value: Value<'_>) -> ResultCount {
    stack.push(value);
    Ok(1)
}

/// A number argument, or a numeric string converted to a number.
pub(super) fn number_argument(stack: &Stack, index: usize) -> Result<f64, NativeError> {
    stack.number(index).ok_or_else(|| type_error(stack, index, "number"))
}

/// A number argument, truncated toward zero. A fraction is not an error.
pub(super) fn integer_argument(stack: &Stack, index: usize) -> Result<i64, NativeError> {
    number_argument(stack, index).map(truncated)
}

pub(super) fn integer_argument_or(
    stack: &Stack,
    index: usize,
    default: i64,
) -> Result<i64, NativeError> {
    if stack.at(index) == Value::Nil { Ok(default) } else { integer_argument(stack, index) }
}

/// A string argument, or a number converted to a string.
pub(super) fn text(stack: &Stack, index: usize) -> Result<Cow<'_, [u8]>, NativeError> {
    match stack.at(index) {
        Value::Text(text) => Ok(text.into()),
        Value::Number(number) => Ok(format_like_printf_g(number, 14).into_bytes().into()),
        _ => Err(type_error(stack, index, "string")),
    }
}

/// Raises an error about the argument at `index` unless the condition holds, like `luaL_argcheck`.
pub(super) fn check_argument(holds: bool, index: usize, why: &str) -> Result<(), NativeError> {
    if holds { Ok(()) } else { Err(NativeError::Argument(index, why.to_owned())) }
}

/// Returns the number of keys of a table, and the highest key if all are positive integers. The
/// highest key of an empty table is `Some(0)`. Fails if the run is aborted meanwhile.
pub(super) fn count_keys(
    stack: &mut Stack,
    table: usize,
    run: &mut ScriptRun<'_>,
) -> Result<(usize, Option<usize>), NativeError> {
    let (mut keys, mut highest) = (0, Some(0));
    stack.for_pairs(table, |stack, key| {
        let number = if let Value::Number(number @ 1.0..) = stack.at(key) {
            exact_integer(number)
        } else {
            None
        };
        highest = highest.zip(number).map(|(highest, number)| highest.max(number as usize));
        keys += 1;
        run.check_limits(stack, 0)
    })?;
    Ok((keys, highest))
}

fn type_error(stack: &Stack, index: usize, wanted: &str) -> NativeError {
    let got = if index > stack.top_index() { "no value" } else { stack.at(index).type_name() };
    NativeError::Argument(index, format!("{wanted} expected, got {got}"))
}
