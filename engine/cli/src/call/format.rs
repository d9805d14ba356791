//! A reply as text, in the layouts of redis-cli.

use piccolo_resp::value::{Token, tokens};
use piccolo_text::escape::escape_unprintable;

/// The commands whose reply is a text of several lines.
const TEXT_COMMANDS: [&[&str]; 7] = [
    &["info"],
    &["client", "info"],
    &["client", "list"],
    &["cluster", "info"],
    &["cluster", "nodes"],
    &["latency", "doctor"],
    &["memory", "doctor"],
];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Style {
    /// With types, quotes and numbered elements.
    Typed,
    /// Each value and a newline, byte for byte.
    Raw,
    /// As `Raw`, but a value cannot control the terminal.
    EscapedRaw,
}

/// An array of which some elements are written.
struct OpenArray {
    length: u32,
    begun: u32,
}

impl OpenArray {
    fn index_digits(&self) -> usize {
        self.length.ilog10() as usize + 1
    }
}

impl Style {
    /// The style for the reply to the command in `words`.
    pub(super) fn of(words: &[Vec<u8>], is_raw: bool, is_terminal: bool) -> Self {
        let is_text = TEXT_COMMANDS.iter().any(|names| {
            names.len() <= words.len()
                && names
                    .iter()
                    .zip(words)
                    .all(|(name, it)| it.eq_ignore_ascii_case(name.as_bytes()))
        });
        match (is_raw || is_text, is_terminal) {
            (false, _) => Self::Typed,
            (true, false) => Self::Raw,
            (true, true) => Self::EscapedRaw,
        }
    }

    pub(super) fn format(self, reply: &[u8]) -> Vec<u8> {
        match self {
            Self::Typed => typed(reply).into_bytes(),
            Self::Raw => raw(reply),
            Self::EscapedRaw => {
                let text = raw(reply);
                let lines = text.split(|byte| *byte == b'\n');
                let lines = lines.map(|line| escape_line(line.strip_suffix(b"\r").unwrap_or(line)));
                lines.collect::<Vec<_>>().join("\n").into_bytes()
            }
        }
    }
}

/// Escapes only what is unprintable.
pub(super) fn escape_line(bytes: &[u8]) -> String {
    escape_except(bytes, b"'\"\\")
}

fn escape_except(bytes: &[u8], kept: &[u8]) -> String {
    let mut text = String::new();
    for part in bytes.split_inclusive(|byte| kept.contains(byte)) {
        let last = part.last().copied().filter(|byte| kept.contains(byte));
        text += &escape_unprintable(&part[..part.len() - usize::from(last.is_some())]);
        text.extend(last.map(char::from));
    }
    text
}

fn raw(reply: &[u8]) -> Vec<u8> {
    let mut text = Vec::new();
    for token in tokens(reply) {
        match token {
            Token::Status(bytes) | Token::Error(bytes) | Token::Bulk(bytes) => text.extend(bytes),
            Token::Integer(number) => text.extend(number.to_string().bytes()),
            Token::Null | Token::Array(0) => {}
            Token::Array(_) => continue,
        }
        text.push(b'\n');
    }
    text
}

/// Does not recurse, since a script chooses how deeply its reply is nested.
fn typed(reply: &[u8]) -> String {
    let (mut text, mut open) = (String::new(), Vec::<OpenArray>::new());
    for token in tokens(reply) {
        if let Some((array, outer)) = open.split_last_mut() {
            array.begun += 1;
            // A first element continues the line of its array's index.
            let indented = if array.begun == 1 { &[] } else { &*outer };
            let indent: usize = indented.iter().map(|it| it.index_digits() + ") ".len()).sum();
            let index = array.begun.to_string();
            text.extend([&" ".repeat(indent + array.index_digits() - index.len()), &*index, ") "]);
        }
        let line = match token {
            Token::Status(bytes) => escape_line(bytes),
            Token::Error(bytes) => format!("(error) {}", escape_line(bytes)),
            Token::Integer(number) => format!("(integer) {number}"),
            Token::Bulk(bytes) => format!("\"{}\"", escape_except(bytes, b"'")),
            Token::Null => "(nil)".into(),
            Token::Array(0) => "(empty array)".into(),
            Token::Array(length) => {
                open.push(OpenArray { length, begun: 0 });
                continue;
            }
        };
        text.extend([&line, "\n"]);
        while open.pop_if(|array| array.begun == array.length).is_some() {}
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(command: &str, is_raw: bool, is_terminal: bool, reply: &str) -> String {
        let style = Style::of(&[command.into()], is_raw, is_terminal);
        String::from_utf8(style.format(reply.as_bytes())).unwrap()
    }

    #[test]
    fn nested_elements_are_numbered_and_aligned() {
        let reply = format!("*10\r\n*2\r\n*0\r\n*1\r\n$-1\r\n{}+OK\r\n", ":-1\r\n".repeat(8));
        let typed = text("eval", false, true, &reply);
        assert!(typed.starts_with(" 1) 1) (empty array)\n    2) 1) (nil)\n 2) "), "{typed}");
        assert!(typed.ends_with("\n 9) (integer) -1\n10) OK\n"), "{typed}");
        assert_eq!(text("eval", true, false, &reply), format!("\n\n{}OK\n", "-1\n".repeat(8)));
    }

    #[test]
    fn control_characters_reach_a_pipe_but_no_terminal() {
        let reply = "$6\r\n\x1b'\"\r\nb\r\n";
        assert_eq!(text("get", true, false, reply), "\x1b'\"\r\nb\n");
        assert_eq!(text("get", false, true, reply), "\"\\x1b'\\\"\\r\\nb\"\n");
        for (command, is_raw) in [("get", true), ("INFO", false)] {
            assert_eq!(text(command, is_raw, true, reply), "\\x1b'\"\nb\n");
        }
    }
}
