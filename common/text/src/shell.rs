//! Shell quoting, for commands that an operator is meant to paste.

/// Quotes one shell argument, if necessary.
pub fn quoted(word: &str) -> String {
    let is_safe = word
        .chars()
        .all(|character| character.is_ascii_alphanumeric() || "/:.-_".contains(character));
    if is_safe && !word.is_empty() {
        word.to_owned()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quoted_word_is_one_argument() {
        let words = ["/a-b.c:1", "a b", "it's", ""].map(quoted);
        assert_eq!(words, ["/a-b.c:1", "'a b'", r"'it'\''s'", "''"]);
    }
}
