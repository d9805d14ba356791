//! The name of the machine that runs a node.

use piccolo_schema::limits::NAME_BYTES_MAX;

use crate::member::{TextFault, check_name};

/// A worker's name, stored inline so that a report can be copied.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WorkerName {
    bytes: [u8; NAME_BYTES_MAX],
    length: u8,
}

impl WorkerName {
    /// Accepts what [`check_name`] accepts.
    ///
    /// # Errors
    ///
    /// The rule that the name breaks.
    pub fn new(name: &str) -> Result<Self, TextFault> {
        check_name(name)?;
        let mut bytes = [0; NAME_BYTES_MAX];
        bytes[..name.len()].copy_from_slice(name.as_bytes());
        Ok(Self { bytes, length: name.len() as u8 })
    }

    /// The name.
    pub fn as_str(&self) -> &str {
        str::from_utf8(&self.bytes[..usize::from(self.length)]).unwrap_or_default()
    }
}
