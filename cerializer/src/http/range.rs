//! Range requests: `Range` and `If-Range` (RFC 9110, 14.2 and 13.1.5), for a single range.

use std::ops::Range;

use hyper::header::{HeaderMap, HeaderValue, IF_RANGE, RANGE};

use super::problem::Problem;
use super::tag;

/// The requested range, before the length of the value is known.
#[derive(Debug)]
pub(crate) struct RequestedRange {
    span: ByteRangeSpec,
    /// `If-Range`: the tag of the version of which the client has the other parts.
    if_range: Option<HeaderValue>,
}

/// The bytes that a `Range` header asks for, before the value's length is known.
#[derive(Clone, Copy, Debug)]
enum ByteRangeSpec {
    /// First and last byte.
    Between(u64, u64),
    /// This many bytes at the end.
    Suffix(u64),
}

impl RequestedRange {
    /// Parses the headers. Multiple ranges, other units and invalid syntax give `None`: every
    /// client must accept the whole value as a response.
    pub(crate) fn of(headers: &HeaderMap) -> Option<Self> {
        let (unit, span) = headers.get(RANGE)?.to_str().ok()?.split_once('=')?;
        let span = match span.trim().split_once('-')? {
            ("", count) => ByteRangeSpec::Suffix(parse_saturating_u64(count)?),
            (first, "") => ByteRangeSpec::Between(parse_saturating_u64(first)?, u64::MAX),
            (first, last) => {
                ByteRangeSpec::Between(parse_saturating_u64(first)?, parse_saturating_u64(last)?)
            }
        };
        let if_range = headers.get(IF_RANGE).cloned();
        unit.eq_ignore_ascii_case("bytes").then_some(Self { span, if_range })
    }

    /// Resolves the range for a value of length `bytes`. `None` to send the whole value: `If-Range`
    /// does not match `version`, or a suffix of an empty value is requested.
    ///
    /// # Errors
    ///
    /// The range is outside the value.
    pub(crate) fn part(&self, version: u64, bytes: u64) -> Result<Option<Range<u64>>, Problem> {
        if self.if_range.as_ref().is_some_and(|etag| *etag != tag::value(version)) {
            return Ok(None);
        }
        let part = match self.span {
            ByteRangeSpec::Suffix(1..) if bytes == 0 => return Ok(None),
            ByteRangeSpec::Suffix(count) => bytes.saturating_sub(count)..bytes,
            ByteRangeSpec::Between(first, last) => first..last.saturating_add(1).min(bytes),
        };
        if part.is_empty() { Err(Problem::out_of_range(bytes)) } else { Ok(Some(part)) }
    }
}

fn parse_saturating_u64(digits: &str) -> Option<u64> {
    let is_number = !digits.is_empty() && digits.bytes().all(|digit| digit.is_ascii_digit());
    is_number.then(|| digits.parse().unwrap_or(u64::MAX))
}
