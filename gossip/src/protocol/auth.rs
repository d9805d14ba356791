//! Datagram authentication: a MAC proves that the sender has the cluster key, and a sequence number
//! protects against replays.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fmt;

use piccolo_schema::ids::NodeId;
use siphasher::sip128::{Hasher128, SipHasher24};
use std::hash::Hasher;

/// Bytes that authentication adds to a datagram: the sequence number and the MAC.
pub const AUTH_BYTES: usize = 8 + MAC_BYTES;

const MAC_BYTES: usize = 16;
const KEY_BYTES: usize = 16;

/// Maximum number of keys: the signing key, and the previous or next one during a rotation.
const KEYS_MAX: usize = 2;

/// Size of a replay window in 64-bit words. It tolerates reordering by as many datagrams as it has
/// bits.
const WINDOW_WORDS: usize = 16;
const WINDOW_BITS: u64 = WINDOW_WORDS as u64 * 64;

/// The keys that the nodes of a cluster share. The first one signs; any of them verifies.
///
/// The MAC is 128-bit SipHash-2-4. It proves that a node with the key made a message, but does not
/// encrypt it.
#[derive(Clone, PartialEq, Eq)]
pub struct Keys {
    keys: Vec<[u8; KEY_BYTES]>,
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
        /// Counted from 1.
        line: usize,
    },
    /// No keys, or too many.
    #[error(
        "{count} keys, not 1 or {KEYS_MAX}: write one per line, as `openssl rand -hex {KEY_BYTES}` \
         prints them"
    )]
    Count {
        /// As read.
        count: usize,
    },
    /// The same key twice, probably a mistake during a rotation.
    #[error("line {line}: the second key is the same as the first: give another, or leave it out")]
    Same {
        /// Counted from 1.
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
            Ok(Self { keys })
        } else {
            Err(KeyFault::Count { count: keys.len() })
        }
    }

    /// The MAC of a message with the first key. `purpose` provides domain separation.
    pub fn mac(&self, purpose: u8, message: &[u8]) -> [u8; MAC_BYTES] {
        self.keys.first().map_or([0; MAC_BYTES], |key| mac(key, purpose, message))
    }

    /// A fingerprint of each key, as 8 hexadecimal digits that do not reveal it. Equal keys have
    /// equal fingerprints on every node.
    pub fn fingerprints(&self) -> Vec<String> {
        let of = |key| {
            let [a, b, c, d, ..] = mac(key, FINGERPRINT_PURPOSE, b"piccolo key fingerprint");
            format!("{:08x}", u32::from_be_bytes([a, b, c, d]))
        };
        self.keys.iter().map(of).collect()
    }

    /// Whether a MAC was made with one of the keys. Compares in constant time.
    pub fn verify(&self, purpose: u8, message: &[u8], given: &[u8]) -> bool {
        self.keys.iter().any(|key| {
            let expected = mac(key, purpose, message);
            given.len() == expected.len()
                && expected.iter().zip(given).fold(0, |differ, (a, b)| differ | (a ^ b)) == 0
        })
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
const DATAGRAM_PURPOSE: u8 = b'd';

/// The MAC purpose for fingerprints, so that they reveal nothing about any other MAC.
const FINGERPRINT_PURPOSE: u8 = b'f';

/// Signs outgoing datagrams, and verifies incoming ones.
#[derive(Clone, Debug, Default)]
pub(crate) struct Authenticator {
    keys: Option<Keys>,
    /// Sequence number of the last signed datagram. Numbers are per node id, which is never reused.
    number: u64,
    windows: BTreeMap<NodeId, ReplayWindow>,
}

/// A sliding anti-replay window: the sequence numbers received from one sender.
#[derive(Clone, Debug)]
struct ReplayWindow {
    highest: u64,
    /// Bit `n % WINDOW_BITS` for each number `n` of the window.
    seen: [u64; WINDOW_WORDS],
}

impl Authenticator {
    pub(crate) fn set_keys(&mut self, keys: Option<Keys>) {
        self.keys = keys;
    }

    /// Bytes that authentication currently adds to each datagram.
    pub(crate) const fn bytes(&self) -> usize {
        if self.keys.is_some() { AUTH_BYTES } else { 0 }
    }

    /// Appends the sequence number and the MAC, if there are keys.
    pub(crate) fn sign(&mut self, datagram: &mut Vec<u8>) {
        if let Some(keys) = &self.keys {
            self.number += 1;
            datagram.extend_from_slice(&self.number.to_le_bytes());
            let mac = keys.mac(DATAGRAM_PURPOSE, datagram);
            datagram.extend_from_slice(&mac);
        }
    }

    /// Verifies the MAC. Returns the payload and its sequence number.
    ///
    /// # Errors
    ///
    /// The datagram was not signed with one of our keys.
    pub(crate) fn verify<'a>(&self, datagram: &'a [u8]) -> Result<(&'a [u8], u64), AuthFault> {
        let Some(keys) = &self.keys else { return Ok((datagram, 0)) };
        let split = |bytes: &'a [u8], from_end: usize| {
            bytes.len().checked_sub(from_end).and_then(|at| bytes.split_at_checked(at))
        };
        let (signed, mac) = split(datagram, MAC_BYTES).ok_or(AuthFault::Key)?;
        let (message, number) = split(signed, 8).ok_or(AuthFault::Key)?;
        if !keys.verify(DATAGRAM_PURPOSE, signed, mac) {
            return Err(AuthFault::Key);
        }
        let number = number.try_into().map_err(|_| AuthFault::Key)?;
        Ok((message, u64::from_le_bytes(number)))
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
        if self.keys.is_none() {
            return Ok(());
        }
        let window = match self.windows.entry(from) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(_) if !addressed => return Err(AuthFault::Undated),
            // Treat all lower numbers as seen: they may be recordings.
            Entry::Vacant(new) => new.insert(ReplayWindow {
                highest: number.saturating_sub(1),
                seen: [u64::MAX; WINDOW_WORDS],
            }),
        };
        if window.insert(number) { Ok(()) } else { Err(AuthFault::Replayed) }
    }

    /// Drops the windows of ids that are gone, once there are too many windows.
    pub(crate) fn drop_stale_windows(
        &mut self,
        windows_max: usize,
        is_known: impl Fn(NodeId) -> bool,
    ) {
        if self.windows.len() > windows_max {
            self.windows.retain(|id, _| is_known(*id));
        }
    }
}

