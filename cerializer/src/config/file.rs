//! Reads cerializer's configuration file, and checks the type of each value.

use std::path::Path;

use piccolo_program::config_file::{self, FileError, scalar};
use toml::Value;

use super::error::ConfigError;
use super::flags::Settings;

/// Reads the settings in `file`.
///
/// # Errors
///
/// The file is unreadable or not TOML, or has a key or value that no flag accepts.
pub(crate) fn read(file: &Path) -> Result<Settings, ConfigError> {
    let bytes = config_file::read(file)?;
    config_file::check_length(file, &bytes)?;
    parse_settings(file, decode_utf8(file, &bytes)?)
}

/// Decodes the file as UTF-8. The error names the line of the first invalid byte.
fn decode_utf8<'a>(file: &Path, bytes: &'a [u8]) -> Result<&'a str, FileError> {
    std::str::from_utf8(bytes).map_err(|error| {
        let before = bytes.get(..error.valid_up_to()).unwrap_or_default();
        FileError::NotToml {
            file: file.to_owned(),
            line: before.split(|&byte| byte == b'\n').count(),
            reason: "this is not UTF-8: save the file as UTF-8".to_owned(),
        }
    })
}

/// Parses the `text` of `file`.
fn parse_settings(file: &Path, text: &str) -> Result<Settings, ConfigError> {
    config_file::parse(file, text, "cerializer", |key, value| {
        setting_to_flag(file, key, value).map(Some)
    })
}

/// Converts a key and its value to a flag. No setting is a switch, so booleans are rejected.
fn setting_to_flag(file: &Path, key: &str, value: &Value) -> Result<String, ConfigError> {
    let is_list = Settings::is_list_setting(key);
    let wrong = |found| ConfigError::WrongKind {
        file: file.to_owned(),
        key: key.into(),
        found,
        wanted: if is_list { "a list of strings" } else { "one string or whole number" },
    };
    let text = match value {
        Value::Array(list) if is_list => {
            let texts: Option<Vec<String>> = list.iter().map(scalar).collect();
            texts.ok_or_else(|| wrong("a list with unsupported items"))?.join(",")
        }
        Value::Array(_) => return Err(wrong("a list")),
        Value::Boolean(true) => return Err(wrong("true")),
        Value::Boolean(false) => return Err(wrong("false")),
        Value::Table(_) => return Err(wrong("a table")),
        Value::Float(_) => return Err(wrong("a fraction")),
        Value::Datetime(_) => return Err(wrong("a date")),
        Value::String(_) | Value::Integer(_) => scalar(value).unwrap_or_default(),
    };
    Ok(format!("--{key}={text}"))
}

#[cfg(test)]
mod tests {
    use piccolo_program::byte_count::ByteCount;

    use super::*;

    fn of(text: &str) -> Result<Settings, ConfigError> {
        parse_settings(Path::new("c.toml"), text)
    }

    fn refusal(text: &str) -> String {
        let message = of(text).unwrap_err().to_string();
        assert!(!message.contains('\n'), "one line: {message}");
        message
    }

    #[test]
    fn keys_are_flags_and_take_toml_values() {
        let settings = of("nodes = ['127.0.0.1:1', '127.0.0.1:2']\nbody-bytes-max = '1m'\n\
                           drain = 4\n");
        let expected = Settings {
            nodes: Some(vec!["127.0.0.1:1".into(), "127.0.0.1:2".into()]),
            body_bytes_max: Some(ByteCount(1 << 20)),
            drain: Some(4),
            ..Settings::default()
        };
        assert_eq!(settings, Ok(expected));
    }

    #[test]
    fn an_invalid_key_or_value_is_refused_with_its_location() {
        assert_eq!(
            refusal("body_bytes_max = 1"),
            "c.toml: unknown key \"body_bytes_max\": did you mean \"body-bytes-max\"?"
        );
        assert!(refusal("colour = 'red'").ends_with("keys are the flags of `cerializer --help`"));
        assert!(refusal("print-config = true").contains("unknown key \"print-config\""));
        assert!(refusal("drain = 'long'").starts_with("c.toml: invalid value 'long' for '--drain"));
        assert!(refusal("drain = 1.5").contains("key \"drain\" holds a fraction"));
        assert!(refusal("[nodes]\nx = 1").contains("key \"nodes\" holds a table"));
        assert!(refusal("listen = 8080").contains("such as 127.0.0.1:8080"));
        assert!(refusal("drain = 4\nlisten =\n").starts_with("c.toml line 2: "));
    }

    #[test]
    fn a_value_of_the_wrong_type_is_refused() {
        for (text, found) in [
            ("token = ['a', 'b']", "\"token\" holds a list: write one string or whole number"),
            ("drain = [1]", "\"drain\" holds a list"),
            ("token = false", "\"token\" holds false"),
            ("log-level = false", "\"log-level\" holds false"),
            ("nodes = false", "\"nodes\" holds false: write a list of strings"),
            ("nodes = [['a:1']]", "\"nodes\" holds a list with unsupported items"),
            ("drain = true", "\"drain\" holds true"),
        ] {
            assert!(refusal(text).contains(found), "{text}: {}", refusal(text));
        }
    }

    #[test]
    fn a_file_in_another_encoding_is_refused_with_its_line() {
        for (bytes, line) in [(&b"drain = 4\n# f\xfcr\n"[..], 2), (b"\xff\xfed\0", 1)] {
            let error = decode_utf8(Path::new("c.toml"), bytes).unwrap_err().to_string();
            assert_eq!(
                error,
                format!("c.toml line {line}: this is not UTF-8: save the file as UTF-8")
            );
        }
    }

    #[test]
    fn a_missing_file_is_named() {
        let error = read(Path::new("/nonexistent/c.toml")).unwrap_err();
        assert!(error.to_string().starts_with("cannot read /nonexistent/c.toml: "), "{error}");
    }
}
