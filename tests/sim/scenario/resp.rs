//! Shows RESP as a person would type or read it. Unlike [`crate::reply`], it accepts any bytes.

use std::iter::from_fn;

/// Takes one complete reply from the start of `bytes`.
pub(super) fn take_reply(bytes: &mut &[u8]) -> Option<String> {
    let (kind, line) = take_line(bytes)?;
    Some(match (kind, line.parse::<usize>()) {
        (b'_', _) | (b'$' | b'*', Err(_)) => "(nil)".into(),
        (b'$' | b'=' | b'!', Ok(length)) => format!("\"{}\"", take_bulk(bytes, length)?),
        (b'*' | b'>' | b'~' | b'%', Ok(count)) => {
            let count = if kind == b'%' { 2 * count } else { count };
            let items: Option<Vec<_>> = (0..count).map(|_| take_reply(bytes)).collect();
            format!("[{}]", items?.join(", "))
        }
        (b'-', _) => format!("(error) {line}"),
        _ => line,
    })
}

/// The words of each command in `bytes`.
pub(super) fn commands(mut bytes: &[u8]) -> Vec<Vec<String>> {
    let take_length = |bytes: &mut &[u8]| take_line(bytes)?.1.parse::<usize>().ok();
    let take_word = |bytes: &mut &[u8]| take_length(bytes).and_then(|it| take_bulk(bytes, it));
    from_fn(|| (0..take_length(&mut bytes)?).map(|_| take_word(&mut bytes)).collect()).collect()
}

pub(super) fn pipeline(commands: &[Vec<String>]) -> String {
    let quote = |word: &String| {
        if word.is_empty() || word == "&" || word.contains([' ', ';']) {
            format!("\"{word}\"")
        } else {
            word.clone()
        }
    };
    let command = |words: &Vec<String>| words.iter().map(quote).collect::<Vec<_>>().join(" ");
    commands.iter().map(command).collect::<Vec<_>>().join("; ")
}

fn take_line(bytes: &mut &[u8]) -> Option<(u8, String)> {
    let end = bytes.windows(2).position(|pair| pair == b"\r\n")?;
    let (kind, line) = bytes.split_off(..end + 2)?[..end].split_first()?;
    Some((*kind, String::from_utf8_lossy(line).into_owned()))
}

fn take_bulk(bytes: &mut &[u8], length: usize) -> Option<String> {
    Some(bytes.split_off(..length + 2)?[..length].escape_ascii().to_string())
}
