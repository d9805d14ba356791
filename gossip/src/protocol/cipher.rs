//! Datagram encryption with ChaCha20-Poly1305.
//!
//! ```text
//! salt (12 bytes) | sequence number (8) | ciphertext | tag (16)
//! ```
//!
//! Each instance of a node has a random salt, from which HKDF-SHA-256 and the cluster key derive
//! the instance's own key. The nonce is the sequence number, which an instance never repeats. So no
//! nonce is used twice with one key, and nothing needs to be persisted.

use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce};
use ring::digest::{SHA256, digest};
use ring::hkdf::{self, HKDF_SHA256, Prk};

/// Bytes that encryption adds to a datagram.
pub(crate) const ENCRYPTION_BYTES: usize = SALT_BYTES + SEQUENCE_BYTES + TAG_BYTES;

/// Among a billion instances, two share a salt with a probability below 2^-36.
const SALT_BYTES: usize = 12;
const SEQUENCE_BYTES: usize = 8;
const TAG_BYTES: usize = 16;

/// Separates these keys from other uses of the cluster key.
const DERIVATION_LABEL: &[u8] = b"piccolo gossip encryption 1";

/// Selects the key of one instance. It is public.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Salt([u8; SALT_BYTES]);

impl Salt {
    /// Hashes the values that make an instance unique.
    pub(crate) fn of_instance(id: u128, generation: u64, seed: u64) -> Self {
        let unique = [id, generation.into(), seed.into()].map(u128::to_le_bytes);
        let hash = digest(&SHA256, unique.as_flattened());
        Self(std::array::from_fn(|at| hash.as_ref()[at]))
    }
}

/// Encrypts and decrypts with one cluster key.
#[derive(Clone, Debug)]
pub(crate) struct Cipher(Prk);

impl Cipher {
    pub(crate) fn new(cluster_key: &[u8]) -> Self {
        Self(hkdf::Salt::new(HKDF_SHA256, DERIVATION_LABEL).extract(cluster_key))
    }

    /// The caller must not pass the same `salt` and `sequence` twice.
    pub(crate) fn encrypt(&self, salt: Salt, sequence: u64, mut payload: Vec<u8>) -> Vec<u8> {
        let (key, sequence) = (self.instance_key(salt), sequence.to_le_bytes());
        match key.seal_in_place_separate_tag(nonce(sequence), Aad::empty(), &mut payload) {
            Ok(tag) => [&salt.0[..], &sequence, &payload, tag.as_ref()].concat(),
            Err(_) => unreachable!("a datagram is far below the cipher's length limit"),
        }
    }

    /// The payload and its sequence number, if the datagram is authentic.
    pub(crate) fn decrypt(&self, datagram: &[u8]) -> Option<(Vec<u8>, u64)> {
        let (salt, rest) = datagram.split_first_chunk()?;
        let (sequence, ciphertext) = rest.split_first_chunk()?;
        let (key, mut payload) = (self.instance_key(Salt(*salt)), ciphertext.to_vec());
        let length = key.open_in_place(nonce(*sequence), Aad::empty(), &mut payload).ok()?.len();
        payload.truncate(length);
        Some((payload, u64::from_le_bytes(*sequence)))
    }

    fn instance_key(&self, salt: Salt) -> LessSafeKey {
        match self.0.expand(&[&salt.0], &CHACHA20_POLY1305) {
            Ok(key) => LessSafeKey::new(key.into()),
            Err(_) => unreachable!("a key is far below HKDF's length limit"),
        }
    }
}

fn nonce(sequence: [u8; SEQUENCE_BYTES]) -> Nonce {
    let mut nonce = [0; NONCE_LEN];
    nonce[..SEQUENCE_BYTES].copy_from_slice(&sequence);
    Nonce::assume_unique_for_key(nonce)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Source of the expected bytes: HKDF and ChaCha20-Poly1305 of Node.js.
    #[test]
    fn the_format_matches_another_implementation() {
        let datagram = Cipher::new(&[1; 16]).encrypt(Salt([2; 12]), 3, b"ping".to_vec());
        let expected =
            b"\xbb\xa2\x9f\xf4\x59\x1c\x53\x2d\xb7\xcb\x0f\xd4\xa0\xaa\xf4\x33\xc6\x9d\x74\xae";
        assert_eq!(datagram, [&[2; 12][..], &3_u64.to_le_bytes(), expected].concat());
    }

    #[test]
    fn only_an_unmodified_datagram_decrypts_and_only_with_its_key() {
        let cipher = Cipher::new(&[1; 16]);
        let datagram = cipher.encrypt(Salt::of_instance(1, 2, 3), 7, b"ping".to_vec());
        assert_eq!(datagram.len(), 4 + ENCRYPTION_BYTES);
        assert_eq!(cipher.decrypt(&datagram), Some((b"ping".to_vec(), 7)));
        assert_eq!(Cipher::new(&[2; 16]).decrypt(&datagram), None);
        for at in 0..datagram.len() {
            let mut changed = datagram.clone();
            changed[at] ^= 1;
            assert_eq!([&changed, &datagram[..at]].map(|bad| cipher.decrypt(bad)), [None, None]);
        }
    }

    #[test]
    fn every_instance_and_sequence_number_has_its_own_key_stream() {
        let inputs =
            [(1, 1, 1, 1), (2, 1, 1, 1), (1, 2, 1, 1), (1, 1, 2, 1), (1, 1, 1, 1 << 32 | 1)];
        let streams = inputs.map(|(id, generation, seed, sequence)| {
            let salt = Salt::of_instance(id, generation, seed);
            let mut datagram = Cipher::new(&[1; 16]).encrypt(salt, sequence, vec![0; 16]);
            datagram.split_off(SALT_BYTES + SEQUENCE_BYTES)
        });
        assert_eq!(BTreeSet::from(streams).len(), inputs.len());
    }
}
