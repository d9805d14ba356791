//! Redis' glob-style patterns, as in KEYS and SCAN MATCH.

/// Whether all of `text` matches `pattern`, by the rules of Redis: `*` matches any bytes, `?` any
/// one byte, `[a-z]` and `[^a-z]` a byte in or not in the class, and `\` escapes the next byte. The
/// time is at most the product of both lengths, since it backtracks only to the last `*`.
pub fn matches(pattern: &[u8], text: &[u8]) -> bool {
    let (mut rest, mut at) = (pattern, 0);
    // For backtracking: the pattern after the last `*`, and the text position where it was tried.
    let mut star: Option<(&[u8], usize)> = None;
    while at < text.len() {
        if let Some((b'*', after)) = rest.split_first() {
            if after.is_empty() {
                return true;
            }
            star = Some((after, at));
            rest = after;
        } else if let Some(after) = match_one(rest, text[at]) {
            rest = after;
            at += 1;
        } else if let Some((after, tried)) = star {
            star = Some((after, tried + 1));
            (rest, at) = (after, tried + 1);
        } else {
            return false;
        }
    }
    rest.iter().all(|byte| *byte == b'*')
}

/// Whether the last token of `pattern` is a `*`, so that it matches every extension of a text that
/// it matches.
pub(crate) fn ends_with_wildcard(pattern: &[u8]) -> bool {
    let mut rest = pattern;
    loop {
        rest = match rest {
            [] => return false,
            [b'*'] => return true,
            [b'[', class @ ..] => {
                (0..=u8::MAX).find_map(|byte| match_class(class, byte)).unwrap_or_default()
            }
            [b'\\', _, after @ ..] | [_, after @ ..] => after,
        };
    }
}

/// Matches the first token of `pattern`, which is not `*`, against `byte`. Returns the remainder.
fn match_one(pattern: &[u8], byte: u8) -> Option<&[u8]> {
    match pattern {
        [] => None,
        [b'?', after @ ..] => Some(after),
        [b'[', class @ ..] => match_class(class, byte),
        [b'\\', literal, after @ ..] | [literal, after @ ..] => (*literal == byte).then_some(after),
    }
}

/// Matches a character class, given without its `[`, against `byte`. Returns the remainder of the
/// pattern. An unterminated class extends to the end of the pattern.
fn match_class(class: &[u8], byte: u8) -> Option<&[u8]> {
    let (negated, mut rest) = match class {
        [b'^', after @ ..] => (true, after),
        _ => (false, class),
    };
    let mut found = false;
    loop {
        let one;
        (one, rest) = match rest {
            [] => break,
            [b'\\', literal, after @ ..] => (*literal == byte, after),
            [b']', after @ ..] => {
                rest = after;
                break;
            }
            [from, b'-', to, after @ ..] => {
                ((*from.min(to)..=*from.max(to)).contains(&byte), after)
            }
            [literal, after @ ..] => (*literal == byte, after),
        };
        found |= one;
    }
    (found != negated).then_some(rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_like_those_of_redis() {
        let cases: [(&str, &str, bool); 22] = [
            ("*", "", true),
            ("", "", true),
            ("", "a", false),
            ("h?llo", "hello", true),
            ("h?llo", "hllo", false),
            ("h*llo", "heeeello", true),
            ("h[ae]llo", "hallo", true),
            ("h[ae]llo", "hillo", false),
            ("h[^e]llo", "hello", false),
            ("h[a-b]llo", "hbllo", true),
            ("h[b-a]llo", "hallo", true),
            (r"h\*llo", "h*llo", true),
            (r"h\*llo", "hello", false),
            (r"[\]]", "]", true),
            ("[abc", "c", true),
            ("[abc", "cd", false),
            ("[]a", "a", false),
            (r"a\", r"a\", true),
            ("*a*b*c", "xxaxxbxxc", true),
            ("*a*b*c", "xxaxxbxx", false),
            ("a**", "a", true),
            ("[^]", "a", true),
        ];
        for (pattern, text, expected) in cases {
            let found = matches(pattern.as_bytes(), text.as_bytes());
            assert_eq!(found, expected, "{pattern} {text}");
        }
    }

    /// Backtracking to every `*` would take exponential time here.
    #[test]
    fn many_stars_take_no_time() {
        let pattern = "*a".repeat(1000) + "b";
        assert!(!matches(pattern.as_bytes(), &b"a".repeat(5000)));
    }
}
