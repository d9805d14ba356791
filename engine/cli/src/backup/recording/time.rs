//! Times as users write and read them.

use std::str::FromStr;

use jiff::{Span, SpanRelativeTo, Timestamp};
use piccolo_schema::time::UnixMillis;

use crate::transfer::progress::unix_millis;

/// How far the nodes' clocks may be ahead of this machine's before a backup's time is doubted.
const CLOCK_SKEW_MILLIS_MAX: u64 = 300_000;

/// The argument of `--until`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Until {
    Time(UnixMillis),
    Latest,
}

impl FromStr for Until {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text == "latest" {
            return Ok(Self::Latest);
        }
        let millis = parse_unix_time(text.trim()).or_else(|| parse_calendar_time(text.trim()));
        millis.map(|it| Self::Time(UnixMillis(it))).ok_or(
            "write a time with its zone, like 2026-05-04T09:30:00Z or 2026-05-04T11:30:00+02:00, \
             or a Unix time",
        )
    }
}

pub(crate) fn format(time: UnixMillis) -> String {
    format!("{:.3}", Timestamp::from_millisecond(time.0 as i64).unwrap_or(Timestamp::MAX))
}

pub(in crate::backup) fn now() -> UnixMillis {
    UnixMillis(unix_millis() as u64)
}

pub(in crate::backup) fn is_future(time: UnixMillis) -> bool {
    time.0 > now().0 + CLOCK_SKEW_MILLIS_MAX
}

/// The argument of `--full-every`.
pub(super) fn parse_seconds(text: &str) -> Result<u32, &'static str> {
    let with_units = || {
        let duration = text.parse::<Span>().ok()?.to_duration(SpanRelativeTo::days_are_24_hours());
        duration.ok()?.as_secs().try_into().ok()
    };
    let seconds = text.parse().ok().or_else(with_units).filter(|it| *it > 0);
    seconds.ok_or("write at least one second, like 90, 30m, 6h or 1d")
}

/// Seconds have ten digits and milliseconds thirteen, so a date like 20260504 is neither.
fn parse_unix_time(text: &str) -> Option<u64> {
    let text = text.strip_prefix('@').unwrap_or(text);
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let digits = format!("{whole}{fraction}000");
    let is_time = matches!(whole.len(), 10 | 13) && digits.bytes().all(|it| it.is_ascii_digit());
    digits.get(..13).filter(|_| is_time)?.parse().ok()
}

/// Also takes a space before the zone, and `UTC` for `Z`, as logs write them.
fn parse_calendar_time(text: &str) -> Option<u64> {
    let text = text.to_uppercase().replace(" +", "+").replace(" -", "-");
    let zoneless = ["UTC", "GMT", "Z"].iter().find_map(|it| text.strip_suffix(it));
    let time = match zoneless.map(str::trim_end) {
        Some(rest) => format!("{}Z", rest.trim_end_matches("+0000")).parse::<Timestamp>(),
        None => text.parse(),
    };
    time.ok()?.as_millisecond().try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_as_logs_write_them() {
        for text in [
            "2027-01-01 00:58:45.5 UTC",
            "2027-01-01 00:58:45.5 +0000 UTC",
            "2027-01-01 02:58:45.5 +02:00",
            "2026-12-31 19:58:45.5 -0500",
            "@1798765125.5009",
            "1798765125500",
        ] {
            assert_eq!(text.parse(), Ok(Until::Time(UnixMillis(1_798_765_125_500))), "{text}");
        }
    }

    #[test]
    fn a_period_is_seconds_or_has_units() {
        assert_eq!(["90", "6h", "1d"].map(parse_seconds), [Ok(90), Ok(21_600), Ok(86_400)]);
        assert!(["0", "-1h", "5ms", "1mo", ""].iter().all(|it| parse_seconds(it).is_err()));
    }

    #[test]
    fn a_time_needs_its_zone_and_is_never_rounded_up() {
        let time = UnixMillis(1_250);
        for text in [&format(time), "1970-01-01 02:00:01.2509+02:00"] {
            assert_eq!(text.parse(), Ok(Until::Time(time)));
        }
        for text in ["2026-05-04T09:30:00", "1969-01-01T00:00:00Z", "yesterday", "20260504", ""] {
            assert!(text.parse::<Until>().is_err(), "{text}");
        }
    }
}
