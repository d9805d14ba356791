//! The writes to booleans, numbers and strings. As in Redis, an invalid operand is an error only if
//! the path matches a value of the right type.

use piccolo_json::{Number, Text, Value};
use piccolo_resp::Reply;

use super::arguments::{LEGACY_ROOT, parse_operand};
use super::each_match::{Results, edit_each};
use super::reply::{append_array, boolean_text, write_number};
use crate::bad_argument::json::BadJson;
use crate::call::{Call, HandlerResult};

/// `key path`: replies with the new values.
pub(super) fn toggle(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    edit_each::<bool>(
        call,
        call.args.get(2),
        |edits, value, previous| {
            let Some(old) = previous.or(value.as_bool()) else { return Ok(None) };
            edits.replace(value, if old { Value::FALSE } else { Value::TRUE });
            Ok(Some(!old))
        },
        |results, reply| {
            results.write(BadJson::NoMatchOr("not a bool"), reply, |&new, _, reply| {
                if results.is_legacy {
                    reply.bulk(boolean_text(new).as_bytes());
                } else {
                    reply.integer(new.into());
                }
            })
        },
    )
}

/// `key [path] string`: replies with the new lengths.
pub(super) fn append(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let (path, operand) = match call.args.len() {
        3 => (LEGACY_ROOT, parse_operand(call.args.get(2))),
        _ => (call.args.get(2), parse_operand(call.args.get(3))),
    };
    let operand = operand.as_ref().map_err(BadJson::clone);
    let suffix = operand.and_then(|it| it.root().as_str().ok_or(BadJson::Expected("string")));
    edit_each::<usize>(
        call,
        path,
        |edits, value, previous| {
            let Some(len) = previous.or_else(|| value.string_bytes()) else {
                return Ok(None);
            };
            let suffix = suffix.as_ref().map_err(BadJson::clone)?;
            edits.append_to_string(value, suffix);
            Ok(Some(len + suffix.len()))
        },
        |results, reply| {
            let error = BadJson::NoMatchOr("not a string");
            results.write(error, reply, |len, _, reply| reply.count(*len))
        },
    )
}

pub(super) fn add(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    compute(call, i128::checked_add, |old, operand| old + operand)
}

pub(super) fn multiply(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    compute(call, i128::checked_mul, |old, operand| old * operand)
}

pub(super) fn raise(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    compute(call, |base, exponent| base.checked_pow(exponent.try_into().ok()?), f64::powf)
}

/// `key path number`: replies with the new values. Only two integers give an integer.
fn compute(
    call: &mut Call<'_, '_, '_>,
    of_integers: fn(i128, i128) -> Option<i128>,
    of_floats: fn(f64, f64) -> f64,
) -> HandlerResult {
    let operand = parse_operand(call.args.get(3));
    let operand = operand.and_then(|it| it.root().as_number().ok_or(BadJson::NotANumber));
    edit_each::<Number>(
        call,
        call.args.get(2),
        |edits, value, previous| {
            let Some(old) = previous.or(value.as_number()) else { return Ok(None) };
            let operand = operand.clone()?;
            let integers = old.as_integer().zip(operand.as_integer());
            let exact = integers.and_then(|(old, operand)| of_integers(old, operand));
            let are_signed = matches!((old, operand), (Number::Integer(_), Number::Integer(_)));
            let new = match exact.and_then(Number::from_integer) {
                Some(new @ Number::Integer(_)) if are_signed => new,
                // Only in arrays does Redis compute with unsigned integers.
                Some(new) if value.is_element() => new,
                _ if are_signed => return Err(BadJson::Overflow),
                _ => Number::Float(of_floats(old.to_f64(), operand.to_f64())),
            };
            edits.replace(value, Text::number(new).ok_or(BadJson::NotFinite)?.root());
            Ok(Some(new))
        },
        |results, reply| write_numbers(results, reply),
    )
}

/// RESP3 gets an array for any path, and RESP2 gets JSON.
fn write_numbers(results: &Results<'_, Number>, reply: &mut Reply<'_>) -> HandlerResult {
    if reply.resp3() {
        reply.array(results.all.len());
        results.all.iter().for_each(|number| write_number(*number, reply));
        return Ok(());
    }
    let mut text = Vec::new();
    if results.is_legacy {
        let error = BadJson::NoMatchOr("does not contains a number");
        results.edited().next_back().ok_or(error)?.0.write(&mut text);
    } else {
        append_array(&results.all, &mut text, |number, out| match number {
            Some(number) => number.write(out),
            None => Value::NULL.write(out),
        });
    }
    reply.bulk(&text);
    Ok(())
}
