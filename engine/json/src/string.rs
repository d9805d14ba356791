//! Quoting and unquoting. A string has one normalized form, so strings are compared as text.

use std::borrow::Cow;

/// Appends a JSON string. Only quotes, backslashes and control characters are escaped.
pub fn write_string(content: &str, out: &mut Vec<u8>) {
    serde_json::to_writer(out, content).expect("writing to memory cannot fail");
}

/// The content of a valid JSON string.
pub(crate) fn unquote(text: Cow<'_, [u8]>) -> Option<Cow<'_, str>> {
    match text {
        Cow::Borrowed([_, content @ .., _]) if !content.contains(&b'\\') => {
            str::from_utf8(content).ok().map(Cow::Borrowed)
        }
        text => serde_json::from_slice(&text).ok().map(Cow::Owned),
    }
}

/// The name with which `text` starts, with its quotes, if it is short and has no escapes. For such
/// names, testing eight bytes at a time is faster than a call of `memchr`.
#[inline]
pub(crate) fn plain_name(text: &[u8]) -> Option<&[u8]> {
    const WORDS_MAX: usize = 8;
    const ONES: u64 = u64::from_le_bytes([1; 8]);
    // The lowest set bit is in the first byte that equals `byte`.
    let matches = |word: u64, byte: u8| {
        let difference = word ^ (ONES * u64::from(byte));
        difference.wrapping_sub(ONES) & !difference & (ONES << 7)
    };
    let words = text.strip_prefix(b"\"")?.as_chunks().0.iter().take(WORDS_MAX);
    let end = words.enumerate().find_map(|(index, word)| {
        let word = u64::from_le_bytes(*word);
        let found = matches(word, b'"') | matches(word, b'\\');
        (found != 0).then(|| 1 + 8 * index + found.trailing_zeros() as usize / 8)
    })?;
    text[end..].starts_with(b"\":").then(|| &text[..=end])
}

/// A fast hash of a normalized name, which crafted names can make collide.
#[inline]
pub(crate) fn hash_name(name: &[u8]) -> u32 {
    /// 2^64 divided by the golden ratio.
    const MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;
    let mix = |hash: u64, word: u64| {
        let product = u128::from(hash ^ word) * u128::from(MULTIPLIER);
        product as u64 ^ (product >> u64::BITS) as u64
    };
    // The last word overlaps the others, which saves a loop over the remaining bytes.
    let last = name.last_chunk().map_or_else(
        || name.iter().fold(0, |word, byte| word << 8 | u64::from(*byte)),
        |word| u64::from_le_bytes(*word),
    );
    let words = name.as_chunks().0.iter().map(|word| u64::from_le_bytes(*word));
    mix(mix(words.fold(name.len() as u64, mix), last), 0) as u32
}

/// The escapes in a part of a normalized string, in which each escape stands for one byte.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Escapes {
    /// How much longer the text is than its content. An escape counts at its second byte.
    pub(crate) added_bytes: u32,
    pub(crate) ends_after_backslash: bool,
}

impl Escapes {
    pub(crate) fn of(mut part: &[u8], starts_after_backslash: bool) -> Self {
        let mut found = Self { added_bytes: 0, ends_after_backslash: starts_after_backslash };
        while let [first, rest @ ..] = part {
            if found.ends_after_backslash {
                found.added_bytes += if *first == b'u' { "u0000".len() as u32 } else { 1 };
                part = rest;
            } else {
                let Some(at) = memchr::memchr(b'\\', part) else { break };
                part = &part[at + 1..];
            }
            found.ends_after_backslash = !found.ends_after_backslash;
        }
        found
    }

    /// Adds those of the next part.
    pub(crate) fn append(&mut self, next: Self) {
        *self = Self { added_bytes: self.added_bytes + next.added_bytes, ..next };
    }

    pub(crate) fn append_text(&mut self, part: &[u8]) {
        self.append(Self::of(part, self.ends_after_backslash));
    }
}
