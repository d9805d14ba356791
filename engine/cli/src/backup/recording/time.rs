//! Times as users write and read them.

use std::str::FromStr;

use jiff::Timestamp;
use piccolo_schema::time::UnixMillis;

/// The argument of `--until`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Until {
    Time(UnixMillis),
    Latest,
}

impl FromStr for Until {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text == "latest" {
            return Ok(Self::Latest);
        }
        let millis = text.parse().ok().and_then(|it| Timestamp::as_millisecond(it).try_into().ok());
        millis.map(|it| Self::Time(UnixMillis(it))).ok_or(
            "write a time with its zone, like 2026-05-04T09:30:00Z or 2026-05-04T11:30:00+02:00",
        )
    }
}

pub(super) fn format(time: UnixMillis) -> String {
    format!("{:.3}", Timestamp::from_millisecond(time.0 as i64).unwrap_or(Timestamp::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_needs_its_zone_and_is_never_rounded_up() {
        let time = UnixMillis(1_250);
        for text in [&format(time), "1970-01-01 02:00:01.2509+02:00"] {
            assert_eq!(text.parse(), Ok(Until::Time(time)));
        }
        for text in ["2026-05-04T09:30:00", "1969-01-01T00:00:00Z", "yesterday", ""] {
            assert!(text.parse::<Until>().is_err(), "{text}");
        }
    }
}
