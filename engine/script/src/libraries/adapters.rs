//! Rewrites the arguments of Luau's library functions, so that they give the results of Lua 5.1.
//!
//! An argument of the wrong type is left as it is, for Luau to refuse.

#![expect(clippy::unnecessary_wraps, reason = "all adapters share one signature")]

use std::ffi::CStr;

use super::arguments::{RESULTS_MAX, text};
use crate::luau::{Stack, Value};
use crate::number::truncated;
use crate::run::{NativeError, ScriptRun};

/// Rewrites the arguments on the Lua stack before the Luau function that it wraps runs.
type Lua51ArgumentAdapter = fn(&mut Stack, &mut ScriptRun<'_>) -> Result<(), NativeError>;

/// Limit of a string search's cost: the string length times the pattern length, of which
/// [`COST_FREE_PATTERN_BYTES`] do not count. A search cannot be interrupted while it matches one
/// item of the pattern.
const SEARCH_COST_MAX: usize = 1 << 28;
/// A pattern up to this length may be searched in a string of any length.
const COST_FREE_PATTERN_BYTES: usize = 32;

/// From this length on, `%s` does not pass a string through C's `sprintf` (source: Lua 5.1,
/// `str_format`).
const VERBATIM_STRING_BYTES_MIN: usize = 100;

/// Each adapter, with the library and the name of the function that it wraps.
pub(super) const ADAPTERS: &[(&CStr, &CStr, Lua51ArgumentAdapter)] = &[
    (c"_G", c"tostring", adapt_tostring_arguments),
    (c"_G", c"unpack", adapt_unpack_arguments),
    (c"math", c"ldexp", |stack, _| wrap_to_32_bits(stack, &[2])),
    (c"math", c"log", adapt_math_log_arguments),
    (c"string", c"byte", clamp_string_positions),
    (c"string", c"find", adapt_string_find_arguments),
    (c"string", c"format", adapt_string_format_arguments),
    (c"string", c"gmatch", |stack, _| pattern(stack)),
    (c"string", c"gsub", adapt_string_gsub_arguments),
    (c"string", c"match", |stack, _| clamp_search_start(stack).and_then(|()| pattern(stack))),
    (c"string", c"rep", |stack, _| wrap_to_32_bits(stack, &[2])),
    (c"string", c"sub", clamp_string_positions),
    (c"table", c"concat", |stack, _| wrap_to_32_bits(stack, &[3, 4])),
    (c"table", c"insert", adapt_table_insert_arguments),
    (c"table", c"remove", |stack, _| wrap_to_32_bits(stack, &[2])),
];

/// Wraps the numbers at these indices to 32 bits, as Lua 5.1 does with counts and indices.
fn wrap_to_32_bits(stack: &mut Stack, stack_indices: &[usize]) -> Result<(), NativeError> {
    for &stack_index in stack_indices {
        narrow_argument(stack, stack_index, |integer| integer as i32);
    }
    Ok(())
}

/// Clamps arguments 2 and 3 to 32 bits. Lua 5.1 keeps all 64 bits of a position in a string, so
/// these are not wrapped.
fn clamp_string_positions(stack: &mut Stack, _: &mut ScriptRun<'_>) -> Result<(), NativeError> {
    for stack_index in [2, 3] {
        narrow_argument(stack, stack_index, |position| {
            position.clamp(i32::MIN.into(), i32::MAX.into()) as i32
        });
    }
    Ok(())
}

/// Clamps argument 3, so that a search that starts beyond the string's end starts at the end.
fn clamp_search_start(stack: &mut Stack) -> Result<(), NativeError> {
    let end = text(stack, 1).map_or(0, |text| text.len()) as i64 + 1;
    narrow_argument(stack, 3, |position| position.clamp(i32::MIN.into(), end) as i32);
    Ok(())
}

/// Truncates a numeric argument to an integer, and replaces it if `narrow` changes that. Returns
/// the narrowed integer, or `None` if the argument is not a number.
fn narrow_argument(
    stack: &mut Stack,
    stack_index: usize,
    narrow: impl FnOnce(i64) -> i32,
) -> Option<i32> {
    let integer = truncated(stack.number(stack_index)?);
    let narrowed = narrow(integer);
    if i64::from(narrowed) != integer {
        stack.replace(stack_index, Value::Number(narrowed.into()));
    }
    Some(narrowed)
}

/// Makes `cjson.null` print as `userdata: (nil)`.
fn adapt_tostring_arguments(stack: &mut Stack, _: &mut ScriptRun<'_>) -> Result<(), NativeError> {
    if stack.at(1) == Value::Null {
        stack.replace(1, Value::Text(b"userdata: (nil)"));
    }
    Ok(())
}

/// Drops all arguments but the first: Lua 5.1's `math.log` takes no base.
fn adapt_math_log_arguments(stack: &mut Stack, _: &mut ScriptRun<'_>) -> Result<(), NativeError> {
    stack.truncate(1);
    Ok(())
}

/// Wraps the bounds to 32 bits, and refuses more than 7999 results, as Redis does; Luau allows a
/// million. Dramatiq probes for this limit at each start.
fn adapt_unpack_arguments(stack: &mut Stack, _: &mut ScriptRun<'_>) -> Result<(), NativeError> {
    let [first, last] =
        [2, 3].map(|stack_index| narrow_argument(stack, stack_index, |index| index as i32));
    if stack.at(1) != Value::Table {
        return Ok(());
    }
    let last = last.map_or_else(|| stack.table_length(1) as i64, i64::from);
    if last - i64::from(first.unwrap_or(1)) + 1 >= RESULTS_MAX as i64 {
        return Err("too many results to unpack".into());
    }
    Ok(())
}

/// Wraps the position to 32 bits. Below position 1 it also moves the table's items up, which Luau
/// does not do.
fn adapt_table_insert_arguments(
    stack: &mut Stack,
    run: &mut ScriptRun<'_>,
) -> Result<(), NativeError> {
    if (stack.top_index(), stack.at(1)) == (3, Value::Table)
        && let Some(position @ ..1) = narrow_argument(stack, 2, |position| position as i32)
    {
        for from in (position..=stack.table_length(1) as i32).rev() {
            run.check_limits(stack, 0)?;
            stack.copy_table_element(1, from, from + 1);
        }
    }
    Ok(())
}

/// Clamps the start, and refuses a search that costs too much. A pattern without special characters
/// is forced to a plain search; a real pattern is rewritten for Lua 5.1.
fn adapt_string_find_arguments(
    stack: &mut Stack,
    _: &mut ScriptRun<'_>,
) -> Result<(), NativeError> {
    clamp_search_start(stack)?;
    let Value::Text(sought) = stack.at(2) else { return Ok(()) };
    let is_special = before_nul(sought).iter().any(|byte| b"^$*+?.([%-".contains(byte));
    if is_special && matches!(stack.at(4), Value::Nil | Value::Boolean(false)) {
        return pattern(stack);
    }
    check_search_cost(stack)?;
    while stack.top_index() < 4 {
        stack.push(Value::Nil);
    }
    stack.replace(4, Value::Boolean(true));
    Ok(())
}

/// Wraps the count to 32 bits, and rewrites the pattern and the replacement. In a Lua 5.1
/// replacement, `%` before anything but a digit stands for that byte. At the end it stands for NUL.
fn adapt_string_gsub_arguments(
    stack: &mut Stack,
    _: &mut ScriptRun<'_>,
) -> Result<(), NativeError> {
    wrap_to_32_bits(stack, &[4])?;
    if let Value::Text(replacement) = stack.at(3)
        && replacement.contains(&b'%')
    {
        let (mut bytes, mut new) = (replacement.iter().copied(), Vec::new());
        while let Some(byte) = bytes.next() {
            match (byte == b'%').then(|| bytes.next().unwrap_or(0)) {
                Some(escaped @ (b'%' | b'0'..=b'9')) => new.extend([byte, escaped]),
                escaped => new.push(escaped.unwrap_or(byte)),
            }
        }
        stack.replace(3, Value::Text(&new));
    }
    pattern(stack)
}

/// Refuses a search that costs too much, and rewrites the pattern in argument 2: in Lua 5.1 it ends
/// at a NUL byte, and `%g` is not a character class.
fn pattern(stack: &mut Stack) -> Result<(), NativeError> {
    check_search_cost(stack)?;
    if let Value::Text(pattern) = stack.at(2)
        && (pattern.contains(&0) || pattern.windows(2).any(|pair| matches!(pair, b"%g" | b"%G")))
    {
        let new = replace_percent_g_by_literal(before_nul(pattern));
        stack.replace(2, Value::Text(&new));
    }
    Ok(())
}

/// Rewrites `%g` and `%G` in a Lua pattern so that they match the letter, as in Lua 5.1.
fn replace_percent_g_by_literal(mut rest: &[u8]) -> Vec<u8> {
    let (mut new, mut is_in_set) = (Vec::new(), false);
    while !rest.is_empty() {
        let bytes = match (rest, is_in_set) {
            ([b'%', letter @ (b'g' | b'G'), after @ ..], _) => {
                // In a set the bare letter could begin a range.
                new.extend(&[*letter, b'-', *letter][..if is_in_set { 3 } else { 1 }]);
                rest = after;
                continue;
            }
            ([b'%', b'b', _, _, ..], false) => 4,
            ([b'%', _, ..], _) => 2,
            ([b'[', after @ ..], false) => {
                is_in_set = true;
                let head = 1 + usize::from(after.starts_with(b"^"));
                head + usize::from(rest.get(head) == Some(&b']'))
            }
            ([b']', ..], true) => {
                is_in_set = false;
                1
            }
            ([_, b'-', last, ..], true) if *last != b']' => 3,
            _ => 1,
        };
        new.extend_from_slice(&rest[..bytes]);
        rest = &rest[bytes..];
    }
    new
}

/// Fails if the lengths of the string and the pattern, arguments 1 and 2, exceed the cost limit.
fn check_search_cost(stack: &Stack) -> Result<(), NativeError> {
    if let (Value::Text(text), Value::Text(pattern)) = (stack.at(1), stack.at(2))
        && text.len() * pattern.len().saturating_sub(COST_FREE_PATTERN_BYTES) > SEARCH_COST_MAX
    {
        return Err("the pattern is too long for a string of this length".into());
    }
    Ok(())
}

fn adapt_string_format_arguments(
    stack: &mut Stack,
    _: &mut ScriptRun<'_>,
) -> Result<(), NativeError> {
    replace_integers_out_of_range(stack);
    format_as_c_strings(stack)
}

/// C++ leaves their conversion to the compiler and the processor. Every node gives the results of
/// Redis on x86-64.
fn replace_integers_out_of_range(stack: &mut Stack) {
    const SIGNED_MIN: f64 = i64::MIN as f64;
    const UNSIGNED_END: f64 = u64::MAX as f64;
    let mut at = 0;
    for stack_index in 2..=stack.top_index() {
        let Value::Text(form) = stack.at(1) else { return };
        let is_signed = match next_conversion(form, &mut at) {
            Some(b'd' | b'i') => true,
            Some(b'o' | b'u' | b'x' | b'X') => false,
            Some(_) => continue,
            None => return,
        };
        let end = if is_signed { -SIGNED_MIN } else { UNSIGNED_END };
        if let Some(number) = stack.number(stack_index)
            && !(SIGNED_MIN..end).contains(&number)
        {
            let converted = if !is_signed && number >= end { 0.0 } else { SIGNED_MIN };
            stack.replace(stack_index, Value::Number(converted));
        }
    }
}

/// Advances `at` past the next conversion that takes an argument, and returns its letter.
fn next_conversion(form: &[u8], at: &mut usize) -> Option<u8> {
    loop {
        *at += form[*at..].iter().position(|byte| *byte == b'%')? + 1;
        *at += form[*at..].iter().position(|byte| !b"-+ #.0123456789".contains(byte))? + 1;
        if form[*at - 1] != b'%' {
            return Some(form[*at - 1]);
        }
    }
}

/// Cuts a short `%s` argument at its first NUL byte, and makes `%c` of zero print nothing: in Lua
/// 5.1 their output is a C string.
fn format_as_c_strings(stack: &mut Stack) -> Result<(), NativeError> {
    let has_zero = |stack_index| match stack.at(stack_index) {
        Value::Text(text) => text.len() < VERBATIM_STRING_BYTES_MIN && text.contains(&0),
        _ => false,
    };
    let Value::Text(form) = stack.at(1) else { return Ok(()) };
    if !(2..=stack.top_index()).any(has_zero) && !form.windows(2).any(|pair| pair == b"%c") {
        return Ok(());
    }
    let (mut form, mut at, mut stack_index) = (form.to_vec(), 0, 1);
    while let Some(skipped) = form[at..].windows(2).position(|pair| pair[0] == b'%') {
        at += skipped + 2;
        stack_index += usize::from(form[at - 1] != b'%');
        match (form[at - 1], stack.at(stack_index)) {
            (b's', Value::Text(text)) if text.len() < VERBATIM_STRING_BYTES_MIN => {
                let head = before_nul(text).to_vec();
                stack.replace(stack_index, Value::Text(&head));
            }
            (b'c', _)
                if stack.number(stack_index).is_some_and(|code| truncated(code) as u8 == 0) =>
            {
                form[at - 1] = b's';
                stack.replace(stack_index, Value::Text(b""));
            }
            _ => {}
        }
    }
    stack.replace(1, Value::Text(&form));
    Ok(())
}

fn before_nul(text: &[u8]) -> &[u8] {
    &text[..text.iter().position(|byte| *byte == 0).unwrap_or(text.len())]
}
