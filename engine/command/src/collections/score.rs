//! Parsing of sorted set scores, compatible with Redis, which uses C's `strtod`.

use piccolo_resp::number::parse_i64;

use crate::long_double::LongDouble;

/// Parses a score. Rejects whitespace, and numbers that overflow or underflow a double.
pub(crate) fn parse(text: &[u8]) -> Option<f64> {
    if let Some(integer) = parse_i64(text) {
        return Some(integer as f64);
    }
    parse_to_nearest_f64(text)
        .filter(|score| score.is_finite() && *score != 0.0 || is_zero_or_infinity(text))
}

/// Whether `text` is literally zero or infinity, as opposed to a number that rounds to either.
fn is_zero_or_infinity(text: &[u8]) -> bool {
    let is_hexadecimal = text.iter().any(|byte| byte.eq_ignore_ascii_case(&b'x'));
    let exponent_mark = if is_hexadecimal { b'p' } else { b'e' };
    let first = text.iter().map(u8::to_ascii_lowercase).find(|byte| !b"+-0x.".contains(byte));
    first.is_none_or(|byte| byte == exponent_mark || byte == b'i')
}

/// Parses a bound of a score range, which may be empty, have leading spaces, overflow or underflow.
pub(crate) fn parse_lenient(text: &[u8]) -> Option<f64> {
    match text.split(|byte| *byte == 0).next() {
        None | Some([]) => Some(0.0),
        Some(text) => parse_to_nearest_f64(text.trim_ascii_start()),
    }
}

/// Parses a decimal or hexadecimal number, or infinity. `None` for NaN and for invalid text.
fn parse_to_nearest_f64(text: &[u8]) -> Option<f64> {
    let decimal = std::str::from_utf8(text).ok()?.parse::<f64>().ok();
    decimal.or_else(|| parse_hexadecimal(text)).filter(|score| !score.is_nan())
}

#[cold]
fn parse_hexadecimal(text: &[u8]) -> Option<f64> {
    let LongDouble::Finite { negative, mantissa, exponent } = LongDouble::parse(text)? else {
        return None;
    };
    // Scale in two steps, since the power of two alone may underflow a double.
    let magnitude =
        mantissa as f64 * 2_f64.powi(exponent / 2) * 2_f64.powi(exponent - exponent / 2);
    Some(if negative { -magnitude } else { magnitude })
}
