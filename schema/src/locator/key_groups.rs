//! The setting `--key-groups`: a list of patterns, with a filter that spares most keys the list.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use super::pattern::Pattern;
use super::{NONE, SettingError};
use crate::database::Database;
use crate::ids::Slot;
use crate::key_slot::{crc16, hashtag, slot_of};

/// The longest list, with its commas. Two must fit into a gossip datagram.
pub const KEY_GROUPS_BYTES_MAX: usize = 160;
pub(super) const PATTERNS_MAX: usize = PatternSet::BITS as usize;

/// The keys of Bull and `BullMQ`, Bee-Queue, Dramatiq, and Laravel's queues.
const JOB_QUEUE_PATTERNS: &str = "{bull:*}:,{bq:*}:,{dramatiq}:,{*queues:*}:";

/// How many bytes before a key's first colon the filter tests.
const FILTERED_BYTES: usize = 3;

/// One bit for each pattern.
type PatternSet = u16;

/// Patterns that shorten the hashed part of a key. The first match wins. The default is none.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct KeyGroups(Option<Arc<Matcher>>);

#[derive(PartialEq, Eq)]
struct Matcher {
    patterns: Vec<Pattern>,
    /// By the distance from a key's first colon, and the byte there: the patterns that allow it.
    allowed_before_colon: [[PatternSet; 256]; FILTERED_BYTES],
    matches_without_colon: bool,
}

impl KeyGroups {
    /// No groups.
    pub const NONE: Self = Self(None);

    /// The groups of a new cluster, unless others are given.
    pub fn for_job_queues() -> Self {
        JOB_QUEUE_PATTERNS.parse().unwrap_or_else(|error| unreachable!("{error}"))
    }

    /// The patterns, in order.
    pub fn patterns(&self) -> impl Iterator<Item = &str> {
        self.0.iter().flat_map(|it| &it.patterns).map(|it| it.text.as_str())
    }

    /// The slot of `key` in a spread database.
    #[expect(clippy::inline_always, reason = "a call would cost every command")]
    #[inline(always)]
    pub(super) fn slot_of(&self, database: Database, key: &[u8]) -> Slot {
        match &self.0 {
            Some(matcher) => Slot::of_hash(hash(key, matcher, database)),
            None => slot_of(key),
        }
    }
}

impl Matcher {
    fn new(patterns: Vec<Pattern>) -> Self {
        let mut allowed_before_colon = [[0; 256]; FILTERED_BYTES];
        for (index, pattern) in patterns.iter().enumerate() {
            let mut required = pattern.bytes_before_colon().unwrap_or_default().iter().rev();
            for allowed in &mut allowed_before_colon {
                match required.next() {
                    Some(byte) => allowed[usize::from(*byte)] |= 1 << index,
                    None => allowed.iter_mut().for_each(|set| *set |= 1 << index),
                }
            }
        }
        let matches_without_colon = patterns.iter().any(|it| it.bytes_before_colon().is_none());
        Self { patterns, allowed_before_colon, matches_without_colon }
    }

    /// False for nearly every key that is in no group, and for no other.
    #[inline]
    fn may_match(&self, key: &[u8], first_colon: Option<usize>) -> bool {
        let Some(colon) = first_colon else { return self.matches_without_colon };
        let mut candidates = PatternSet::MAX;
        for (distance, allowed) in self.allowed_before_colon.iter().enumerate() {
            let Some(byte) = key.get(colon.wrapping_sub(distance + 1)) else { break };
            candidates &= allowed[usize::from(*byte)];
            if candidates == 0 {
                return false;
            }
        }
        true
    }
}

/// The CRC of a key's hashtag, of its group, or of all of it. Every command runs this, so each case
/// is a tail call, and the usual one needs to save no registers.
#[inline(never)]
fn hash(key: &[u8], matcher: &Matcher, database: Database) -> u16 {
    if key.len() > 16 {
        return hash_long(key, matcher, database);
    }
    let (Some(&first), Some(&last)) = (key.first_chunk(), key.last_chunk()) else {
        return hash_short(key, matcher, database);
    };
    if may_have_brace(first) || may_have_brace(last) {
        return hash_any_bytes(key, matcher, database);
    }
    let colon = colon_in(first).or_else(|| Some(key.len() - 8 + colon_in(last)?));
    if matcher.may_match(key, colon) { hash_group(key, matcher, database) } else { crc16(key) }
}

#[inline(never)]
fn hash_short(key: &[u8], matcher: &Matcher, database: Database) -> u16 {
    let word = zero_padded(key);
    if may_have_brace(word) {
        return hash_any_bytes(key, matcher, database);
    }
    let colon = colon_in(word);
    if matcher.may_match(key, colon) { hash_group(key, matcher, database) } else { crc16(key) }
}

