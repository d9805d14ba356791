//! The checksum of an RDB file: CRC-64/Jones, reflected, with an initial value of zero.

const POLYNOMIAL: u64 = 0xad93_d235_94c9_35a9_u64.reverse_bits();

/// Slicing-by-8 tables: `TABLES[n]` holds the contribution of a byte that `n` more bytes follow.
static TABLES: [[u64; 256]; 8] = tables();

/// Updates the checksum `crc` with `bytes`.
pub(super) fn extend(mut crc: u64, bytes: &[u8]) -> u64 {
    let (words, rest) = bytes.as_chunks();
    for word in words {
        let mixed = (crc ^ u64::from_le_bytes(*word)).to_be_bytes();
        crc = TABLES.iter().zip(mixed).fold(0, |crc, (table, byte)| crc ^ table[byte as usize]);
    }
    rest.iter().fold(crc, |crc, byte| TABLES[0][(crc as u8 ^ byte) as usize] ^ (crc >> 8))
}

const fn tables() -> [[u64; 256]; 8] {
    let mut tables = [[0; 256]; 8];
    let mut byte = 0;
    while byte < 256 {
        let (mut crc, mut bit) = (byte as u64, 0);
        while bit < 64 {
            crc = (crc >> 1) ^ ((crc & 1) * POLYNOMIAL);
            tables[bit / 8][byte] = crc;
            bit += 1;
        }
        byte += 1;
    }
    tables
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_check_value_is_right_wherever_the_input_is_split() {
        for cut in 0..=9 {
            let (front, back) = b"123456789".split_at(cut);
            assert_eq!(extend(extend(0, front), back), 0xe9c6_d914_c4b8_d9ca);
        }
    }
}
