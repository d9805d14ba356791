//! The name and password of an ACL user, and their forms in `Authorization`.

use piccolo_schema::limits::HELLO_BYTES_MAX;

use crate::http::base64;

/// Maximum length of a name, and of a password. Both must fit the native handshake.
pub(crate) const CREDENTIAL_BYTES_MAX: usize = HELLO_BYTES_MAX / 4;

#[derive(Clone, Default)]
pub(crate) struct Credentials {
    /// Empty for the default user.
    pub(crate) user: Vec<u8>,
    pub(crate) password: Vec<u8>,
}

/// Omits the password.
impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let user = String::from_utf8_lossy(&self.user);
        f.debug_struct("Credentials").field("user", &user).finish_non_exhaustive()
    }
}

impl Credentials {
    /// Parses `Basic BASE64` (RFC 7617) or `Bearer USER:PASSWORD`. `None` for any other header,
    /// such as a token without a colon. The error tells the client what to change.
    pub(crate) fn from_authorization(header: &[u8]) -> Result<Option<Self>, &'static str> {
        let credentials = if let Some(encoded) = strip_scheme(header, "Basic ") {
            let decoded = str::from_utf8(encoded).ok().and_then(|text| base64::decode(text).ok());
            let credentials = decoded.as_deref().and_then(Self::split);
            Some(credentials.ok_or("Basic credentials must be USER:PASSWORD in base64")?)
        } else {
            strip_scheme(header, "Bearer ").and_then(Self::split)
        };
        match credentials {
            // The default user often has no password, and would bypass `--token`.
            Some(given) if given.is_default_user() => Err("name a user other than default"),
            Some(given) if given.user.len().max(given.password.len()) > CREDENTIAL_BYTES_MAX => {
                Err("a user name or password has at most 1024 bytes")
            }
            credentials => Ok(credentials),
        }
    }

    pub(crate) fn is_default_user(&self) -> bool {
        matches!(&self.user[..], b"" | b"default")
    }

    fn split(text: &[u8]) -> Option<Self> {
        let colon = text.iter().position(|byte| *byte == b':')?;
        Some(Self { user: text[..colon].to_vec(), password: text[colon + 1..].to_vec() })
    }
}

/// Whether an `Authorization` header has the scheme that browsers remember and send by themselves.
pub(crate) fn is_basic(header: &[u8]) -> bool {
    strip_scheme(header, "Basic ").is_some()
}

fn strip_scheme<'a>(header: &'a [u8], scheme: &str) -> Option<&'a [u8]> {
    let (given, rest) = header.split_at_checked(scheme.len())?;
    given.eq_ignore_ascii_case(scheme.as_bytes()).then(|| rest.trim_ascii())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_ends_at_the_first_colon() {
        for header in
            ["bearer ada:a: b".to_owned(), format!("BASIC  {}", base64::encode(b"ada:a: b"))]
        {
            let given = Credentials::from_authorization(header.as_bytes()).unwrap().unwrap();
            assert_eq!((&given.user[..], &given.password[..]), (&b"ada"[..], &b"a: b"[..]));
            assert_eq!(format!("{given:?}"), r#"Credentials { user: "ada", .. }"#);
        }
    }

    #[test]
    fn malformed_credentials_and_the_default_user_are_errors() {
        let long = format!("Bearer ada:{}", "x".repeat(CREDENTIAL_BYTES_MAX + 1));
        for header in ["Basic !", "Basic YWRh", "Bearer :x", "Bearer default:x", &long] {
            assert!(Credentials::from_authorization(header.as_bytes()).is_err(), "{header}");
        }
    }
}
