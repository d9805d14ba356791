//! The formats of a log line.

use std::fmt::{self, Write};
use std::str::FromStr;

use tracing::Level;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};

use super::AuditRecord;
use crate::text::escaped;

/// The format of the log. In both formats a record is one line without control characters.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum LogFormat {
    /// `TIME LEVEL TEXT`.
    #[default]
    Text,
    /// An object with the strings `time`, `level`, `target` and `message`.
    Json,
}

impl LogFormat {
    /// Formats a record with the current time, and ends it with a newline.
    pub(super) fn format_line(self, level: Level, target: &str, message: &str) -> String {
        self.format_with_fields(level, target, message, &[])
    }

    /// As [`Self::format_line`]. A JSON line also has each field of the record.
    pub(crate) fn format_audit_line(self, level: Level, record: &AuditRecord) -> String {
        let AuditRecord { event, user, client, detail } = record;
        let fields = [("event", *event), ("user", user), ("client", client), ("detail", detail)];
        self.format_with_fields(level, "audit", &record.to_string(), &fields)
    }

    fn format_with_fields(
        self,
        level: Level,
        target: &str,
        message: &str,
        json_fields: &[(&str, &str)],
    ) -> String {
        let time = timestamp();
        match self {
            Self::Text => format!("{time} {:5} {}\n", level.as_str(), escaped(message)),
            Self::Json => {
                let mut line = format!(r#"{{"time":"{time}","level":"{level}""#);
                for (name, text) in
                    [("target", target), ("message", message)].iter().chain(json_fields)
                {
                    write!(line, ",\"{name}\":{}", json_string(text)).unwrap_or_default();
                }
                line + "}\n"
            }
        }
    }
}

impl FromStr for LogFormat {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.to_ascii_lowercase().as_str() {
            "text" => Ok(Self::Text),
            "json" => Ok(Self::Json),
            _ => Err("write text or json, such as json"),
        }
    }
}

impl fmt::Display for LogFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Text => "text",
            Self::Json => "json",
        })
    }
}

/// The current time in UTC as in RFC 3339, to the millisecond.
fn timestamp() -> String {
    let mut time = String::new();
    SystemTime.format_time(&mut Writer::new(&mut time)).unwrap_or_default();
    time.truncate(time.find('.').map_or(0, |point| point + ".000".len()));
    time + "Z"
}

/// Quotes `text`. JSON allows the control characters above 0x7e, but terminals interpret them.
fn json_string(text: &str) -> String {
    let mut quoted = String::new();
    for character in serde_json::Value::from(text).to_string().chars() {
        if character.is_control() {
            write!(quoted, "\\u{:04x}", u32::from(character)).unwrap_or_default();
        } else {
            quoted.push(character);
        }
    }
    quoted
}

#[cfg(test)]
mod tests {
    use super::*;

    const AWKWARD: &str = "a\nb\u{1b}[2J\u{9b}\u{7f} \"caf\u{e9}\" \\";

    fn masked_digits(line: &str) -> String {
        line.replace(|character: char| character.is_ascii_digit(), "0")
    }

    #[test]
    fn a_text_line_has_time_level_and_message() {
        let line = |level| masked_digits(&LogFormat::Text.format_line(level, "a::b", "ready"));
        assert_eq!(line(Level::INFO), "0000-00-00T00:00:00.000Z INFO  ready\n");
        assert_eq!(line(Level::ERROR), "0000-00-00T00:00:00.000Z ERROR ready\n");
    }

    #[test]
    fn a_json_line_has_time_level_target_and_message() {
        assert_eq!(
            masked_digits(&LogFormat::Json.format_line(Level::WARN, "a::b", "late")),
            "{\"time\":\"0000-00-00T00:00:00.000Z\",\"level\":\"WARN\",\"target\":\"a::b\",\
             \"message\":\"late\"}\n"
        );
    }

    #[test]
    fn the_only_control_character_of_a_line_is_its_newline() {
        for format in [LogFormat::Text, LogFormat::Json] {
            let line = format.format_line(Level::INFO, AWKWARD, AWKWARD);
            assert_eq!(line.find(char::is_control), Some(line.len() - 1), "{line}");
        }
    }

    #[test]
    fn a_json_parser_gets_the_message_back() {
        let line = LogFormat::Json.format_line(Level::INFO, "a", AWKWARD);
        assert_eq!(serde_json::from_str::<serde_json::Value>(&line).unwrap()["message"], AWKWARD);
    }
}
