//! The TOML configuration file, whose keys are the names of the flags. Its values go through the
//! flags' parser, so that both give the same error messages.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use clap::{Args, Command};
use toml::{Table, Value};

use crate::exit::one_line;

/// Maximum size of a configuration file: far above the longest list of nodes, but small enough to
/// be harmless if `--config` names the wrong file.
pub const FILE_BYTES_MAX: u64 = 1 << 20;

/// Settings of `redis.conf` and their names here, for the hint in an unknown-key error.
const RENAMED_REDIS_SETTINGS: [(&str, &str); 7] = [
    ("appendfsync", "sync"),
    ("appendonly", "data-dir"),
    ("bind", "client"),
    ("dir", "data-dir"),
    ("maxclients", "clients-max"),
    ("maxmemory-policy", "evict"),
    ("port", "client"),
];

/// Why a configuration file was refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FileError {
    /// The configuration file cannot be read.
    #[error("cannot read {}: {reason} (--config names the file)", .file.display())]
    Unreadable {
        /// The file named by `--config`.
        file: PathBuf,
        /// The operating system's error message.
        reason: String,
    },
    /// The configuration file is longer than [`FILE_BYTES_MAX`].
    #[error("{} is longer than {bytes_max} bytes: is it the right file?", .file.display())]
    TooLong {
        /// The file named by `--config`.
        file: PathBuf,
        /// Bytes allowed.
        bytes_max: u64,
    },
    /// The configuration file is not valid TOML.
    #[error("{} line {line}: {reason}", .file.display())]
    NotToml {
        /// The file named by `--config`.
        file: PathBuf,
        /// Line, from 1.
        line: usize,
        /// The parser's error message.
        reason: String,
    },
    /// The file has a key that matches no flag.
    #[error("{}: unknown key \"{key}\": {hint}", .file.display())]
    UnknownKey {
        /// The file named by `--config`.
        file: PathBuf,
        /// The key as written.
        key: String,
        /// What the operator may have meant.
        hint: String,
    },
    /// The file holds a value that its flag would refuse.
    #[error("{}: {reason}", .file.display())]
    BadValue {
        /// The file named by `--config`.
        file: PathBuf,
        /// The flag parser's error message.
        reason: String,
    },
}

/// Reads `file`, up to one byte more than [`check_length`] allows.
///
/// # Errors
///
/// The file cannot be opened or read.
pub fn read(file: &Path) -> Result<Vec<u8>, FileError> {
    let mut bytes = Vec::new();
    File::open(file)
        .and_then(|opened| opened.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
        .map_err(|error| FileError::Unreadable {
            file: file.to_owned(),
            reason: error.to_string(),
        })?;
    Ok(bytes)
}

/// Checks that the `bytes` from [`read`] are all of `file`.
///
/// # Errors
///
/// It has more than [`FILE_BYTES_MAX`].
pub fn check_length(file: &Path, bytes: &[u8]) -> Result<(), FileError> {
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(FileError::TooLong { file: file.to_owned(), bytes_max: FILE_BYTES_MAX });
    }
    Ok(())
}

/// Parses the `text` of `file` into the settings that `program --help` lists. `as_flag` converts a
/// known key and its value into a flag, or into none.
///
/// # Errors
///
/// Invalid TOML, or the first key or value that no flag accepts.
pub fn parse<S: Args, E: From<FileError>>(
    file: &Path,
    text: &str,
    program: &str,
    as_flag: impl Fn(&str, &Value) -> Result<Option<String>, E>,
) -> Result<S, E> {
    let table: Table = toml::from_str(text).map_err(|error| {
        let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
        FileError::NotToml {
            file: file.to_owned(),
            line: before.matches('\n').count() + 1,
            reason: error.message().replace('\n', " "),
        }
    })?;
    let known = setting_names::<S>();
    let mut flags = Vec::new();
    for (key, value) in &table {
        if !known.contains(key) {
            return Err(unknown_key_error(file, key, &known, program).into());
        }
        flags.extend(as_flag(key, value)?);
    }
    S::augment_args(Command::new("config").no_binary_name(true))
        .mut_args(|flag| flag.env(None::<&str>))
        .try_get_matches_from(flags)
        .and_then(|matches| S::from_arg_matches(&matches))
        .map_err(|error| {
            FileError::BadValue { file: file.to_owned(), reason: one_line(&error) }.into()
        })
}

/// The name of every setting: its flag without the dashes, which is also its key in the file.
pub fn setting_names<S: Args>() -> Vec<String> {
    let command = S::augment_args(Command::new("settings"));
    command.get_arguments().filter_map(|flag| flag.get_long()).map(str::to_owned).collect()
}

/// A string or an integer, formatted as the value of a flag.
pub fn scalar(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Integer(number) => Some(number.to_string()),
        _ => None,
    }
}

/// Builds the error for a key that matches no flag. The error suggests a known key if one is
/// spelled alike or replaces this `redis.conf` setting.
fn unknown_key_error(file: &Path, key: &str, known: &[String], program: &str) -> FileError {
    let normalized = key.replace('_', "-").to_lowercase();
    let renamed = RENAMED_REDIS_SETTINGS
        .iter()
        .find(|(theirs, _)| *theirs == normalized)
        .map(|(_, ours)| *ours);
    let joined = normalized.replace('-', "");
    let is_same =
        |name: &&String| Some(name.as_str()) == renamed || name.replace('-', "") == joined;
    let is_similar = |name: &&String| {
        normalized.len() > 2
            && (name.starts_with(&normalized) || normalized.starts_with(name.as_str()))
    };
    let similar = known.iter().find(is_same).or_else(|| known.iter().find(is_similar));
    FileError::UnknownKey {
        file: file.to_owned(),
        key: key.into(),
        hint: similar.map_or_else(
            || format!("keys are the flags of `{program} --help`"),
            |name| format!("did you mean \"{name}\"?"),
        ),
    }
}
