//! Formats sizes and durations for people.

/// Formats a size in the largest unit that gives at least 1.
pub fn bytes(count: u64) -> String {
    const UNITS: [&str; 4] = ["KiB", "MiB", "GiB", "TiB"];
    if count < 1024 {
        return format!("{count} B");
    }
    let step = ((count.ilog2() / 10) as usize).min(UNITS.len());
    let units = count as f64 / (1_u64 << (10 * step)) as f64;
    format!("{units:.1} {}", UNITS[step - 1])
}

/// Formats seconds in the two largest units that apply, of hours, minutes and seconds.
pub(super) fn time(seconds: u32) -> String {
    match (seconds / 3600, seconds / 60 % 60, seconds % 60) {
        (0, 0, seconds) => format!("{seconds} s"),
        (0, minutes, seconds) => format!("{minutes} min {seconds} s"),
        (hours, minutes, _) => format!("{hours} h {minutes} min"),
    }
}

/// Formats a latency; empty for 0, which means that there were no commands.
pub(super) fn latency(micros: u32) -> String {
    match micros {
        0 => String::new(),
        1..1000 => format!("{micros} us"),
        _ => format!("{:.1} ms", f64::from(micros) / 1e3),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_have_units_that_fit() {
        let formatted = [0, 1023, 1024, 1536 << 10, 5 << 30, 1 << 40, 3 << 50].map(bytes);
        assert_eq!(
            formatted,
            ["0 B", "1023 B", "1.0 KiB", "1.5 MiB", "5.0 GiB", "1.0 TiB", "3072.0 TiB"]
        );
        assert_eq!([5, 65, 7300].map(time), ["5 s", "1 min 5 s", "2 h 1 min"]);
    }
}
