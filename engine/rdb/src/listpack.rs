//! Builds a listpack. `packed` decodes them.

use super::format::Format;

const HEADER_BYTES: usize = 6;

/// Whether all servers encode this string of a stream's entry alike. If not, Redis 8.8 and Valkey
/// 9.1 can crash on the encoding of Redis 7.0, although they accept its version.
pub fn is_portable_in_stream(string: &[u8]) -> bool {
    !matches!(string.len(), 16_378 | 2_097_146)
}

#[derive(Debug)]
pub(super) struct ListpackWriter {
    bytes: Vec<u8>,
    entry_count: usize,
    format: Format,
}

impl ListpackWriter {
    pub(super) fn new(format: Format) -> Self {
        Self { bytes: vec![0; HEADER_BYTES], entry_count: 0, format }
    }

    pub(super) fn integer(&mut self, number: i64) {
        let bytes = number.to_le_bytes();
        match number {
            0..0x80 => self.entry(&[], &bytes[..1]),
            -0x8000..0x8000 => self.entry(&[0xf1], &bytes[..2]),
            -0x8000_0000..0x8000_0000 => self.entry(&[0xf3], &bytes[..4]),
            _ => self.entry(&[0xf4], &bytes),
        }
    }

    pub(super) fn string(&mut self, string: &[u8]) {
        let [first, second, third, fourth] = (string.len() as u32).to_le_bytes();
        match string.len() {
            ..0x40 => self.entry(&[0x80 | first], string),
            0x40..0x1000 => self.entry(&[0xe0 | second, first], string),
            _ => self.entry(&[0xf0, first, second, third, fourth], string),
        }
    }

    pub(super) fn finish(self) -> Vec<u8> {
        let Self { mut bytes, entry_count, .. } = self;
        bytes.push(0xff);
        let (total, count) = (bytes.len() as u32, u16::try_from(entry_count).unwrap_or(u16::MAX));
        bytes[..4].copy_from_slice(&total.to_le_bytes());
        bytes[4..HEADER_BYTES].copy_from_slice(&count.to_le_bytes());
        bytes
    }

    /// Appends an entry, and then its length at seven bits per byte.
    fn entry(&mut self, head: &[u8], content: &[u8]) {
        self.bytes.extend_from_slice(head);
        self.bytes.extend_from_slice(content);
        let length = head.len() + content.len();
        // Older servers use one byte more for 2^14 - 1 and 2^21 - 1.
        let rounded = length + usize::from(self.format.has_old_listpacks());
        let further_bytes = if length < 0x80 { 0 } else { rounded.ilog2() / 7 };
        self.bytes.push((length >> (7 * further_bytes)) as u8);
        self.bytes.extend((0..further_bytes).rev().map(|at| (length >> (7 * at)) as u8 | 0x80));
        self.entry_count += 1;
    }
}
