//! Datagram authentication: encryption proves that the sender has the cluster key, and a
//! sequence number protects against replays.

use std::borrow::Cow;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::hash::Hasher;
use std::num::NonZeroU32;

use piccolo_schema::ids::NodeId;
use ring::pbkdf2::{self, PBKDF2_HMAC_SHA256};
use siphasher::sip128::{Hasher128, SipHasher24};
use subtle::ConstantTimeEq;

use super::cipher::{Cipher, ENCRYPTION_BYTES, Salt};
use super::envelope;
use super::keyring::{Keyring, Signature};

const MAC_BYTES: usize = 16;
const KEY_BYTES: usize = 16;

/// Maximum number of keys: the signing key, and the previous or next one during a rotation.
const KEYS_MAX: usize = 2;

/// Each guess of a password from a recorded datagram costs this many hashes, and so does a start.
const PASSWORD_ITERATIONS: NonZeroU32 = NonZeroU32::new(100_000).expect("it is not zero");

/// It is fixed, because a new node knows nothing of its cluster but the password.
const PASSWORD_SALT: &[u8] = b"piccolo cluster key 1";

/// Size of a replay window in 64-bit words. It tolerates reordering by as many datagrams as it has
/// bits.
const REPLAY_WINDOW_WORDS: usize = 16;
const REPLAY_WINDOW_BITS: u64 = REPLAY_WINDOW_WORDS as u64 * 64;

/// The keys that the nodes of a cluster share. The first one encrypts and signs; any verifies.
///
/// The MAC is 128-bit SipHash-2-4. Gossip derives its encryption keys from these keys.
#[derive(Clone, PartialEq, Eq)]
pub struct Keys {
    keys: Vec<[u8; KEY_BYTES]>,
    are_from_passwords: bool,
}

/// Never shows a key.
impl fmt::Debug for Keys {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(to, "Keys({})", self.keys.len())
    }
}

/// Why the text of a key file is invalid.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum KeyFault {
    /// A line is not a key.
    #[error("line {line}: a key is {} hexadecimal digits, as `openssl rand -hex {KEY_BYTES}` \
             prints them", KEY_BYTES * 2)]
    Line {
        /// The number of the invalid line, counted from 1.
        line: usize,
    },
    /// No keys, or too many.
    #[error(
        "{count} keys, not 1 or {KEYS_MAX}: write one per line, as `openssl rand -hex {KEY_BYTES}` \
         prints them"
    )]
    Count {
        /// The number of keys in the file.
        count: usize,
    },
    /// The same key twice, probably a mistake during a rotation.
    #[error("line {line}: the second key is the same as the first: give another, or leave it out")]
    Same {
        /// The number of the line with the repeated key, counted from 1.
        line: usize,
    },
}

/// Why a datagram is not authentic.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum AuthFault {
    /// The MAC is missing, or matches none of our keys.
    #[error("not signed with any of this node's keys")]
    Key,
    /// Already received, or older than the replay window.
    #[error("replayed, or older than the replay window")]
    Replayed,
    /// Possibly a replay: the sender is unknown, and the datagram is not addressed to this
    /// instance. The sender was challenged, and retransmits its request anyway.
    #[error("possibly replayed: the sender was challenged")]
    Undated,
}

impl Keys {
    /// Parses one key per line. Ignores empty lines and `#` comments.
    ///
    /// # Errors
    ///
    /// What is wrong with the text.
    pub fn parse(text: &str) -> Result<Self, KeyFault> {
        let mut keys = Vec::new();
        for (index, line) in text.lines().enumerate() {
            let line = line.split('#').next().unwrap_or_default().trim();
            if line.is_empty() {
                continue;
            }
            let key = parse_key(line).ok_or(KeyFault::Line { line: index + 1 })?;
            if keys == [key] {
                return Err(KeyFault::Same { line: index + 1 });
            }
            keys.push(key);
        }
        if (1..=KEYS_MAX).contains(&keys.len()) {
            Ok(Self { keys, are_from_passwords: false })
        } else {
            Err(KeyFault::Count { count: keys.len() })
        }
    }

    /// Derives a key from each password with PBKDF2, which takes some milliseconds.
    pub fn from_passwords(password: &str, alternate: Option<&str>) -> Self {
        let derive = |password: &str| {
            let (mut key, secret) = ([0; KEY_BYTES], password.as_bytes());
            pbkdf2::derive(
                PBKDF2_HMAC_SHA256,
                PASSWORD_ITERATIONS,
                PASSWORD_SALT,
                secret,
                &mut key,
            );
            key
        };
        let keys = std::iter::once(password).chain(alternate).map(derive).collect();
        Self { keys, are_from_passwords: true }
    }

    /// The key of one password, as [`Self::first_bytes`] has returned it.
    pub fn from_bytes(key: [u8; KEY_BYTES]) -> Self {
        Self { keys: vec![key], are_from_passwords: true }
    }

    /// The first key, which is a secret.
    pub fn first_bytes(&self) -> [u8; KEY_BYTES] {
        self.keys[0]
    }

