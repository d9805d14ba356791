//! Counts and times with readable units.

/// An exact count, such as `12,345`.
pub(crate) fn count(value: u64) -> String {
    match value {
        ..1000 => value.to_string(),
        _ => format!("{},{:03}", count(value / 1000), value % 1000),
    }
}

/// A rounded quantity, such as `12.3k`.
pub(crate) fn quantity(value: f64) -> String {
    with_unit(value, ["", "k", "M"])
}

/// A rounded duration, such as `12.3 ms`.
pub(crate) fn micros(value: f64) -> String {
    with_unit(value, [" \u{b5}s", " ms", " s"])
}

/// A time since the start of the run.
pub(crate) fn seconds(value: f64) -> String {
    format!("{} s", rounded(value))
}

/// Each of the `units` is a thousand times the previous one.
fn with_unit(value: f64, units: [&str; 3]) -> String {
    match value {
        999_500.0.. => rounded(value / 1e6) + units[2],
        999.5.. => rounded(value / 1e3) + units[1],
        _ => rounded(value) + units[0],
    }
}

/// Three digits or all of the integer part, without trailing zeros.
fn rounded(value: f64) -> String {
    let scale = match value {
        100.0.. => 1.0,
        10.0.. => 10.0,
        1.0.. => 100.0,
        _ => 1000.0,
    };
    ((value * scale).round() / scale).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_have_three_digits_and_a_unit() {
        assert_eq!([0.0, 12_345.0, 999_900.0].map(quantity), ["0", "12.3k", "1M"]);
        assert_eq!([0.4567, 1500.0, 6e7].map(micros), ["0.457 \u{b5}s", "1.5 ms", "60 s"]);
        assert_eq!([999, 1_002_003].map(count), ["999", "1,002,003"]);
    }
}