impl ReplayWindow {
    /// Records a sequence number. Returns whether it is new.
    fn insert(&mut self, number: u64) -> bool {
        if number > self.highest {
            if number - self.highest >= WINDOW_BITS {
                self.seen = [0; WINDOW_WORDS];
            } else {
                for passed in self.highest + 1..number {
                    self.set(passed, false);
                }
            }
            self.highest = number;
        } else if self.highest - number >= WINDOW_BITS || self.has(number) {
            return false;
        }
        self.set(number, true);
        true
    }

    const fn bit_position(number: u64) -> (usize, u64) {
        let bit = number % WINDOW_BITS;
        ((bit / 64) as usize, 1 << (bit % 64))
    }

    const fn has(&self, number: u64) -> bool {
        let (word, bit) = Self::bit_position(number);
        self.seen[word] & bit != 0
    }

    const fn set(&mut self, number: u64, seen: bool) {
        let (word, bit) = Self::bit_position(number);
        if seen {
            self.seen[word] |= bit;
        } else {
            self.seen[word] &= !bit;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    const OLD: &str = "000102030405060708090a0b0c0d0e0f";
    const NEW: &str = "f00102030405060708090a0b0c0d0e0f";

    fn authenticator(text: &str) -> Authenticator {
        Authenticator { keys: Some(Keys::parse(text).unwrap()), ..Authenticator::default() }
    }

    #[test]
    fn the_mac_is_that_of_the_reference() {
        // Source: the vectors of SipHash's authors for 128 bits, key 00 to 0f, messages 00 01 ..
        let key: [u8; 16] = std::array::from_fn(|index| index as u8);
        let reference = |length: u8| {
            let mut hasher = SipHasher24::new_with_key(&key);
            hasher.write(&(0..length).collect::<Vec<u8>>());
            hasher.finish128().as_bytes()
        };
        let expected = [
            0xa3, 0x81, 0x7f, 0x04, 0xba, 0x25, 0xa8, 0xe6, 0x6d, 0xf6, 0x72, 0x14, 0xc7, 0x55,
            0x02, 0x93,
        ];
        assert_eq!(reference(0), expected);
    }

    #[test]
    fn a_signed_datagram_verifies_and_a_modified_one_does_not() {
        let mut sender = authenticator(OLD);
        let mut datagram = b"news".to_vec();
        sender.sign(&mut datagram);
        assert_eq!(datagram.len(), 4 + AUTH_BYTES);
        assert_eq!(authenticator(OLD).verify(&datagram), Ok((&b"news"[..], 1)));
        assert_eq!(authenticator(NEW).verify(&datagram), Err(AuthFault::Key));
        for at in 0..datagram.len() {
            let mut changed = datagram.clone();
            changed[at] ^= 1;
            assert_eq!(authenticator(OLD).verify(&changed), Err(AuthFault::Key), "byte {at}");
            assert_eq!(
                authenticator(OLD).verify(&datagram[..at]),
                Err(AuthFault::Key),
                "cut at {at}"
            );
        }
        assert_eq!(authenticator(OLD).verify(b"news"), Err(AuthFault::Key), "without a seal");
    }

    #[test]
    fn keys_rotate_while_nodes_hold_two() {
        let old_first = format!("{OLD}\n{NEW} # next\n\n");
        let new_first = format!("{NEW}\n{OLD}\n");
        let stages = [OLD, &old_first, &new_first, NEW];
        for pair in stages.windows(2) {
            for (from, to) in [(pair[0], pair[1]), (pair[1], pair[0])] {
                let mut datagram = b"news".to_vec();
                authenticator(from).sign(&mut datagram);
                assert!(authenticator(to).verify(&datagram).is_ok(), "{from} to {to}");
            }
        }
    }

    #[test]
    fn keys_are_one_or_two_of_32_hexadecimal_digits() {
        assert_eq!(Keys::parse("# none\n"), Err(KeyFault::Count { count: 0 }));
        let three = [OLD, NEW, OLD].join("\n");
        assert_eq!(Keys::parse(&three), Err(KeyFault::Count { count: 3 }));
        let twice = format!("{OLD}\n\n{}\n", OLD.to_uppercase());
        assert_eq!(Keys::parse(&twice), Err(KeyFault::Same { line: 3 }));
        let bad =
            [&OLD[1..], "g00102030405060708090a0b0c0d0e0f", "+00102030405060708090a0b0c0d0e0f"];
        for bad in bad {
            assert_eq!(Keys::parse(&format!("\n{bad}")), Err(KeyFault::Line { line: 2 }));
        }
        let shown = format!("{:?}", Keys::parse(OLD).unwrap());
        assert_eq!(shown, "Keys(1)", "a key must not be shown");
    }

    #[test]
    fn fingerprints_tell_keys_apart_and_do_not_show_them() {
        let both = Keys::parse(&format!("{OLD}\n{NEW}")).unwrap().fingerprints();
        let alone = |text| Keys::parse(text).unwrap().fingerprints();
        assert_eq!(both, [alone(OLD), alone(NEW)].concat());
        assert_ne!(both[0], both[1]);
        assert!(both.iter().all(|print| print.len() == 8 && !OLD.contains(print)), "{both:?}");
        // Pinned: nodes of different versions are compared by it while a key is replaced.
        assert_eq!(alone(OLD), ["337aac0f"]);
    }

    #[test]
    fn an_unknown_sender_is_accepted_only_if_it_addresses_our_id() {
        let mut authenticator = authenticator(OLD);
        assert_eq!(authenticator.check_replay(NodeId(7), 3, false), Err(AuthFault::Undated));
        assert_eq!(authenticator.check_replay(NodeId(7), 4, true), Ok(()));
        assert_eq!(
            authenticator.check_replay(NodeId(7), 5, false),
            Ok(()),
            "its numbers are known now"
        );
        for passed in [4, 3, 1, 0] {
            let fault = Err(AuthFault::Replayed);
            assert_eq!(authenticator.check_replay(NodeId(7), passed, true), fault, "{passed}");
        }
    }

    proptest! {
        #[test]
        fn each_sequence_number_is_accepted_once(
            steps in prop::collection::vec(prop_oneof![0..40_u64, 0..3000_u64], 1..400),
        ) {
            let mut authenticator = authenticator(OLD);
            prop_assert!(authenticator.check_replay(NodeId(7), 1, true).is_ok());
            let (mut taken, mut highest) = (BTreeSet::from([0, 1]), 1);
            for (index, step) in steps.into_iter().enumerate() {
                let number = if index % 3 == 0 { highest + step } else {
                    u64::saturating_sub(highest, step)
                };
                let old = u64::saturating_sub(highest, number) >= WINDOW_BITS;
                let fresh = !old && taken.insert(number);
                highest = highest.max(number);
                prop_assert_eq!(authenticator.check_replay(NodeId(7), number, true).is_ok(), fresh);
            }
        }
    }
}
