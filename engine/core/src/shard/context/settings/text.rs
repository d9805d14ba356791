//! Settings in the text form of CONFIG.

use piccolo_admin_api::settings::{Scope, Syntax, config_row};
use piccolo_resp::number;

use super::Setting;

pub(crate) const NOT_AN_INTEGER_ERROR: &str = "argument couldn't be parsed into an integer";

/// Parses one setting, or returns why the value is invalid; `None` if it cannot be changed.
pub(crate) fn parse_setting(name: &[u8], value: &[u8]) -> Option<Result<Setting, String>> {
    let row = config_row(str::from_utf8(name).ok()?).filter(|row| row.scope != Scope::Startup)?;
    Setting::parse(row, value)
}

/// Spells a value in the way that its type parses.
///
/// # Errors
///
/// Redis' message for an invalid value.
pub fn normalize(syntax: Syntax, value: &[u8]) -> Result<String, String> {
    match syntax {
        Syntax::Choice(words) => {
            let word = words.iter().find(|word| word.as_bytes().eq_ignore_ascii_case(value));
            let why = || format!("argument(s) must be one of the following: {}", words.join(", "));
            word.map(ToString::to_string).ok_or_else(why)
        }
        Syntax::Integer(least, most) => match number::parse_i64(value) {
            Some(number) if (least..=most).contains(&number) => Ok(number.to_string()),
            Some(_) => Err(format!("argument must be between {least} and {most} inclusive")),
            None => Err(NOT_AN_INTEGER_ERROR.to_owned()),
        },
        Syntax::Memory => {
            Ok(parse_memory_size(value).ok_or("argument must be a memory value")?.to_string())
        }
        Syntax::Text => Ok(String::from_utf8_lossy(value).into_owned()),
    }
}

/// Parses a size as Redis does: `100mb` is 100 times 1024 times 1024, `100m` a hundred million.
pub(crate) fn parse_memory_size(value: &[u8]) -> Option<usize> {
    let digits = value.iter().take_while(|byte| byte.is_ascii_digit()).count();
    let factor = match value[digits..].to_ascii_lowercase().as_slice() {
        b"" | b"b" => 1,
        b"k" => 1000,
        b"kb" => 1 << 10,
        b"m" => 1_000_000,
        b"mb" => 1 << 20,
        b"g" => 1_000_000_000,
        b"gb" => 1 << 30,
        _ => return None,
    };
    let text = std::str::from_utf8(&value[..digits]).ok()?;
    text.parse::<usize>().ok()?.checked_mul(factor)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_read_like_redis_reads_it() {
        assert_eq!(parse_memory_size(b"0"), Some(0));
        assert_eq!(parse_memory_size(b"100"), Some(100));
        assert_eq!(parse_memory_size(b"2K"), Some(2000));
        assert_eq!(parse_memory_size(b"2kb"), Some(2048));
        assert_eq!(parse_memory_size(b"3gb"), Some(3 << 30));
        for wrong in [&b""[..], b"mb", b"-1", b"1 mb", b"1tb", b"99999999999999999999", b"1.5gb"] {
            assert_eq!(parse_memory_size(wrong), None);
        }
    }
}
