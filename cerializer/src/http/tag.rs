//! Versions as strong entity tags (RFC 9110, 8.8.3). The tag of the raw value is 16 hex digits in
//! quotes. The JSON envelope is another representation, so its tag adds a suffix with everything
//! that can change within one version: `-json`, or `-json-MS` if the envelope reports a time to
//! live of MS milliseconds.

use hyper::header::HeaderValue;

/// Length of a raw value's tag, with its quotes.
const QUOTED_ETAG_BYTES: usize = 18;

/// Maximum tags in one header; a real precondition needs far fewer.
pub(crate) const TAGS_MAX: usize = 64;

/// The suffix after the version in the tag of a JSON envelope.
const JSON_ETAG_SUFFIX: &str = "-json";

/// The two digits of each byte.
static HEX_DIGITS_BY_BYTE: [[u8; 2]; 256] = {
    let (digits, mut all, mut byte) = (b"0123456789abcdef", [[0; 2]; 256], 0);
    while byte < all.len() {
        all[byte] = [digits[byte / 16], digits[byte % 16]];
        byte += 1;
    }
    all
};

/// An HTTP entity tag: a version of a value, and whether it is served raw or as JSON.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Tag {
    /// Changes with every write; never 0.
    pub(crate) version: u64,
    /// Which representation.
    pub(crate) form: Form,
}

/// The representation in which a value is served.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Form {
    /// The raw value, as it was stored.
    AsIs,
    /// The JSON envelope, with the time to live in milliseconds that it reports.
    Json(Option<u64>),
}

impl Tag {
    /// The value of the `ETag` header.
    pub(crate) fn value(self) -> HeaderValue {
        let text = match self.form {
            Form::AsIs => return value(self.version),
            Form::Json(None) => format!("\"{}{JSON_ETAG_SUFFIX}\"", text(self.version)),
            Form::Json(Some(ttl_ms)) => {
                format!("\"{}{JSON_ETAG_SUFFIX}-{ttl_ms}\"", text(self.version))
            }
        };
        // As in `value`: always legal.
        HeaderValue::try_from(text).unwrap_or(const { HeaderValue::from_static("") })
    }

    /// Parses the text between the quotes; `None` if it is not one of our tags.
    fn parse_unquoted(inside: &[u8]) -> Option<Self> {
        let (digits, after) = inside.split_at_checked(16)?;
        let version = version(digits)?;
        let form = match std::str::from_utf8(after).ok()? {
            "" => Form::AsIs,
            JSON_ETAG_SUFFIX => Form::Json(None),
            other => {
                let ttl_ms = other.strip_prefix(JSON_ETAG_SUFFIX)?.strip_prefix('-')?;
                Form::Json(Some(ttl_ms.parse().ok()?))
            }
        };
        Some(Self { version, form })
    }
}

/// What `If-Match` or `If-None-Match` names.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Tags {
    /// `*`: any existing version.
    Any,
    /// A list of tags. Tags that are not ours are left out, since they can match nothing.
    Listed(Vec<Tag>),
}

/// The comparison function, which decides whether weak tags match.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Compare {
    /// `If-Match`: a weak tag matches nothing.
    Strong,
    /// `If-None-Match`: a weak tag matches as a strong one does.
    Weak,
}

/// The header is not a list of entity tags.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("write * or at most {TAGS_MAX} quoted ETags, separated by commas")]
pub(crate) struct BadTags;

/// The `ETag` header for the raw value at `version`.
pub(crate) fn value(version: u64) -> HeaderValue {
    // Hex digits and quotes are always a legal value, so the fallback is never used.
    HeaderValue::from_bytes(&quoted(version)).unwrap_or(const { HeaderValue::from_static("") })
}

/// The digits of `version` in quotes, which is both a tag and a JSON string.
pub(crate) fn quoted(version: u64) -> [u8; QUOTED_ETAG_BYTES] {
    let mut text = [b'"'; QUOTED_ETAG_BYTES];
    write_version_hex(version, &mut text[1..]);
    text
}

/// Writes the 16 digits of `version` over the start of `text`.
#[inline]
pub(super) fn write_version_hex(version: u64, text: &mut [u8]) {
    for (digits, byte) in text[..16].as_chunks_mut().0.iter_mut().zip(version.to_be_bytes()) {
        *digits = HEX_DIGITS_BY_BYTE[usize::from(byte)];
    }
}

/// The digits of `version` without quotes, for JSON and messages.
pub(crate) fn text(version: u64) -> String {
    format!("{version:016x}")
}

/// The tags in all lines of one header; `None` without such a line.
///
/// # Errors
///
/// The lines are not entity tags, or have more than [`TAGS_MAX`].
pub(crate) fn parse<'a>(
    lines: impl IntoIterator<Item = &'a HeaderValue>,
    compare: Compare,
) -> Result<Option<Tags>, BadTags> {
    let mut tags = None;
    let mut count = 0;
    for line in lines {
        let mut rest = line.as_bytes().trim_ascii();
        if rest == b"*" {
            if tags.replace(Tags::Any).is_some() {
                return Err(BadTags);
            }
            continue;
        }
        let Tags::Listed(listed) = tags.get_or_insert(Tags::Listed(Vec::new())) else {
            return Err(BadTags);
        };
        rest = skip_separators(rest);
        while !rest.is_empty() {
            let (weak, inside, after) = parse_first_etag(rest).ok_or(BadTags)?;
            count += 1;
            if count > TAGS_MAX {
                return Err(BadTags);
            }
            if !(weak && compare == Compare::Strong) {
                listed.extend(Tag::parse_unquoted(inside));
            }
            rest = after;
        }
    }
    // A header that is present must have at least one tag.
    if count == 0 && tags.as_ref().is_some_and(|tags| *tags != Tags::Any) {
        return Err(BadTags);
    }
    Ok(tags)
}

