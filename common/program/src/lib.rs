//! Command-line helpers shared by `piccolo`, `cerializer` and `loadgen`. Independent of the store.
//!
//! * [`value`]: parsers and range checks for the values of settings.
//! * [`byte_count`]: byte sizes with suffixes.
//! * [`config_file`]: the configuration file.
//! * [`variables`]: detection of misspelled environment variables.
//! * [`exit`]: one-line errors and exit codes.
//! * [`logger`]: logging to standard error.
//! * [`audit`]: the audit log.
//! * [`text`]: escaping of control characters.
//! * [`manual`]: man pages and shell completions.
//! * [`open_files`]: the open file limit.
//! * [`proc_stat`]: the statistics of a process or thread.
#![forbid(unsafe_code)]

pub mod audit;
pub mod byte_count;
pub mod config_file;
pub mod exit;
pub mod logger;
pub mod manual;
pub mod open_files;
pub mod password;
pub mod proc_stat;
pub mod process_list;
pub mod text;
pub mod value;
pub mod variables;
