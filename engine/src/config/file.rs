//! The TOML configuration file of a node: converts its keys and values to flags.

use std::path::Path;

use piccolo_admin_api::settings::row;
use piccolo_program::config_file::{self, FileError, scalar};
use toml::Value;

use super::error::ConfigError;
use super::given::{BOOLEAN, GivenSettings};

/// Reads the settings in `file`.
pub(crate) fn read_given(file: &Path) -> Result<GivenSettings, ConfigError> {
    let text = String::from_utf8(config_file::read(file)?).map_err(|_| FileError::Unreadable {
        file: file.to_owned(),
        reason: "it has to be saved as UTF-8".into(),
    })?;
    config_file::check_length(file, text.as_bytes())?;
    parse(file, &text)
}

/// Parses the `text` of `file`.
fn parse(file: &Path, text: &str) -> Result<GivenSettings, ConfigError> {
    config_file::parse(file, text, "piccolo serve", |key, it| toml_entry_to_flag(file, key, it))
}

/// Converts a key and its value to `--key=value`; a list is joined with commas. A `switch` is a
/// flag that takes no value: it gives `--key` for `true`, and `None` for `false`.
fn toml_entry_to_flag(
    file: &Path,
    key: &str,
    value: &Value,
) -> Result<Option<String>, ConfigError> {
    let value_name = row(key).map(|row| row.value_name);
    let switch = value_name == Some("");
    let file = || file.to_owned();
    let wrong = |found| ConfigError::WrongKind { file: file(), key: key.into(), found };
    let text = match value {
        Value::Boolean(on) if switch => return Ok(on.then(|| format!("--{key}"))),
        _ if switch => return Err(ConfigError::Switch { file: file(), key: key.into() }),
        // Accept `false` as the obvious way to write `off`.
        Value::Boolean(false) if key == "pin" => "off".into(),
        Value::Boolean(on) if value_name == Some(BOOLEAN) => on.to_string(),
        Value::Boolean(given) => {
            return Err(ConfigError::NoSwitch { file: file(), key: key.into(), given: *given });
        }
        Value::Array(list) => {
            let texts: Option<Vec<String>> = list.iter().map(scalar).collect();
            texts.ok_or_else(|| wrong("a list of lists or tables"))?.join(",")
        }
        Value::Table(_) => return Err(wrong("a table")),
        Value::Float(_) => return Err(wrong("a fraction")),
        Value::Datetime(_) => return Err(wrong("a date")),
        Value::String(_) | Value::Integer(_) => scalar(value).unwrap_or_default(),
    };
    Ok(Some(format!("--{key}={text}")))
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use piccolo_program::byte_count::ByteCount;
    use piccolo_program::config_file::{FILE_BYTES_MAX, setting_names};

    use super::*;
    use crate::config::Pin;

    fn parse_text(text: &str) -> Result<GivenSettings, ConfigError> {
        parse(Path::new("p.toml"), text)
    }

    fn refusal(text: &str) -> String {
        let message = parse_text(text).unwrap_err().to_string();
        assert!(!message.contains('\n'), "one line: {message}");
        message
    }

    #[test]
    fn keys_are_flags_and_take_toml_values() {
        let settings = parse_text(
            "join = ['a:1', 'b:2']\nshards = 4\nmax-memory = '2g'\npin = [0, 2]\n\
                           create = false\nvalue-bytes-max = 1048576\n",
        );
        let join = Some(vec!["a:1".into(), "b:2".into()]);
        let expected = GivenSettings {
            join,
            shards: Some(4),
            max_memory: Some(ByteCount(2 << 30)),
            value_bytes_max: Some(ByteCount(1 << 20)),
            pin: Some(Pin::Cores(vec![0, 2])),
            ..GivenSettings::default()
        };
        assert_eq!(settings, Ok(expected));
    }

    #[test]
    fn an_unknown_key_is_named_with_its_file() {
        assert_eq!(
            refusal("max_memory = 1"),
            "p.toml: unknown key \"max_memory\": did you mean \"max-memory\"?"
        );
        assert_eq!(
            refusal("colour = 'red'"),
            "p.toml: unknown key \"colour\": keys are the flags of `piccolo serve --help`"
        );
        assert!(refusal("print-config = true").contains("unknown key \"print-config\""));
    }

    #[test]
    fn a_redis_key_gets_a_hint_with_the_piccolo_name() {
        for (theirs, ours) in [
            ("maxmemory", "max-memory"),
            ("maxmemory-policy", "evict"),
            ("maxclients", "clients-max"),
            ("loglevel", "log-level"),
            ("dir", "data-dir"),
        ] {
            let message = refusal(&format!("{theirs} = 1"));
            assert!(message.ends_with(&format!("did you mean \"{ours}\"?")), "{message}");
        }
    }

    #[test]
    fn a_bad_value_gets_the_error_of_its_flag() {
        let message = refusal("shards = 'many'");
        assert!(
            message.starts_with("p.toml: invalid value 'many' for '--shards <N>'"),
            "{message}"
        );
    }

    #[test]
    fn a_switch_is_true_or_false_without_quotes() {
        for value in ["'true'", "'yes'", "1", "['true']"] {
            assert_eq!(
                refusal(&format!("create = {value}")),
                "p.toml: key \"create\" is a switch: write true or false, without quotes"
            );
        }
        assert_eq!(parse_text("create = true").unwrap().create, Some(true));
        assert_eq!(parse_text("create = false"), Ok(GivenSettings::default()));
    }

    #[test]
    fn booleans_are_refused_for_keys_that_take_a_value() {
        for key in setting_names::<GivenSettings>().iter().filter(|key| {
            !["create", "bootstrap", "standalone", "cache", "admin-open-probes", "aclfile-watch"]
                .contains(&key.as_str())
        }) {
            for value in ["true", "false"] {
                let text = format!("{key} = {value}");
                if text == "pin = false" {
                    assert_eq!(parse_text(&text).unwrap().pin, Some(Pin::Off));
                    continue;
                }
                assert_eq!(
                    refusal(&text),
                    format!(
                        "p.toml: key \"{key}\" is not a switch: write a value instead of {value}, \
                         or remove the line"
                    )
                );
            }
        }
    }

    #[test]
    fn a_value_of_another_kind_is_refused() {
        assert!(refusal("[shards]\nx = 1").contains("key \"shards\" holds a table"));
        assert!(refusal("shards = 1.5").contains("key \"shards\" holds a fraction"));
        assert!(refusal("name = 2026-01-01").contains("key \"name\" holds a date"));
        assert!(refusal("join = [['a:1']]").contains("key \"join\" holds a list of lists"));
    }

    #[test]
    fn invalid_toml_is_reported_with_its_line() {
        assert!(refusal("shards = 4\nname =\n").starts_with("p.toml line 2: "));
        assert!(refusal("shards = 4\nshards = 5\n").starts_with("p.toml line 2: "));
    }

    #[test]
    fn a_file_that_is_missing_or_too_long_or_no_text_is_refused() {
        let missing = PathBuf::from("/nonexistent/p.toml");
        let error = read_given(&missing).unwrap_err();
        assert!(matches!(error, ConfigError::File(FileError::Unreadable { .. })), "{error}");
        assert!(error.to_string().starts_with("cannot read /nonexistent/p.toml: "), "{error}");

        let utf16 = std::env::temp_dir().join(format!("piccolo-utf16-{}", std::process::id()));
        std::fs::write(&utf16, b"\xff\xfec\0").unwrap();
        let error = read_given(&utf16).unwrap_err().to_string();
        std::fs::remove_file(&utf16).unwrap();
        assert!(error.contains(": it has to be saved as UTF-8 ("), "{error}");

        let long = std::env::temp_dir().join(format!("piccolo-long-{}.toml", std::process::id()));
        std::fs::write(&long, vec![b'#'; FILE_BYTES_MAX as usize + 1]).unwrap();
        let error = read_given(&long).unwrap_err();
        std::fs::remove_file(&long).unwrap();
        assert!(matches!(error, ConfigError::File(FileError::TooLong { .. })), "{error}");
    }
}
