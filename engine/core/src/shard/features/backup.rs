//! Backups, restores and SAVE.

pub(crate) mod leader;
pub(crate) mod save;
