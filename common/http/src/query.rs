//! Query parameters.

/// The values of each `name=` in `query`, in order and still percent-encoded.
pub fn parameter_values<'a>(query: Option<&'a str>, name: &str) -> impl Iterator<Item = &'a str> {
    let pairs = query.unwrap_or_default().split('&');
    pairs.filter_map(move |pair| pair.strip_prefix(name)?.strip_prefix('='))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_whole_name_matches() {
        let found: Vec<_> =
            parameter_values(Some("keys=1&key&key=%20=&akey=2&key="), "key").collect();
        assert_eq!(found, ["%20=", ""]);
        assert_eq!(parameter_values(None, "key").next(), None);
    }
}
