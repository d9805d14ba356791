//! The RDB files of Redis and Valkey, read from front to back with one key in memory.
//!
//! [`Reader`] gives the records; `header` says whose file it is, `input` reads lengths and strings,
//! and `layout` knows enough of each other type to find its end. Nothing here opens a file.

mod crc64;
mod error;
mod header;
mod input;
mod layout;
mod lzf;
mod reader;

pub use error::RdbError;
pub use reader::{Content, Entry, Reader, Record};

#[cfg(test)]
mod tests;
