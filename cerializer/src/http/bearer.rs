//! The token of `Authorization: Bearer` (RFC 6750, 2.1).

use hyper::header::{AUTHORIZATION, HeaderMap};
use piccolo_http::{bearer, percent, query};

/// Whether `headers` have exactly one `Authorization`, which carries `token`.
pub(crate) fn carries(headers: &HeaderMap, token: &str) -> bool {
    let mut lines = headers.get_all(AUTHORIZATION).iter();
    let (Some(line), None) = (lines.next(), lines.next()) else { return false };
    bearer::header_carries_token(line.as_bytes(), token)
}

/// Whether the first `token=` of `query` is `token`.
pub(crate) fn is_in_query(query: Option<&str>, token: &str) -> bool {
    let given = query::parameter_values(query, "token").next();
    let given = given.and_then(|given| percent::decode(given.as_bytes()).ok());
    given.is_some_and(|given| bearer::equals_in_constant_time(&given, token))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn carried(lines: &[&str]) -> bool {
        let mut headers = HeaderMap::new();
        for line in lines {
            headers.append(AUTHORIZATION, line.parse().unwrap());
        }
        carries(&headers, "secret")
    }

    #[test]
    fn only_the_exact_token_is_accepted() {
        assert!(carried(&["Bearer secret"]) && carried(&["bearer  secret "]));
        for line in
            ["secret", "Basic secret", "Bearer", "Bearer secre", "Bearer secrets", "Bearer x"]
        {
            assert!(!carried(&[line]), "{line}");
        }
        assert!(!carried(&[]) && !carried(&["Bearer secret", "Bearer secret"]));
    }
}
