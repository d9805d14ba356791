//! The sparse encoding: runs of registers with the same value.
//!
//! ```text
//! 00llllll            up to 64 zeros
//! 01llllll llllllll   up to 16384 zeros
//! 1vvvvvll            up to 4 registers with a value of up to 32
//! ```
//!
//! Lengths and values are stored minus one. The same registers have many encodings, so runs are
//! split and joined exactly when Redis does it.

use smallvec::SmallVec;

use super::register::{REGISTER_COUNT, Register};

pub(super) const VALUE_MAX: u8 = 32;
const NONZERO_RUN_LENGTH_MAX: usize = 4;
/// No valid encoding is longer.
const BYTES_MAX: usize = 2 * REGISTER_COUNT;
/// After an edit, Redis tries this often to join a run with the next.
const JOIN_ATTEMPTS: usize = 5;

/// Adjacent registers with the same value.
#[derive(Clone, Copy, Debug)]
pub(super) struct Run {
    pub(super) value: u8,
    pub(super) length: usize,
}

impl Run {
    /// The run at `offset`, and the offset after it.
    #[inline]
    fn decode(sparse: &[u8], offset: usize) -> Option<(Self, usize)> {
        let first = *sparse.get(offset)?;
        let (value, length, bytes) = match first {
            ..0x40 => (0, first.into(), 1),
            0x40..0x80 => (0, u16::from_be_bytes([first & 0x3f, *sparse.get(offset + 1)?]), 2),
            _ => ((first >> 2 & 0x1f) + 1, (first & 3).into(), 1),
        };
        Some((Self { value, length: usize::from(length) + 1 }, offset + bytes))
    }

    fn encode(self, to: &mut SmallVec<[u8; 8]>) {
        match (self.value, self.length.checked_sub(1)) {
            (_, None) => {}
            (0, Some(length @ ..0x40)) => to.push(length as u8),
            (0, Some(length)) => to.extend_from_slice(&(0x4000 | length as u16).to_be_bytes()),
            (value, Some(length)) => to.push(0x80 | (value - 1) << 2 | length as u8),
        }
    }
}

/// The run that holds a register.
#[derive(Debug)]
pub(super) struct Location {
    pub(super) run: Run,
    /// Where the run is encoded.
    pub(super) bytes: std::ops::Range<usize>,
    /// The offset of the preceding run, or 0.
    pub(super) previous_offset: usize,
    first_index: usize,
}

impl Location {
    /// `None` if the encoding is corrupt.
    pub(super) fn find(sparse: &[u8], index: usize) -> Option<Self> {
        let (mut previous_offset, mut offset, mut first_index) = (0, 0, 0);
        (sparse.len() <= BYTES_MAX).then_some(())?;
        loop {
            while let Some(length) = total_length_of_eight_runs(&sparse[offset..])
                && first_index + length <= index
            {
                (previous_offset, offset) = (offset + 7, offset + 8);
                first_index += length;
            }
            for _ in 0..4 {
                let (run, end) = Run::decode(sparse, offset)?;
                if index < first_index + run.length {
                    return Some(Self { run, bytes: offset..end, previous_offset, first_index });
                }
                (previous_offset, offset, first_index) = (offset, end, first_index + run.length);
            }
        }
    }

    /// The encoded runs that replace this one when `register` is set. Its value must be at most
    /// [`VALUE_MAX`].
    pub(super) fn split(&self, register: Register) -> SmallVec<[u8; 8]> {
        let (before, mut runs) = (register.index - self.first_index, SmallVec::new());
        Run { length: before, ..self.run }.encode(&mut runs);
        Run { length: 1, value: register.value }.encode(&mut runs);
        Run { length: self.run.length - before - 1, ..self.run }.encode(&mut runs);
        runs
    }
}

/// Joins equal neighbors among the first few runs from `offset` on.
pub(super) fn join_runs(bytes: &mut Vec<u8>, mut offset: usize) {
    for _ in 0..JOIN_ATTEMPTS {
        let Some((run, end)) = Run::decode(bytes, offset) else { return };
        let Some((next, _)) = Run::decode(bytes, end) else { return };
        let fits = run.length + next.length <= NONZERO_RUN_LENGTH_MAX;
        if run.value > 0 && run.value == next.value && fits {
            bytes[offset] += next.length as u8;
            bytes.remove(end);
        } else {
            offset = end;
        }
    }
}

/// Visits each run with the index of its first register. `None` unless the runs cover exactly all
/// registers.
pub(super) fn for_each_run(sparse: &[u8], mut visit: impl FnMut(usize, Run)) -> Option<()> {
    let (mut offset, mut index) = (0, 0);
    while index < REGISTER_COUNT {
        let (run, end) = Run::decode(sparse, offset)?;
        (index + run.length <= REGISTER_COUNT).then(|| visit(index, run))?;
        (offset, index) = (end, index + run.length);
    }
    (offset == sparse.len()).then_some(())
}

/// Adds the lengths of the next eight runs at once; `None` unless each takes one byte.
#[inline]
fn total_length_of_eight_runs(sparse: &[u8]) -> Option<usize> {
    const EACH_BYTE: u64 = 0x0101_0101_0101_0101;
    const EACH_PAIR: u64 = 0x0001_0001_0001_0001;
    let word = u64::from_le_bytes(*sparse.first_chunk()?);
    let runs_of_zeros = !word >> 7 & EACH_BYTE;
    let lengths = word & (runs_of_zeros * 0x3c + EACH_BYTE * 3);
    let pair_sums = (lengths + (lengths >> 8)) & (EACH_PAIR * 0xff);
    (word >> 6 & runs_of_zeros == 0).then(|| 8 + (pair_sums.wrapping_mul(EACH_PAIR) >> 48) as usize)
}
