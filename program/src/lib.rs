//! What `piccolo`, `cerializer` and `loadgen` share as programs. It knows nothing of keys or nodes.
//!
//! * [`value`]: values of settings as they are written, and their ranges.
//! * [`byte_count`]: numbers of bytes with suffixes.
//! * [`config_file`]: the configuration file.
//! * [`variables`]: those of the environment that are misspelt.
//! * [`exit`]: errors of one line, and exit codes.
//! * [`logger`]: lines on standard error.
//! * [`text`]: control characters in what is printed.
//! * [`manual`]: man pages, and completions for shells.
//! * [`open_files`]: the limit of open files.
#![forbid(unsafe_code)]

pub mod byte_count;
pub mod config_file;
pub mod exit;
pub mod logger;
pub mod manual;
pub mod open_files;
pub mod text;
pub mod value;
pub mod variables;