    /// Whether the keys are derived from passwords, and not read from a file.
    pub const fn are_from_passwords(&self) -> bool {
        self.are_from_passwords
    }

    pub(crate) fn first(&self) -> Self {
        Self { keys: vec![self.first_bytes()], ..*self }
    }

    pub(crate) fn contain(&self, other: &Self) -> bool {
        self.keys.contains(&other.first_bytes())
    }

    /// The MAC of a message with the first key. `purpose` provides domain separation.
    pub fn mac(&self, purpose: u8, message: &[u8]) -> [u8; MAC_BYTES] {
        mac(&self.first_bytes(), purpose, message)
    }

    /// A fingerprint of each key, as 8 hexadecimal digits that do not reveal it. Equal keys have
    /// equal fingerprints on every node.
    pub fn fingerprints(&self) -> Vec<String> {
        let of = |key| {
            let [a, b, c, d, ..] =
                mac(key, KEY_FINGERPRINT_MAC_PURPOSE, b"piccolo key fingerprint");
            format!("{:08x}", u32::from_be_bytes([a, b, c, d]))
        };
        self.keys.iter().map(of).collect()
    }

    /// Whether a MAC was made with one of the keys. Compares in constant time.
    pub fn verify(&self, purpose: u8, message: &[u8], given: &[u8]) -> bool {
        self.keys.iter().any(|key| mac(key, purpose, message).ct_eq(given).into())
    }
}

fn parse_key(text: &str) -> Option<[u8; KEY_BYTES]> {
    if text.len() != KEY_BYTES * 2 || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return None;
    }
    u128::from_str_radix(text, 16).ok().map(u128::to_be_bytes)
}

fn mac(key: &[u8; KEY_BYTES], purpose: u8, message: &[u8]) -> [u8; MAC_BYTES] {
    let mut hasher = SipHasher24::new_with_key(key);
    hasher.write(&[purpose]);
    hasher.write(message);
    hasher.finish128().as_bytes()
}

/// The MAC purpose for datagrams.
const DATAGRAM_MAC_PURPOSE: u8 = b'd';

/// The MAC purpose for fingerprints, so that they reveal nothing about any other MAC.
const KEY_FINGERPRINT_MAC_PURPOSE: u8 = b'f';

/// The content of an authentic datagram.
#[derive(Debug)]
pub(crate) struct Opened<'a> {
    pub(crate) payload: Cow<'a, [u8]>,
    pub(crate) sequence: u64,
    pub(crate) signature: Signature,
    /// Whether the sender can read what this node signs.
    pub(crate) has_signing_key: bool,
}

/// Encrypts outgoing datagrams and decrypts incoming ones, if there are keys.
#[derive(Clone, Debug, Default)]
pub(crate) struct Authenticator {
    keyring: Keyring,
    /// One for each key, in the order of [`Keyring::verify`].
    ciphers: Vec<(Signature, Cipher)>,
    /// The instances that have signed with the first of the own keys.
    key_holders: BTreeSet<NodeId>,
    salt: Salt,
    /// Sequence number of the last datagram. It is also a nonce, so it must never be reset.
    last_sequence: u64,
    replay_windows: BTreeMap<NodeId, ReplayWindow>,
}

/// A sliding anti-replay window: the sequence numbers received from one sender.
#[derive(Clone, Debug)]
struct ReplayWindow {
    highest_sequence: u64,
    /// Bit `n % REPLAY_WINDOW_BITS` for each number `n` of the window.
    seen_bitmap: [u64; REPLAY_WINDOW_WORDS],
}

impl Authenticator {
    pub(crate) fn new(salt: Salt) -> Self {
        Self { salt, ..Self::default() }
    }

    pub(crate) fn set_keyring(&mut self, keyring: Keyring) {
        self.ciphers.clear();
        for signature in [Signature::Former, Signature::Own] {
            let keys = keyring.keys(signature).into_iter().flat_map(|it| &it.keys);
            self.ciphers.extend(keys.map(|key| (signature, Cipher::new(key))));
        }
        self.keyring = keyring;
    }

    pub(crate) const fn keyring(&self) -> &Keyring {
        &self.keyring
    }

    pub(crate) const fn has_keys(&self) -> bool {
        self.keyring.own.is_some()
    }

    pub(crate) fn add_key_holder(&mut self, id: NodeId) {
        self.key_holders.insert(id);
    }

    pub(crate) fn has_own_keys(&self, id: NodeId) -> bool {
        self.key_holders.contains(&id)
    }

    /// The most bytes that [`Self::protect`] adds.
    pub(crate) const fn overhead_bytes(&self) -> usize {
        if self.has_keys() { ENCRYPTION_BYTES } else { 0 }
    }

    /// Makes a datagram of `payload`. It is in clear text if no key makes that signature.
    pub(crate) fn protect(&mut self, payload: Vec<u8>, signature: Signature) -> Vec<u8> {
        let Some((_, cipher)) = self.ciphers.iter().find(|it| it.0 == signature) else {
            return payload;
        };
        self.last_sequence += 1;
        cipher.encrypt(self.salt, self.last_sequence, payload)
    }

