//! Reads and writes the RDB files of Redis and Valkey, with one string in memory at a time.
//!
//! [`Reader`] yields the records. `header` detects the format, `input` reads lengths and strings,
//! `elements` and `packed` decode collections, and `layout` knows enough about the other types to
//! skip them. Nothing here opens a file.
//!
//! [`encode`] writes single values, and [`Writer`] the file around them. [`payload`] builds and
//! decodes the payloads of DUMP. [`module`] reads and writes JSON documents and Bloom filters.
#![forbid(unsafe_code)]

pub mod bloom;
pub mod encode;
pub mod footer;
pub mod functions;
pub mod module;
pub mod origin;
pub mod payload;
pub mod stream;

mod crc64;
mod elements;
mod error;
mod format;
mod header;
mod input;
mod layout;
mod listpack;
mod lzf;
mod packed;
mod reader;
mod writer;

pub use elements::Element;
pub use error::RdbError;
pub use format::Format;
pub use reader::{Content, Entry, Reader, Record};
pub use writer::Writer;

#[cfg(test)]
mod tests;
