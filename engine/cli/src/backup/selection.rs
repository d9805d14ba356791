//! Which keys of a backup are restored.

use std::ffi::OsString;

use clap::{Args, value_parser};

#[derive(Args, Debug, Clone, Default)]
pub(super) struct Selection {
    /// Restore only this database
    #[arg(long, value_name = "N", value_parser = value_parser!(u8).range(..32))]
    database: Option<u8>,
    /// Restore only the keys that start with this text, which is not a pattern
    #[arg(long, value_name = "TEXT")]
    prefix: Option<OsString>,
}

impl Selection {
    pub(super) fn is_all(&self) -> bool {
        self.database.is_none() && self.prefix.is_none()
    }

    pub(super) fn has_key(&self, database: u8, key: &[u8]) -> bool {
        self.database.is_none_or(|it| it == database)
            && self.prefix.as_ref().is_none_or(|it| key.starts_with(it.as_encoded_bytes()))
    }

    /// Says that the backup has no selected key, and the likely reason.
    pub(super) fn no_match_text(&self) -> &'static str {
        let prefix = self.prefix.as_ref().map(|it| it.as_encoded_bytes());
        match (prefix, self.database) {
            (Some(prefix), _) if prefix.iter().any(|it| b"*?[".contains(it)) => {
                "no key matches --prefix, which is not a pattern: give the text before *, ? or ["
            }
            (Some(_), Some(_)) => "no key of the backup matches --database and --prefix",
            (Some(_), None) => "no key of the backup matches --prefix",
            (None, Some(_)) => "no key of the backup matches --database",
            (None, None) => "the backup has no keys",
        }
    }
}
