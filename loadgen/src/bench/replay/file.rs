//! Reads a recording in batches of lines, so that memory does not grow with the file.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read};
use std::path::Path;

use piccolo_resp::client::encode;

use super::command::{Role, Skip, classify};
use super::line;
use crate::values::VALUE_BYTES_MAX;

/// The longest value, with an escape for every byte.
const LINE_BYTES_MAX: u64 = 4 * VALUE_BYTES_MAX as u64 + (1 << 20);
/// The buffer does not stay larger than this after a long line.
const BUFFER_BYTES: usize = 256 << 10;
const UTF_8_MARK: &[u8] = b"\xef\xbb\xbf";
const UTF_16_MARKS: [&[u8]; 2] = [b"\xff\xfe", b"\xfe\xff"];

/// A command to send.
#[derive(Debug)]
pub(super) struct Recorded {
    pub(super) line_number: u64,
    pub(super) unix_micros: u64,
    pub(super) database: u32,
    pub(super) client: Vec<u8>,
    /// In lowercase.
    pub(super) name: String,
    pub(super) role: Role,
    /// In RESP.
    pub(super) bytes: Vec<u8>,
    /// The hash that an `EVALSHA` names.
    pub(super) script: Option<String>,
}

/// The lines that could be read without waiting in between.
#[derive(Debug, Default)]
pub(super) struct Batch {
    pub(super) commands: VecDeque<Recorded>,
    pub(super) skipped: Vec<Skip>,
    /// In the last batch: whether the file has ended, or why it cannot be read further.
    pub(super) end: Option<Result<(), String>>,
}

pub(super) struct Recording {
    input: BufReader<Box<dyn Read + Send>>,
    name: String,
    /// Windows PowerShell redirects output in UTF-16.
    is_utf_16: bool,
    line_end: u8,
    line: Vec<u8>,
    line_number: u64,
}

impl Recording {
    /// `-` is standard input.
    pub(super) fn open(path: &Path) -> Result<Self, String> {
        let name = path.display().to_string();
        if name == "-" {
            return Self::of(Box::new(io::stdin()), "standard input".into());
        }
        let file = File::open(path).map_err(|error| format!("cannot read {name}: {error}"))?;
        Self::of(Box::new(file), name)
    }

    fn of(input: Box<dyn Read + Send>, name: String) -> Result<Self, String> {
        let mut input = BufReader::with_capacity(BUFFER_BYTES, input);
        let start = input.fill_buf().map_err(|error| format!("cannot read {name}: {error}"))?;
        if start.starts_with(b"\x1f\x8b") {
            return Err(format!("{name} is compressed: use `zcat FILE | loadgen replay - TARGET`"));
        }
        let is_utf_16 = UTF_16_MARKS.iter().any(|mark| start.starts_with(mark));
        let has_only_cr = start.contains(&b'\r') && !start.contains(&b'\n');
        let line_end = if has_only_cr { b'\r' } else { b'\n' };
        input.consume(if is_utf_16 { 2 } else { 0 });
        Ok(Self { input, name, is_utf_16, line_end, line: Vec::new(), line_number: 0 })
    }

    /// Waits for one line, and adds those that are buffered.
    pub(super) fn next_batch(&mut self) -> Batch {
        let mut batch = Batch::default();
        loop {
            let is_more =
                self.read_line().and_then(|is_more| self.parse_line(&mut batch).map(|()| is_more));
            if is_more != Ok(true) {
                batch.end = Some(is_more.map(drop).map_err(|why| self.describe(&why)));
            }
            if batch.end.is_some() || !self.input.buffer().contains(&self.line_end) {
                return batch;
            }
        }
    }

    fn parse_line(&self, batch: &mut Batch) -> Result<(), String> {
        // A raw connection to the server shows each line with its `+`.
        let text = self.line.strip_prefix(UTF_8_MARK).unwrap_or(&self.line).trim_ascii();
        let text = text.strip_prefix(b"+").unwrap_or(text);
        if matches!(text, b"" | b"OK" | b"^C") {
            return Ok(());
        }
        // So `redis-cli` ends a recording if the server stops.
        if text == b"Error: Server closed the connection" {
            return Ok(());
        }
        let is_cut_off = !self.line.ends_with(&[self.line_end]) && text[0].is_ascii_digit();
        let recorded = match line::parse(text) {
            Ok(line) => Recorded::of(&line, self.line_number),
            Err(_) if is_cut_off => Err(Skip::IncompleteLastLine),
            Err(why) => return Err(why.to_owned()),
        };
        match recorded {
            Ok(recorded) => {
                batch.skipped.extend((recorded.role == Role::Close).then_some(Skip::Connection));
                batch.commands.push_back(recorded);
            }
            Err(skip) => batch.skipped.push(skip),
        }
        Ok(())
    }