    /// The content of a datagram. If it needs and has no signature, that is the whole datagram.
    ///
    /// # Errors
    ///
    /// The datagram was not made with one of our keys.
    pub(crate) fn open<'a>(&self, datagram: &'a [u8]) -> Result<Opened<'a>, AuthFault> {
        let unsigned = Opened {
            payload: datagram.into(),
            sequence: 0,
            signature: Signature::Missing,
            has_signing_key: false,
        };
        let Some(keys) = &self.keyring.own else { return Ok(unsigned) };
        let opened = self.decrypt(datagram).or_else(|_| self.open_signed(keys, datagram));
        opened.or_else(|fault| if self.keyring.is_open { Ok(unsigned) } else { Err(fault) })
    }

    fn decrypt(&self, datagram: &[u8]) -> Result<Opened<'static>, AuthFault> {
        let signing = self.ciphers.iter().position(|it| it.0 == Signature::Own);
        let decrypt = |(index, (signature, cipher)): (usize, &(Signature, Cipher))| {
            let (payload, sequence) = cipher.decrypt(datagram)?;
            let has_signing_key = Some(index) == signing;
            Some(Opened {
                payload: payload.into(),
                sequence,
                signature: *signature,
                has_signing_key,
            })
        };
        self.ciphers.iter().enumerate().find_map(decrypt).ok_or(AuthFault::Key)
    }

    /// Opens clear text or an [`envelope`], followed by a sequence number and a MAC. Only release
    /// 0.7.0 sends this.
    fn open_signed<'a>(&self, keys: &Keys, datagram: &'a [u8]) -> Result<Opened<'a>, AuthFault> {
        let (signed, mac) = datagram.split_last_chunk::<MAC_BYTES>().ok_or(AuthFault::Key)?;
        let (payload, sequence) = signed.split_last_chunk().ok_or(AuthFault::Key)?;
        if !keys.verify(DATAGRAM_MAC_PURPOSE, signed, mac) {
            return Err(AuthFault::Key);
        }
        match envelope::content(payload) {
            Some(encrypted) => self.decrypt(&encrypted),
            None => Ok(Opened {
                payload: payload.into(),
                sequence: u64::from_le_bytes(*sequence),
                signature: Signature::Own,
                has_signing_key: true,
            }),
        }
    }

    /// Records the sequence number of a verified datagram. An unknown sender is accepted only if it
    /// addressed our id: the id is new with each instance, so no older datagram contains it.
    ///
    /// # Errors
    ///
    /// The datagram is a replay, or may be one.
    pub(crate) fn check_replay(
        &mut self,
        from: NodeId,
        number: u64,
        addressed: bool,
    ) -> Result<(), AuthFault> {
        let window = match self.replay_windows.entry(from) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(_) if !addressed => return Err(AuthFault::Undated),
            // Treat all lower numbers as seen: they may be recordings.
            Entry::Vacant(new) => new.insert(ReplayWindow {
                highest_sequence: number.saturating_sub(1),
                seen_bitmap: [u64::MAX; REPLAY_WINDOW_WORDS],
            }),
        };
        if window.insert(number) { Ok(()) } else { Err(AuthFault::Replayed) }
    }

    /// Forgets the ids that are gone, once there are too many.
    pub(crate) fn drop_stale_windows(
        &mut self,
        windows_max: usize,
        is_known: impl Fn(NodeId) -> bool,
    ) {
        if self.replay_windows.len() > windows_max {
            self.replay_windows.retain(|id, _| is_known(*id));
        }
        if self.key_holders.len() > windows_max {
            self.key_holders.retain(|id| is_known(*id));
        }
    }
}

impl ReplayWindow {
    /// Records a sequence number. Returns false if it was seen before or is older than the window.
    fn insert(&mut self, number: u64) -> bool {
        if number > self.highest_sequence {
            if number - self.highest_sequence >= REPLAY_WINDOW_BITS {
                self.seen_bitmap = [0; REPLAY_WINDOW_WORDS];
            } else {
                for passed in self.highest_sequence + 1..number {
                    self.set_seen(passed, false);
                }
            }
            self.highest_sequence = number;
        } else if self.highest_sequence - number >= REPLAY_WINDOW_BITS || self.is_seen(number) {
            return false;
        }
        self.set_seen(number, true);
        true
    }

    /// The index of the word in `seen_bitmap`, and the mask in it, for a sequence number.
    const fn bit_position(number: u64) -> (usize, u64) {
        let bit = number % REPLAY_WINDOW_BITS;
        ((bit / 64) as usize, 1 << (bit % 64))
    }

    const fn is_seen(&self, number: u64) -> bool {
        let (word, bit) = Self::bit_position(number);
        self.seen_bitmap[word] & bit != 0
    }

    const fn set_seen(&mut self, number: u64, seen: bool) {
        let (word, bit) = Self::bit_position(number);
        if seen {
            self.seen_bitmap[word] |= bit;
        } else {
            self.seen_bitmap[word] &= !bit;
        }
    }
}

#[cfg(test)]
mod tests;
