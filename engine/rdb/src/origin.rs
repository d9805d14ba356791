//! The *origin* of a file: the format of the server whose data it has. Redis and Valkey state their
//! version, and Piccolo passes the origin on in a field of its own, which they ignore.

use std::io::BufRead;

use super::format::Format;
use super::header::{HEADER_BYTES, RdbDialect};
use super::input::Input;
use super::reader::OPCODE_AUX_FIELD;

pub(super) const ORIGIN_FIELD: &[u8] = b"piccolo-origin";
const FIELD_BYTES_MAX: usize = 32;

/// Reads the start of a file; `None` if that names no server.
pub fn read(mut file: impl BufRead) -> Option<Format> {
    let mut header = [0; HEADER_BYTES];
    file.read_exact(&mut header).ok()?;
    let dialect = RdbDialect::of(&header).ok()?;
    let (mut input, mut origin) = (Input::new(file), None);
    while input.read_byte().ok() == Some(OPCODE_AUX_FIELD) {
        let mut next = || input.read_string(FIELD_BYTES_MAX).ok().map(Option::unwrap_or_default);
        let (name, value) = (next()?, next()?);
        match &name[..] {
            ORIGIN_FIELD => return Format::named(&value),
            b"valkey-ver" => return Some(of_valkey(release(&value)?)),
            b"redis-ver" => origin = release(&value).map(of_redis),
            _ => {}
        }
    }
    // Release 0.6.0 records no origin.
    origin.or((dialect == RdbDialect::Valkey).then_some(Format::Valkey9))
}

/// The major and the minor version.
fn release(version: &[u8]) -> Option<(u32, u32)> {
    let mut numbers = str::from_utf8(version).ok()?.split('.').map(|it| it.parse().ok());
    numbers.next()?.zip(numbers.next()?)
}

fn of_redis(release: (u32, u32)) -> Format {
    match release {
        (..7, _) | (7, ..4) => Format::Redis7,
        (7, _) | (8, ..6) => Format::Redis74,
        (8, ..8) => Format::Redis86,
        _ => Format::Redis8,
    }
}

fn of_valkey(release: (u32, u32)) -> Format {
    match release {
        (..9, _) => Format::Valkey8,
        (9, 0) => Format::Valkey90,
        _ => Format::Valkey9,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Writer;
    use crate::encode::string;

    #[test]
    fn a_servers_version_gives_the_origin() {
        for (name, version, expected) in [
            ("redis-ver", "6.2.14", Some(Format::Redis7)),
            ("redis-ver", "7.2.11", Some(Format::Redis7)),
            ("redis-ver", "8.4.0", Some(Format::Redis74)),
            ("redis-ver", "8.6.2", Some(Format::Redis86)),
            ("redis-ver", "8.10.0", Some(Format::Redis8)),
            ("valkey-ver", "8.1.3", Some(Format::Valkey8)),
            ("valkey-ver", "9.0.3", Some(Format::Valkey90)),
            ("valkey-ver", "unstable", None),
            ("ctime", "1.2", None),
        ] {
            let mut file = b"REDIS0011\xfa".to_vec();
            string(name.as_bytes(), &mut file);
            string(version.as_bytes(), &mut file);
            assert_eq!(read(&file[..]), expected, "{name} {version}");
        }
    }

    #[test]
    fn a_written_file_keeps_the_origin_in_any_format() {
        for (format, origin, expected) in [
            (Format::Redis7, Some(Format::Valkey90), Some(Format::Valkey90)),
            (Format::Valkey9, Some(Format::Redis74), Some(Format::Redis74)),
            (Format::Valkey9, None, Some(Format::Valkey9)),
            (Format::Redis8, None, None),
        ] {
            let mut file = Vec::new();
            Writer::with_origin(&mut file, format, origin, 1, &[]).unwrap().finish().unwrap();
            assert_eq!(read(&file[..]), expected);
        }
    }
}
