//! Escaping of untrusted text for a terminal or a log.

/// Escapes each control character, as in `\n` or `\u{1b}`, so that a path or a name can neither
/// start another line nor send commands to a terminal.
pub fn escaped(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        if character.is_control() {
            escaped.extend(character.escape_default());
        } else {
            escaped.push(character);
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_control_characters_are_escaped() {
        assert_eq!(escaped("a\nb\u{1b}[2J\u{9b}"), r"a\nb\u{1b}[2J\u{9b}");
        assert_eq!(escaped("\"caf\u{e9}\" \\ 'x'"), "\"caf\u{e9}\" \\ 'x'");
    }
}