#[inline(never)]
fn hash_long(key: &[u8], matcher: &Matcher, database: Database) -> u16 {
    let Some(&last) = key.last_chunk().filter(|last| !may_have_brace(**last)) else {
        return hash_any_bytes(key, matcher, database);
    };
    // One pass looks for both bytes.
    let mut rest = key;
    let colon = loop {
        let Some((&word, after)) = rest.split_first_chunk() else {
            break colon_in(last).map(|index| key.len() - 8 + index);
        };
        if may_have_brace(word) {
            return hash_any_bytes(key, matcher, database);
        }
        if let Some(index) = colon_in(word) {
            if after.as_chunks().0.iter().any(|word| may_have_brace(*word)) {
                return hash_any_bytes(key, matcher, database);
            }
            break Some(key.len() - rest.len() + index);
        }
        rest = after;
    };
    if matcher.may_match(key, colon) { hash_group(key, matcher, database) } else { crc16(key) }
}

/// A key of fewer than eight bytes as one word. Two overlapping loads cost less than a copy.
#[inline]
fn zero_padded(key: &[u8]) -> [u8; 8] {
    let load = |half: &[u8; 4]| u64::from(u32::from_le_bytes(*half));
    let word = match (key.first_chunk(), key.last_chunk()) {
        (Some(first), Some(last)) => load(first) | load(last) << (8 * (key.len() - 4)),
        _ => key.iter().rfold(0, |word, byte| word << 8 | u64::from(*byte)),
    };
    word.to_le_bytes()
}

#[inline(never)]
fn hash_any_bytes(key: &[u8], matcher: &Matcher, database: Database) -> u16 {
    // Applications name a key `{k}:x` to keep it with `k`, so it must follow `k` into a group.
    let key = hashtag(key);
    let colon = first_colon(key);
    if matcher.may_match(key, colon) { hash_group(key, matcher, database) } else { crc16(key) }
}

#[inline(never)]
fn hash_group(key: &[u8], matcher: &Matcher, database: Database) -> u16 {
    let tag = matcher.patterns.iter().find_map(|pattern| pattern.tag_of(key));
    crc16(tag.filter(|_| database != Database::SYSTEM).unwrap_or(key))
}

/// False if all bytes are below `{`, as letters and digits are. The exact test costs twice as much.
#[inline]
fn may_have_brace(word: [u8; 8]) -> bool {
    let sum = u64::from_le_bytes(word).wrapping_add(u64::from_ne_bytes([0x80 - b'{'; 8]));
    sum & u64::from_ne_bytes([0x80; 8]) != 0
}

#[inline]
fn first_colon(key: &[u8]) -> Option<usize> {
    let Some(last) = key.last_chunk() else { return key.iter().position(|byte| *byte == b':') };
    let mut words = key.as_chunks().0.iter().enumerate();
    let found = words.find_map(|(index, word)| Some(8 * index + colon_in(*word)?));
    found.or_else(|| Some(key.len() - 8 + colon_in(*last)?))
}

/// The index of the first colon, from a test of all eight bytes at once (SWAR).
#[inline]
fn colon_in(word: [u8; 8]) -> Option<usize> {
    const ONE_IN_EACH_BYTE: u64 = u64::from_ne_bytes([1; 8]);
    let word = u64::from_le_bytes(word) ^ u64::from_ne_bytes([b':'; 8]);
    let zeros = word.wrapping_sub(ONE_IN_EACH_BYTE) & !word & (ONE_IN_EACH_BYTE << 7);
    (zeros != 0).then(|| zeros.trailing_zeros() as usize / 8)
}

impl FromStr for KeyGroups {
    type Err = SettingError;

    fn from_str(text: &str) -> Result<Self, SettingError> {
        if text.is_empty() || text == NONE {
            return Ok(Self::NONE);
        }
        if text.len() > KEY_GROUPS_BYTES_MAX || text.split(',').count() > PATTERNS_MAX {
            return Err(SettingError::TooLong);
        }
        let patterns = text.split(',').map(str::trim).map(Pattern::parse);
        Ok(Self(Some(Arc::new(Matcher::new(patterns.collect::<Result<_, _>>()?)))))
    }
}

impl fmt::Display for KeyGroups {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let patterns: Vec<_> = self.patterns().collect();
        if patterns.is_empty() { f.write_str(NONE) } else { f.write_str(&patterns.join(",")) }
    }
}

impl fmt::Debug for KeyGroups {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
