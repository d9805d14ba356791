//! The pattern of a key group: a prefix of keys, with braces around the part that is hashed.

use super::SettingError;

/// A `*` matches as few bytes as it can, and no colon. At the end, it matches up to a colon.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct Pattern {
    pub(super) text: String,
    /// The bytes before, between and after the stars, without the braces.
    literals: Vec<Vec<u8>>,
    /// For each brace, the index of its literal and its offset there.
    braces: [(usize, usize); 2],
}

impl Pattern {
    pub(super) fn parse(text: &str) -> Result<Self, SettingError> {
        let invalid = |why| Err(SettingError::Pattern(text.to_owned(), why));
        if !text.bytes().all(|byte| byte.is_ascii_graphic()) {
            return invalid("has a space or a character outside printable ASCII");
        }
        let (mut literals, mut literal, mut braces) = (Vec::new(), Vec::new(), Vec::new());
        for byte in text.bytes() {
            match byte {
                b'{' | b'}' => braces.push((byte, (literals.len(), literal.len()))),
                b'*' if literal.is_empty() && !literals.is_empty() => {
                    return invalid("has two stars in a row");
                }
                b'*' => literals.push(std::mem::take(&mut literal)),
                _ => literal.push(byte),
            }
        }
        literals.push(literal);
        match braces[..] {
            [(b'{', open), (b'}', close)] if open != close => {
                Ok(Self { text: text.to_owned(), literals, braces: [open, close] })
            }
            [(b'{', _), (b'}', _)] => invalid("has nothing between its braces"),
            _ => invalid("needs one pair of braces, around the part that its keys share"),
        }
    }

    /// The part of `key` between the braces, if the key matches and that part is not empty.
    #[inline]
    pub(super) fn tag_of<'a>(&self, key: &'a [u8]) -> Option<&'a [u8]> {
        let (mut at, mut tag) = (0, [0; 2]);
        for (index, literal) in self.literals.iter().enumerate() {
            if index > 0 {
                at += star_bytes(&key[at..], literal)?;
            } else if !starts_with(key, literal) {
                return None;
            }
            for (bound, (brace_index, offset)) in tag.iter_mut().zip(self.braces) {
                if brace_index == index {
                    *bound = at + offset;
                }
            }
            at += literal.len();
        }
        key.get(tag[0]..tag[1]).filter(|tag| !tag.is_empty())
    }

    /// Bytes that precede the first colon of every matching key; `None` if a key needs no colon.
    pub(super) fn bytes_before_colon(&self) -> Option<&[u8]> {
        self.literals.iter().find_map(|it| Some(&it[..it.iter().position(|byte| *byte == b':')?]))
    }
}

/// How many bytes of `rest` a star matches if `next` follows it.
#[inline]
fn star_bytes(rest: &[u8], next: &[u8]) -> Option<usize> {
    let most = rest.iter().position(|byte| *byte == b':').unwrap_or(rest.len());
    let least = if matches!(next, [] | [b':', ..]) { most } else { 0 };
    (least..=most).find(|at| starts_with(&rest[*at..], next))
}

/// For a few bytes, this costs less than the call of `memcmp` in the standard method.
#[inline]
fn starts_with(bytes: &[u8], prefix: &[u8]) -> bool {
    bytes.len() >= prefix.len() && bytes.iter().zip(prefix).all(|(one, other)| one == other)
}
