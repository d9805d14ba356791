//! Shell quoting, for commands that an operator is meant to paste.

/// Quotes one shell argument, if necessary.
pub fn quoted(word: &str) -> String {
    let is_safe = word
        .chars()
        .all(|character| character.is_ascii_alphanumeric() || "/:.-_".contains(character));
    if is_safe { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}
