//! The syntax of `redis.conf`, and of the arguments of `redis-server`.

use std::borrow::Cow;

use piccolo_resp::inline;

use super::{Directive, Refusal, Source};

const COMMAND_LINE: &str = "command line";

/// Starts a directive that Redis takes for a comment.
pub(super) const OWN_LINE_PREFIX: &str = "#@piccolo ";

/// The text of a line, and its directive.
type Line = (Vec<u8>, Option<Directive>);

/// The arguments of `redis-server`. Its sources are in ascending order of precedence.
#[derive(Debug, Default)]
pub(crate) struct Arguments {
    pub(crate) file: Option<String>,
    pub(crate) reads_stdin: bool,
    pub(crate) options: Vec<Directive>,
    pub(crate) print_config: bool,
}

/// As in Redis, the word after an option is its value even if it starts with `--`, as a password
/// may. An option and its values may also be one argument.
pub(crate) fn parse_arguments(all: &[String]) -> Result<Arguments, Refusal> {
    let mut arguments = Arguments::default();
    for (index, word) in all.iter().enumerate() {
        let last = arguments.options.last_mut();
        let needs_value = last.as_ref().is_some_and(|it| it.values.is_empty() && it.name != "save");
        let is_at_edge = last.is_none() || index + 1 == all.len();
        match (word.strip_prefix("--"), last) {
            (Some("print-config"), _) => arguments.print_config = true,
            (Some(option), _) if !needs_value => {
                arguments.options.extend(parse_line(COMMAND_LINE.into(), option.as_bytes())?);
            }
            _ if word == "-" && is_at_edge => arguments.reads_stdin = true,
            (_, Some(option)) => option.values.push(word.clone()),
            _ if arguments.file.is_none() && !word.starts_with('-') => {
                arguments.file = Some(word.clone());
            }
            _ => {
                let usage = "give one file, and then options such as `--port 6380`";
                return Err(Refusal(format!("argument {} is unexpected: {usage}", index + 1)));
            }
        }
    }
    for save in arguments.options.iter_mut().filter(|it| it.name == "save" && it.values.is_empty())
    {
        save.values.push(String::new());
    }
    Ok(arguments)
}

/// The directives in a file. Its comments may be in any encoding.
pub(crate) fn parse_file(name: &str, bytes: &[u8]) -> Result<Vec<Directive>, Refusal> {
    Ok(parse_lines(name, bytes)?.0.into_iter().filter_map(|(_, directive)| directive).collect())
}

/// All lines of a file, and its line break.
pub(super) fn parse_lines(name: &str, bytes: &[u8]) -> Result<(Vec<Line>, &'static str), Refusal> {
    let text = from_utf16(bytes).filter(|text| !text.contains(&0));
    let text = text.ok_or_else(|| Refusal(format!("{name} is not text: save it as UTF-8")))?;
    let line_break = if text.contains(&b'\n') { b'\n' } else { b'\r' };
    // Windows' `copy a+b` appends Ctrl-Z, and keeps the byte order mark of each part.
    let text = text.strip_suffix(b"\x1a").unwrap_or(&text);
    let mut lines = Vec::new();
    for (line, number) in text.split_inclusive(|byte| *byte == line_break).zip(1..) {
        let line = line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line);
        let line = line.strip_suffix(b"\n").unwrap_or(line);
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        let directive =
            match line.strip_prefix(OWN_LINE_PREFIX.as_bytes()).unwrap_or(line).trim_ascii() {
                [b'#', ..] => None,
                words => parse_line(format!("{name} line {number}"), words)?,
            };
        lines.push((line.to_vec(), directive));
    }
    Ok((lines, if text.windows(2).any(|it| it == b"\r\n") { "\r\n" } else { "\n" }))
}

/// The inverse of [`words`] for one word.
pub(super) fn quoted(word: &str) -> String {
    let escaped = word.as_bytes().escape_ascii().to_string();
    let is_plain = escaped == word && !word.is_empty() && !word.contains(' ');
    if is_plain { escaped } else { format!("\"{escaped}\"") }
}

pub(super) fn words(line: &[u8]) -> Result<Vec<String>, &'static str> {
    let words = inline::words(line).or(Err("unbalanced quotes: close each, before a space"))?;
    words.into_iter().map(|it| String::from_utf8(it).or(Err("write the value in UTF-8"))).collect()
}

fn parse_line(place: String, line: &[u8]) -> Result<Option<Directive>, Refusal> {
    let mut words = words(line).map_err(|why| Refusal(format!("{place}: {why}")))?.into_iter();
    let Some(name) = words.next().map(|it| it.to_ascii_lowercase()) else { return Ok(None) };
    if let Some((name, _)) = name.split_once(['=', ':', '\u{a0}']) {
        return Err(Refusal(format!("{place}: {name}: write a plain space before the value")));
    }
    Ok(Some(Directive { place, name, values: words.collect(), source: Source::Arguments }))
}

/// Converts the text to UTF-8 if it is in UTF-16, as PowerShell writes it.
fn from_utf16(bytes: &[u8]) -> Option<Cow<'_, [u8]>> {
    let unit = match bytes {
        [0xff, 0xfe, ..] | [_, 0, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] | [0, ..] => u16::from_be_bytes,
        _ => return Some(bytes.into()),
    };
    let (pairs, []) = bytes.as_chunks() else { return None };
    let units: Vec<u16> = pairs.iter().copied().map(unit).collect();
    Some(String::from_utf16(&units).ok()?.into_bytes().into())
}
