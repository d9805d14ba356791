//! The dense encoding: six bits for each register, so four registers in each little-endian group of
//! three bytes.

use super::register::{REGISTER_COUNT, Register};

pub(super) const BYTES: usize = REGISTER_COUNT / 4 * 3;

/// The offset and the bytes to write there; `None` if the register has at least this value.
#[inline]
pub(super) fn patch_to_raise(dense: &[u8], register: Register) -> Option<(usize, [u8; 3])> {
    let (group, position) = (register.index / 4, register.index % 4);
    let mut values = unpack(dense.as_chunks().0[group]);
    let old = std::mem::replace(&mut values[position], register.value);
    (old < register.value).then(|| (3 * group, pack(values)))
}

/// The values of all registers, four at a time.
pub(super) fn values(dense: &[u8]) -> impl Iterator<Item = [u8; 4]> {
    dense.as_chunks().0.iter().map(|group| unpack(*group))
}

/// Raises each of `maxima` to the value of its register.
pub(super) fn merge_into(dense: &[u8], maxima: &mut [u8]) {
    // Blocks of 64 registers let the compiler use vector instructions.
    for (block, maxima) in dense.as_chunks::<48>().0.iter().zip(maxima.as_chunks_mut::<64>().0) {
        let groups: [_; 16] = std::array::from_fn(|at| unpack(block.as_chunks().0[at]));
        for (maximum, value) in maxima.iter_mut().zip(groups.as_flattened()) {
            *maximum = (*maximum).max(*value);
        }
    }
}

/// Appends the encoding of all registers.
pub(super) fn encode(values: &[u8], to: &mut Vec<u8>) {
    to.extend(values.as_chunks().0.iter().flat_map(|group| pack(*group)));
}

#[inline]
fn unpack([low, middle, high]: [u8; 3]) -> [u8; 4] {
    let bits = u32::from_le_bytes([low, middle, high, 0]);
    let pairs = bits & 0xfff | (bits << 4) & 0x0fff_0000;
    (pairs & 0x003f_003f | (pairs << 2) & 0x3f00_3f00).to_le_bytes()
}

#[inline]
fn pack([first, second, third, fourth]: [u8; 4]) -> [u8; 3] {
    [first | second << 6, second >> 2 | third << 4, third >> 4 | fourth << 2]
}
