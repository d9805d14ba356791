//! The token of `Authorization: Bearer` (RFC 6750, 2.1).

use subtle::ConstantTimeEq as _;

const SCHEME: &[u8] = b"Bearer ";

/// Whether `authorization`, the value of an `Authorization` header, carries `token`.
pub fn header_carries_token(authorization: &[u8], token: &str) -> bool {
    authorization.split_at_checked(SCHEME.len()).is_some_and(|(scheme, given)| {
        scheme.eq_ignore_ascii_case(SCHEME) && equals_in_constant_time(given.trim_ascii(), token)
    })
}

/// Compares in constant time. The length of the token is not secret.
pub fn equals_in_constant_time(given: &[u8], token: &str) -> bool {
    given.ct_eq(token.as_bytes()).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_scheme_is_case_insensitive() {
        assert!(
            header_carries_token(b"Bearer secret", "secret")
                && header_carries_token(b"bEARER  secret ", "secret")
        );
        for line in ["", "Bearer ", "Bearersecret", "Bearer Secret", "Bearer secrets"] {
            assert!(!header_carries_token(line.as_bytes(), "secret"), "{line}");
        }
    }
}
