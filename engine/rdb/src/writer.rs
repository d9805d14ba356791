//! Writes the records of an RDB file.

use std::io::{self, Write};

use super::crc64;
use super::encode::{string, write_length};
use super::format::Format;
use super::header::VALKEY_VERSION;
use super::origin::ORIGIN_FIELD;
use super::reader::{
    OPCODE_AUX_FIELD, OPCODE_EOF, OPCODE_EXPIRY_MILLIS, OPCODE_FUNCTION_LIBRARY, OPCODE_SELECT_DB,
};

/// Writes an RDB file. After [`Self::start_key`], the caller adds the value through [`Write`].
#[derive(Debug)]
pub struct Writer<W> {
    sink: W,
    checksum: u64,
    database: Option<u8>,
}

impl<W: Write> Writer<W> {
    /// Writes the header, the time of the snapshot, and the sources of function libraries.
    ///
    /// # Errors
    ///
    /// Those of `sink`.
    pub fn new(
        sink: W,
        format: Format,
        unix_seconds: u64,
        libraries: &[Vec<u8>],
    ) -> io::Result<Self> {
        Self::with_origin(sink, format, None, unix_seconds, libraries)
    }

    /// As [`Self::new`], and records the [`origin`](crate::origin) of the data.
    ///
    /// # Errors
    ///
    /// Those of `sink`.
    pub fn with_origin(
        sink: W,
        format: Format,
        origin: Option<Format>,
        unix_seconds: u64,
        libraries: &[Vec<u8>],
    ) -> io::Result<Self> {
        let mut start = Vec::from(match format.version() {
            VALKEY_VERSION => format!("VALKEY{VALKEY_VERSION:03}"),
            version => format!("REDIS{version:04}"),
        });
        let time = unix_seconds.to_string();
        let origin = origin.map(|it| (ORIGIN_FIELD, it.name()));
        for (name, value) in [(&b"ctime"[..], time.as_str())].into_iter().chain(origin) {
            start.push(OPCODE_AUX_FIELD);
            string(name, &mut start);
            string(value.as_bytes(), &mut start);
        }
        for source in libraries {
            start.push(OPCODE_FUNCTION_LIBRARY);
            string(source, &mut start);
        }
        let mut writer = Self { sink, checksum: 0, database: None };
        writer.write_all(&start).map(|()| writer)
    }

    /// Writes what precedes a value of the type `code`. Databases may come in any order, but a
    /// server aborts if it finds a key twice. `expiry` is in milliseconds since 1970.
    ///
    /// # Errors
    ///
    /// Those of the sink.
    pub fn start_key(
        &mut self,
        database: u8,
        key: &[u8],
        expiry: Option<u64>,
        code: u8,
    ) -> io::Result<()> {
        let mut start = Vec::with_capacity(key.len() + 32);
        if self.database.replace(database) != Some(database) {
            start.push(OPCODE_SELECT_DB);
            write_length(database.into(), &mut start);
        }
        if let Some(at) = expiry {
            start.push(OPCODE_EXPIRY_MILLIS);
            start.extend(i64::try_from(at).unwrap_or(i64::MAX).to_le_bytes());
        }
        start.push(code);
        string(key, &mut start);
        self.write_all(&start)
    }

    /// Writes the end marker and the checksum, and flushes.
    ///
    /// # Errors
    ///
    /// Those of the sink.
    pub fn finish(mut self) -> io::Result<()> {
        self.write_all(&[OPCODE_EOF])?;
        self.sink.write_all(&self.checksum.to_le_bytes())?;
        self.flush()
    }
}

impl<W: Write> Write for Writer<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.sink.write(bytes)?;
        self.checksum = crc64::extend(self.checksum, &bytes[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.sink.flush()
    }
}
