//! Number conversion and formatting with C's semantics, which Redis scripts expect.

/// Truncates toward zero. Out of range gives `i64::MIN`, as on x86.
pub(crate) fn truncated(number: f64) -> i64 {
    if number < -(i64::MIN as f64) { number as i64 } else { i64::MIN }
}

/// The number as an integer, if it has no fraction and is in range.
pub(crate) fn exact_integer(number: f64) -> Option<i64> {
    let integer = truncated(number);
    (integer as f64 - number == 0.0).then_some(integer)
}

/// Formats like `%g` with a precision of `digits`, 1 to 17.
pub(crate) fn format_like_printf_g(number: f64, digits: usize) -> String {
    let sign = if number.is_sign_negative() { "-" } else { "" };
    let magnitude = number.abs();
    if let Some(integer) =
        exact_integer(magnitude).filter(|integer| *integer < 10_i64.pow(digits as u32))
    {
        return [sign, itoa::Buffer::new().format(integer)].concat();
    }
    let scientific = format!("{magnitude:.*e}", digits - 1);
    let Some((mantissa, exponent)) = scientific.split_once('e') else {
        return [sign, &scientific.to_lowercase()].concat();
    };
    let exponent: i32 = exponent.parse().unwrap_or_default();
    if (-4..digits as i32).contains(&exponent) {
        let decimals = (digits as i32 - 1 - exponent) as usize;
        [sign, trim_trailing_zeros(&format!("{magnitude:.decimals$}"))].concat()
    } else {
        format!("{sign}{}e{exponent:+03}", trim_trailing_zeros(mantissa))
    }
}

fn trim_trailing_zeros(text: &str) -> &str {
    if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.') } else { text }
}

/// Parses the number at the start of `text` like `strtod`. Returns it with its length in bytes.
pub(crate) fn parse_leading_number(text: &[u8]) -> Option<(f64, usize)> {
    let skip_while = |from: usize, is: fn(&u8) -> bool| {
        from + text.iter().skip(from).take_while(|byte| is(byte)).count()
    };
    let skip_one_of =
        |at: usize, any: &[u8]| at + usize::from(text.get(at).is_some_and(|b| any.contains(b)));
    let start = skip_one_of(0, b"+-");
    let begins = |word: &&str| {
        text.get(start..start + word.len())
            .is_some_and(|it| it.eq_ignore_ascii_case(word.as_bytes()))
    };
    if begins(&"0x") && text.get(start + 2).is_some_and(u8::is_ascii_hexdigit) {
        let end = skip_while(start + 2, u8::is_ascii_hexdigit);
        let digits = text[start + 2..end].iter().filter_map(|byte| char::from(*byte).to_digit(16));
        let magnitude = digits.fold(0.0, |sum, digit| sum * 16.0 + f64::from(digit));
        return Some((if text[0] == b'-' { -magnitude } else { magnitude }, end));
    }
    let mut end =
        skip_while(skip_one_of(skip_while(start, u8::is_ascii_digit), b"."), u8::is_ascii_digit);
    let exponent = skip_one_of(end + 1, b"+-");
    if let Some(word) = ["infinity", "inf", "nan"].into_iter().find(begins) {
        end = start + word.len();
    } else if skip_one_of(end, b"eE") > end && text.get(exponent).is_some_and(u8::is_ascii_digit) {
        end = skip_while(exponent, u8::is_ascii_digit);
    }
    Some((std::str::from_utf8(&text[..end]).ok()?.parse().ok()?, end))
}