    /// Returns false at the end of the file.
    fn read_line(&mut self) -> Result<bool, String> {
        self.line.clear();
        self.line.shrink_to(BUFFER_BYTES);
        self.line_number += 1;
        let read = (&mut self.input).take(LINE_BYTES_MAX).read_until(self.line_end, &mut self.line);
        let length = read.map_err(|error| error.to_string())?;
        if length as u64 == LINE_BYTES_MAX {
            return Err(format!("it is longer than {} MiB", LINE_BYTES_MAX >> 20));
        }
        // MONITOR writes only ASCII, and escapes a zero byte.
        if self.is_utf_16 {
            self.line.retain(|byte| *byte != 0);
            if !self.line.is_ascii() || 2 * self.line.len() > length + 1 {
                return Err("it has a character that is not ASCII: save the file as UTF-8".into());
            }
        }
        Ok(length > 0)
    }

    fn describe(&self, why: &str) -> String {
        let Self { name, line_number, .. } = self;
        format!(
            "{name}, line {line_number}: {why}; only what `redis-cli monitor` prints can be \
             replayed"
        )
    }
}

impl Recorded {
    fn of(line: &line::Line<'_>, line_number: u64) -> Result<Self, Skip> {
        if line.client == b"lua" {
            return Err(Skip::Lua);
        }
        let text = |word: &[u8]| format!("{:.40}", String::from_utf8_lossy(word).to_lowercase());
        let (name, mut bytes) = (text(&line.words[0]), Vec::new());
        let role = classify(&name, &line.words)?;
        encode(&line.words, &mut bytes);
        let script = line.words.get(1).filter(|_| name.starts_with("evalsha")).map(|sha| text(sha));
        let line::Line { unix_micros, database, client, .. } = *line;
        Ok(Self {
            line_number,
            unix_micros,
            database,
            client: client.into(),
            name,
            role,
            bytes,
            script,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLEAN: &str = "OK\n\
        1.000000 [0 a:1] \"SET\" \"k\" \"\\xc3\\xa9\"\n\
        1.000001 [0 lua] \"get\" \"k\"\n\
        1.000002 [0 a:1] \"FLUSHALL\"\n\
        1.000003 [0 a:1] \"Script\" \"Flush\"\n\
        1.000004 [0 a:1] \"CONFIG\" \"SET\" \"a\" \"b\"\n\
        1.000005 [2 b:1] \"client\" \"setname\" \"w\"\n";

    /// The commands in RESP, the skipped lines, and any error.
    fn read(bytes: impl Into<Vec<u8>>) -> (Vec<u8>, Vec<Skip>, Option<String>) {
        let mut recording =
            Recording::of(Box::new(io::Cursor::new(bytes.into())), "f".into()).unwrap();
        let (mut commands, mut skipped) = (Vec::new(), Vec::new());
        loop {
            let batch = recording.next_batch();
            commands.extend(batch.commands.into_iter().flat_map(|recorded| recorded.bytes));
            skipped.extend(batch.skipped);
            if let Some(end) = batch.end {
                return (commands, skipped, end.err());
            }
        }
    }

    #[test]
    fn a_file_gives_the_same_commands_however_it_was_saved() {
        let clean = read(CLEAN);
        assert!(clean.0.starts_with("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$2\r\n\u{e9}\r\n*3".as_bytes()));
        assert_eq!(clean.1, [Skip::Lua, Skip::Flush, Skip::Flush, Skip::Administration]);
        assert_eq!(clean.2, None);
        let windows = format!("\u{feff}{}", CLEAN.replace('\n', "\r\n"));
        let utf_16 = |order: fn(u16) -> [u8; 2]| windows.encode_utf16().flat_map(order).collect();
        let variants: [Vec<u8>; 8] = [
            CLEAN.replace('\n', "\r").into(),
            format!("{CLEAN}Error: Server closed the connection\n").into(),
            windows.clone().into(),
            utf_16(u16::to_le_bytes),
            utf_16(u16::to_be_bytes),
            CLEAN.trim_end().into(),
            CLEAN.replace('\n', " \t\n\n").into(),
            format!("+{}", CLEAN.trim_end().replace('\n', "\r\n+")).into(),
        ];
        for variant in variants {
            assert_eq!(read(variant), clean);
        }
    }

    #[test]
    fn only_the_last_line_may_be_incomplete() {
        let cut = format!("{CLEAN}1.000006 [0 a:1] \"SET\" \"k");
        let (commands, skipped, error) = read(cut.clone());
        assert_eq!((commands, error), (read(CLEAN).0, None));
        assert!(skipped.contains(&Skip::IncompleteLastLine));
        let error = read(cut + "\n" + CLEAN).2.unwrap();
        assert!(error.starts_with("f, line 8: a quotation mark is missing"), "{error}");
    }
}
