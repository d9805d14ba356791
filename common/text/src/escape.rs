//! Shows bytes from clients as text that cannot control a terminal or reorder a line.

/// Keeps printable UTF-8, and escapes all other bytes, quotes and backslashes as
/// [`escape_ascii`](slice::escape_ascii) does.
pub fn escape_unprintable(bytes: &[u8]) -> String {
    let escaped = |bytes: &[u8]| bytes.escape_ascii().to_string();
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            if is_printable(character) {
                text.push(character);
            } else {
                text += &escaped(character.encode_utf8(&mut [0; 4]).as_bytes());
            }
        }
        text += &escaped(chunk.invalid());
    }
    text
}

/// The standard library exposes its table only through `escape_debug`, which accepts a combining
/// mark only after another character.
fn is_printable(character: char) -> bool {
    format!("a{character}").escape_debug().count() == 2
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn letters_and_combining_marks_stay() {
        let text = "caf\u{e9}:\u{6771}\u{4eac} e\u{301}";
        assert_eq!(escape_unprintable(text.as_bytes()), text);
    }

    #[test]
    fn controls_bidi_characters_and_invalid_bytes_are_escaped() {
        let hidden = "\x1b\n\x7f\\\"\u{9b}\u{61c}\u{200b}\u{200f}\u{2028}\u{202e}\u{2066}";
        for bytes in [hidden.as_bytes(), b"\xffa\xe6\x9d"] {
            assert_eq!(escape_unprintable(bytes), bytes.escape_ascii().to_string());
        }
    }
}
