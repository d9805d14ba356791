//! A HyperLogLog value: a header, then the registers in the dense or the sparse encoding.
//!
//! ```text
//! "HYLL" | encoding | 3 unused bytes | cached count, 8 bytes, little-endian
//! ```

use std::borrow::Cow;

use super::register::{REGISTER_COUNT, Register};
use super::{dense, estimate, sparse};
use crate::bad_argument::BadArgument::{self, CorruptHyperLogLog, NotAHyperLogLog};

pub(super) const HEADER_BYTES: usize = 16;
pub(super) const CACHED_COUNT_OFFSET: usize = 8;
/// The sign bit of the cached count says that the count is out of date.
pub(super) const STALE_FLAG: u8 = 0x80;
pub(super) const STALE_FLAG_OFFSET: usize = 15;

const ENCODING_OFFSET: usize = 4;
const DENSE: u8 = 0;
const SPARSE: u8 = 1;
const EMPTY: &[u8] = b"HYLL\x01\0\0\0\0\0\0\0\0\0\0\0\x7f\xff";
/// The default of Redis' `hll-sparse-max-bytes`, which includes the header.
const SPARSE_BYTES_MAX: usize = 3000;

/// A value with a valid header. A stored value is copied at its first change.
pub(super) struct Sketch<'a>(Cow<'a, [u8]>);

impl<'a> Sketch<'a> {
    pub(super) fn new() -> Self {
        Self(Cow::Owned(EMPTY.to_vec()))
    }

    #[inline]
    pub(super) fn parse(value: &'a [u8]) -> Result<Self, BadArgument> {
        match (value.strip_prefix(b"HYLL"), value.len().checked_sub(HEADER_BYTES)) {
            (Some([DENSE, ..]), Some(dense::BYTES)) | (Some([SPARSE, ..]), Some(_)) => {
                Ok(Self(Cow::Borrowed(value)))
            }
            _ => Err(NotAHyperLogLog),
        }
    }

    /// Whether the value is new, or differs from the stored one.
    pub(super) fn is_changed(&self) -> bool {
        matches!(self.0, Cow::Owned(_))
    }

    /// The bytes to store, with the cached count marked as out of date.
    pub(super) fn into_stale_bytes(self) -> Vec<u8> {
        let mut bytes = self.0.into_owned();
        bytes[STALE_FLAG_OFFSET] |= STALE_FLAG;
        bytes
    }

    /// The encoded registers, if they are dense.
    pub(super) fn dense_registers(&self) -> Option<&[u8]> {
        (self.0[ENCODING_OFFSET] == DENSE).then(|| self.registers())
    }

    pub(super) fn cached_count(&self) -> Option<i64> {
        Some(i64::from_le_bytes(*self.0[CACHED_COUNT_OFFSET..].first_chunk()?))
            .filter(|count| *count >= 0)
    }

    /// Estimates the count from the registers.
    pub(super) fn count(&self) -> Result<i64, BadArgument> {
        if let Some(registers) = self.dense_registers() {
            return Ok(estimate::cardinality(&estimate::histogram(dense::values(registers))));
        }
        let mut histogram = [0; 64];
        let add = |_, run: sparse::Run| histogram[usize::from(run.value)] += run.length as u32;
        sparse::for_each_run(self.registers(), add).ok_or(CorruptHyperLogLog)?;
        Ok(estimate::cardinality(&histogram))
    }

    /// Sets each of these registers whose stored value is smaller.
    pub(super) fn raise_all(
        &mut self,
        registers: impl IntoIterator<Item = Register>,
    ) -> Result<(), BadArgument> {
        for register in registers {
            let Some(stored) = self.dense_registers() else {
                self.raise_sparse(register)?;
                continue;
            };
            if let Some((offset, bytes)) = dense::patch_to_raise(stored, register) {
                self.0.to_mut()[HEADER_BYTES + offset..][..bytes.len()].copy_from_slice(&bytes);
            }
        }
        Ok(())
    }

    /// Sets the registers to those of a union that includes this sketch.
    pub(super) fn raise_to(&mut self, union: &Union) -> Result<(), BadArgument> {
        if union.has_dense_source {
            self.replace_with_dense(&union.values);
            return Ok(());
        }
        let nonzero = union.values.iter().enumerate().filter(|(_, value)| **value > 0);
        self.raise_all(nonzero.map(|(index, &value)| Register { index, value }))
    }

    fn registers(&self) -> &[u8] {
        &self.0[HEADER_BYTES..]
    }

    /// Converts to the dense encoding if the value or the result is too large for the sparse one.
    fn raise_sparse(&mut self, register: Register) -> Result<(), BadArgument> {
        let found =
            sparse::Location::find(self.registers(), register.index).ok_or(CorruptHyperLogLog)?;
        if found.run.value >= register.value {
            return Ok(());
        }
        if register.value <= sparse::VALUE_MAX {
            let runs = found.split(register);
            if self.0.len() + runs.len() - found.bytes.len() <= SPARSE_BYTES_MAX.max(self.0.len()) {
                let before = &self.0[..HEADER_BYTES + found.bytes.start];
                let mut bytes = [before, &runs, &self.registers()[found.bytes.end..]].concat();
                sparse::join_runs(&mut bytes, HEADER_BYTES + found.previous_offset);
                self.0 = Cow::Owned(bytes);
                return Ok(());
            }
        }
        let mut union = Union::new();
        union.add(self)?;
        union.values[register.index] = register.value;
        self.replace_with_dense(&union.values);
        Ok(())
    }

    fn replace_with_dense(&mut self, values: &[u8]) {
        let mut bytes = self.0[..HEADER_BYTES].to_vec();
        bytes[ENCODING_OFFSET] = DENSE;
        dense::encode(values, &mut bytes);
        self.0 = Cow::Owned(bytes);
    }
}

/// The greatest value of each register among several sketches.
pub(super) struct Union {
    values: Vec<u8>,
    has_dense_source: bool,
}

impl Union {
    pub(super) fn new() -> Self {
        Self { values: vec![0; REGISTER_COUNT], has_dense_source: false }
    }

    pub(super) fn add(&mut self, sketch: &Sketch<'_>) -> Result<(), BadArgument> {
        if let Some(registers) = sketch.dense_registers() {
            self.has_dense_source = true;
            dense::merge_into(registers, &mut self.values);
            return Ok(());
        }
        let merge = |index, sparse::Run { value, length }| {
            if value > 0 {
                self.values[index..][..length].iter_mut().for_each(|it| *it = value.max(*it));
            }
        };
        sparse::for_each_run(sketch.registers(), merge).ok_or(CorruptHyperLogLog)
    }

    pub(super) fn count(&self) -> i64 {
        estimate::cardinality(&estimate::histogram(self.values.as_chunks().0.iter().copied()))
    }
}

/// The value of each register, whatever the encoding; `None` if the string is no HyperLogLog.
pub fn hyperloglog_registers(string: &[u8]) -> Option<Vec<u8>> {
    let sketch = Sketch::parse(string).ok()?;
    let mut union = Union::new();
    union.add(&sketch).ok().map(|()| union.values)
}
