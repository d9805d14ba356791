//! The RDB files of Redis and Valkey, read from front to back with one string in memory.
//!
//! [`Reader`] gives the records; `header` says whose file it is, `input` reads lengths and strings,
//! `elements` and `packed` those of collections, and `layout` knows enough of each other type to
//! find its end. Nothing here opens a file.

mod crc64;
mod elements;
mod error;
mod header;
mod input;
mod layout;
mod lzf;
mod packed;
mod reader;

pub use elements::Element;
pub use error::RdbError;
pub use reader::{Content, Entry, Reader, Record};

#[cfg(test)]
mod tests;
