//! `--requirepass-file`: the password of the default user, from a file.

use std::fs::File;
use std::io::Read;
use std::path::Path;

const FILE_BYTES_MAX: usize = 4 << 10;

/// Reads the password in a file.
///
/// # Errors
///
/// A message that names the problem, and never contains a password.
pub fn read(path: &Path) -> Result<String, String> {
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes))
        .map_err(|error| format!("{error}: name a readable file that holds the password"))?;
    Ok(parse(&bytes)?.to_owned())
}

/// Ignores what editors and shells add: a byte order mark, and surrounding whitespace.
fn parse(bytes: &[u8]) -> Result<&str, &'static str> {
    if bytes.len() > FILE_BYTES_MAX {
        return Err("longer than 4 KiB: is it the right file?");
    }
    let text = str::from_utf8(bytes).ok().filter(|text| !text.contains('\0'));
    match text.ok_or("save the file as UTF-8")?.trim_start_matches('\u{feff}').trim() {
        "" => Err("the file is empty: write the password into it"),
        text if text.contains(char::is_control) => {
            Err("the file has several lines or a control character: write only the password")
        }
        password => Ok(password),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_editors_add_is_not_part_of_the_password() {
        for text in ["a #b", "a #b\n", "a #b\r\n", "\u{feff}a #b\r\n\r\n", "\n a #b\t\n"] {
            assert_eq!(parse(text.as_bytes()), Ok("a #b"), "{text:?}");
        }
    }

    #[test]
    fn a_file_without_exactly_one_line_of_text_is_refused() {
        for bytes in [&b" \n"[..], b"a\nb", b"a\rb", b"\xff\xfea\0", b"a\0b\0", &[b'a'; 5000]] {
            assert!(parse(bytes).is_err(), "{bytes:?}");
        }
    }
}
