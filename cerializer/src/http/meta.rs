//! The content type of a value, stored in the entry's metadata (at most 255 bytes): `Content-Type`,
//! then a line feed and `Content-Encoding` if the value has one.

use bytes::Bytes;
use hyper::header::{CONTENT_ENCODING, CONTENT_TYPE, HeaderMap, HeaderValue};
use piccolo_schema::limits::META_BYTES_MAX;

/// The content type served for a value that has none.
const DEFAULT_CONTENT_TYPE: HeaderValue = HeaderValue::from_static("application/octet-stream");

/// The content type that `curl --data`, `wget --body-data` and jQuery send by default. A value is
/// not a form, so this type is ignored.
const IGNORED_FORM_TYPE: &[u8] = b"application/x-www-form-urlencoded";

/// The two headers together exceed [`META_BYTES_MAX`], or one is repeated or has two lines.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "Content-Type and Content-Encoding: send each at most once, on one line, and at most \
     {META_BYTES_MAX} bytes together, including a 1-byte separator"
)]
pub(crate) struct BadMeta;

/// The metadata to store for `headers`; empty without a type and an encoding. The form type that
/// curl sends by default is not stored.
///
/// # Errors
///
/// The headers are too long or repeated.
pub(crate) fn of(headers: &HeaderMap) -> Result<Bytes, BadMeta> {
    let (content_type, encoding) = (
        get_header_rejecting_repeats(headers, CONTENT_TYPE)?,
        get_header_rejecting_repeats(headers, CONTENT_ENCODING)?,
    );
    let content_type = content_type
        .map(HeaderValue::as_bytes)
        .filter(|content_type| !is_ignored_type(content_type));
    let encoding = encoding.map(HeaderValue::as_bytes).filter(|encoding| !encoding.is_empty());
    join(content_type.unwrap_or_default(), encoding)
}

/// The metadata for a type and an encoding.
///
/// # Errors
///
/// They are too long, or the type has two lines.
pub(crate) fn join(content_type: &[u8], encoding: Option<&[u8]>) -> Result<Bytes, BadMeta> {
    let meta = encoding
        .map_or_else(|| content_type.to_vec(), |encoding| [content_type, encoding].join(&b'\n'));
    if meta.len() > META_BYTES_MAX || content_type.contains(&b'\n') {
        Err(BadMeta)
    } else {
        Ok(meta.into())
    }
}

/// The inverse of [`join`]. Accepts any metadata, also if another client wrote it.
pub(crate) fn split(meta: &[u8]) -> (&[u8], Option<&[u8]>) {
    let mut parts = meta.splitn(2, |&byte| byte == b'\n');
    (parts.next().unwrap_or_default(), parts.next())
}

/// Whether this is the form type that curl sends by default, which is not stored.
fn is_ignored_type(content_type: &[u8]) -> bool {
    let media_type = content_type.split(|&byte| byte == b';').next().unwrap_or_default();
    media_type.trim_ascii().eq_ignore_ascii_case(IGNORED_FORM_TYPE)
}

fn get_header_rejecting_repeats(
    headers: &HeaderMap,
    name: hyper::header::HeaderName,
) -> Result<Option<&HeaderValue>, BadMeta> {
    let mut lines = headers.get_all(name).iter();
    let first = lines.next();
    if lines.next().is_some() { Err(BadMeta) } else { Ok(first) }
}

/// The `Content-Type` and `Content-Encoding` for `meta`. A part that is not a valid header value,
/// which another client may have written, counts as absent. The default type is
/// `application/octet-stream`.
pub(crate) fn headers(meta: &[u8]) -> (HeaderValue, Option<HeaderValue>) {
    let mut lines = meta.split(|&byte| byte == b'\n');
    let mut next = || {
        // HTTP/2 clients reject a response if a value starts or ends with a space or a tab.
        let line = lines.next().map(<[u8]>::trim_ascii).filter(|line| !line.is_empty())?;
        HeaderValue::from_bytes(line).ok()
    };
    let content_type = next().unwrap_or(DEFAULT_CONTENT_TYPE);
    (content_type, next())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn stored_meta(lines: &[(&'static str, &str)]) -> Result<Bytes, BadMeta> {
        let mut headers = HeaderMap::new();
        for (name, value) in lines {
            headers.append(*name, value.parse().unwrap());
        }
        of(&headers)
    }

    #[test]
    fn type_and_encoding_round_trip() {
        let meta =
            stored_meta(&[("content-type", "text/css"), ("content-encoding", "gzip")]).unwrap();
        assert_eq!(meta, "text/css\ngzip");
        let (content_type, encoding) = headers(&meta);
        assert_eq!(
            (content_type.to_str().unwrap(), encoding.unwrap().to_str().unwrap()),
            ("text/css", "gzip")
        );
        let (content_type, encoding) =
            headers(&stored_meta(&[("content-encoding", "br")]).unwrap());
        assert_eq!(
            (content_type, encoding.unwrap().to_str().unwrap()),
            (DEFAULT_CONTENT_TYPE, "br")
        );
        assert_eq!(stored_meta(&[]).unwrap(), "");
        assert_eq!(headers(b""), (DEFAULT_CONTENT_TYPE, None));
    }

    #[test]
    fn the_default_form_type_is_ignored() {
        for content_type in [
            "application/x-www-form-urlencoded",
            "application/x-www-form-urlencoded; charset=UTF-8",
            "Application/X-WWW-Form-Urlencoded ;charset=utf-8",
        ] {
            assert_eq!(
                stored_meta(&[("content-type", content_type)]).unwrap(),
                "",
                "{content_type}"
            );
        }
        assert_eq!(stored_meta(&[("content-type", "application/x-www-form")]).unwrap().len(), 22);
    }

    #[test]
    fn long_or_repeated_headers_are_refused() {
        let long = "x".repeat(META_BYTES_MAX);
        assert_eq!(stored_meta(&[("content-type", &long)]).unwrap().len(), META_BYTES_MAX);
        let both = [("content-type", long.as_str()), ("content-encoding", "gzip")];
        assert_eq!(stored_meta(&both), Err(BadMeta));
        assert_eq!(stored_meta(&[("content-type", "a/b"), ("content-type", "a/c")]), Err(BadMeta));
    }

    #[test]
    fn a_header_has_no_control_characters_and_no_surrounding_whitespace() {
        assert_eq!(headers(b"a/b\rx: y\ng\0zip"), (DEFAULT_CONTENT_TYPE, None));
        assert_eq!(headers(b" a/b\t\n \nx: y"), (HeaderValue::from_static("a/b"), None));
    }

    proptest! {
        #[test]
        fn any_metadata_gives_some_headers(meta: Vec<u8>) {
            drop(headers(&meta));
        }

        #[test]
        fn any_type_round_trips(content_type in "[!-~]{1,255}") {
            let meta = stored_meta(&[("content-type", &content_type)]).unwrap();
            let (found, _) = headers(&meta);
            prop_assert_eq!(found.to_str().unwrap(), content_type);
        }
    }
}
