//! The fields of an audit record, escaped and bounded.

use std::fmt::{self, Display, Write as _};

/// Bytes of a user name or an address that a record keeps.
const NAME_BYTES_MAX: usize = 128;
/// Bytes of a detail that a record keeps.
const DETAIL_BYTES_MAX: usize = 1024;

/// One audit record. Its fields are printable ASCII without quotes.
#[derive(Debug)]
pub(crate) struct AuditRecord {
    pub(super) event: &'static str,
    pub(super) user: String,
    pub(super) client: String,
    pub(super) detail: String,
}

impl AuditRecord {
    pub(crate) fn new(
        event: &'static str,
        user: &[u8],
        client: impl Display,
        detail: &[u8],
    ) -> Self {
        Self {
            event,
            user: field(user, NAME_BYTES_MAX),
            client: field(client.to_string().as_bytes(), NAME_BYTES_MAX),
            detail: field(detail, DETAIL_BYTES_MAX),
        }
    }
}

impl Display for AuditRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { event, user, client, detail } = self;
        write!(f, r#"audit event={event} user="{user}" client="{client}" detail="{detail}""#)
    }
}

/// Also escapes `"` and `=`, so that a search for `event=flushall` cannot match inside a field.
fn field(bytes: &[u8], bytes_max: usize) -> String {
    let mut text = String::new();
    for &byte in bytes.iter().take(bytes_max) {
        if matches!(byte, b' '..=b'~') && !b"\"=\\".contains(&byte) {
            text.push(char::from(byte));
        } else {
            write!(text, "\\x{byte:02x}").unwrap_or_default();
        }
    }
    if bytes.len() > bytes_max {
        write!(text, "... ({} bytes)", bytes.len()).unwrap_or_default();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_cannot_forge_a_field_or_a_line() {
        assert_eq!(
            AuditRecord::new("login", b"a\" event=b\n\xff\\", "[::1]:5", b"c d").to_string(),
            r#"audit event=login user="a\x22 event\x3db\x0a\xff\x5c" client="[::1]:5" detail="c d""#
        );
    }

    #[test]
    fn a_long_field_is_cut_and_shows_its_length() {
        assert_eq!(field(b"abc", 3), "abc");
        assert_eq!(field(b"abcd", 3), "abc... (4 bytes)");
    }
}