/// Skips to the next list element; empty elements are ignored (RFC 9110, 5.6.1.2).
fn skip_separators(text: &[u8]) -> &[u8] {
    let begins = text.iter().position(|byte| !b", \t".contains(byte));
    begins.and_then(|at| text.get(at..)).unwrap_or_default()
}

/// Parses the first tag: whether it is weak, the text in its quotes, and the remaining elements.
fn parse_first_etag(text: &[u8]) -> Option<(bool, &[u8], &[u8])> {
    let (weak, text) = match text.strip_prefix(b"W/") {
        Some(text) => (true, text),
        None => (false, text),
    };
    let text = text.strip_prefix(b"\"")?;
    let end = text.iter().position(|&byte| byte == b'"')?;
    let (inside, after) = text.split_at(end);
    let after = after.get(1..)?.trim_ascii_start();
    let ends = after.is_empty() || after.starts_with(b",");
    ends.then(|| (weak, inside, skip_separators(after)))
}

/// Parses 16 lowercase hex digits as a version. No entry has version 0.
pub(crate) fn version(digits: &[u8]) -> Option<u64> {
    let is_lower_hex = digits.iter().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'));
    let text = std::str::from_utf8(digits).ok().filter(|_| is_lower_hex && digits.len() == 16)?;
    u64::from_str_radix(text, 16).ok().filter(|&version| version != 0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn parsed(lines: &[&str], compare: Compare) -> Result<Option<Tags>, BadTags> {
        let lines: Vec<HeaderValue> = lines.iter().map(|line| line.parse().unwrap()).collect();
        parse(&lines, compare)
    }

    #[test]
    fn lists_stars_and_foreign_tags_are_understood() {
        use Compare::{Strong, Weak};
        let as_is = |&version: &u64| Tag { version, form: Form::AsIs };
        let v = |versions: &[u64]| Ok(Some(Tags::Listed(versions.iter().map(as_is).collect())));
        assert_eq!(parsed(&[], Strong), Ok(None));
        assert_eq!(parsed(&[" * "], Strong), Ok(Some(Tags::Any)));
        assert_eq!(parsed(&["\"00000000000000ff\""], Strong), v(&[255]));
        let two = "\"0000000000000001\" ,\"0000000000000002\",";
        assert_eq!(parsed(&[two, "\"0000000000000003\""], Strong), v(&[1, 2, 3]));
        // Foreign tags match nothing: other lengths, other cases, version 0.
        let foreign = "\"abc\", \"00000000000000FF\", \"0000000000000000\", \"a,b\"";
        assert_eq!(parsed(&[foreign], Strong), v(&[]));
        assert_eq!(parsed(&["W/\"0000000000000001\""], Strong), v(&[]));
        assert_eq!(parsed(&["W/\"0000000000000001\""], Weak), v(&[1]));
    }

    #[test]
    fn empty_list_elements_are_ignored() {
        let one = Tag { version: 1, form: Form::AsIs };
        for list in [
            ", \"0000000000000001\"",
            "\"0000000000000001\",, ,",
            " ,\t,\"0000000000000001\" , ,\"x\"",
        ] {
            assert_eq!(parsed(&[list], Compare::Weak), Ok(Some(Tags::Listed(vec![one]))), "{list}");
        }
    }

    #[test]
    fn an_invalid_tag_list_is_refused() {
        for line in ["", "abc", "\"abc", "\"a\" \"b\"", "\"a\";", "w/\"a\"", ",", "*, \"a\""] {
            assert_eq!(parsed(&[line], Compare::Strong), Err(BadTags), "{line}");
        }
        assert_eq!(parsed(&["*", "\"a\""], Compare::Strong), Err(BadTags));
        assert_eq!(parsed(&["\"a\"", "*"], Compare::Strong), Err(BadTags));
        let many = vec!["\"a\""; TAGS_MAX + 1].join(",");
        assert_eq!(parsed(&[&many], Compare::Strong), Err(BadTags));
    }

    proptest! {
        #[test]
        fn a_representation_round_trips_through_its_tag(version in 1_u64.., ttl_ms: Option<u64>) {
            let as_is = Tag { version, form: Form::AsIs };
            let json = Tag { version, form: Form::Json(ttl_ms) };
            let plain = format!("\"{}\"", text(version));
            prop_assert_eq!(as_is.value(), plain.parse::<HeaderValue>().unwrap());
            prop_assert_ne!(as_is.value(), json.value());
            for tag in [as_is, json] {
                let expected = Ok(Some(Tags::Listed(vec![tag])));
                prop_assert_eq!(parse([&tag.value()], Compare::Strong), expected);
            }
        }

        #[test]
        fn any_line_is_parsed_or_refused(line in "[\\*W/\",a-f0-9 ]{0,50}") {
            drop(parsed(&[&line], Compare::Weak));
        }
    }
}
