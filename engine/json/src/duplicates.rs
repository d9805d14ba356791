//! Resolves repeated names in the objects of a text: the last value moves to the first position.
//!
//! The text is rewritten once, at its end. Rewriting each object would copy nested ones repeatedly.

use std::ops::Range;

use smallvec::SmallVec;

/// Up to this many members, comparing all pairs is faster than sorting.
const PAIRWISE_MEMBERS_MAX: usize = 16;

#[derive(Default)]
pub(crate) struct Duplicates {
    /// The complete members of all open objects.
    members: SmallVec<[Member; PAIRWISE_MEMBERS_MAX]>,
    substitutions: Vec<Substitution>,
}

#[derive(Clone, Copy)]
struct Member {
    /// It only saves comparisons of names, so crafted collisions do no harm.
    name_hash: u64,
    start: usize,
    colon: usize,
    end: usize,
}

/// Two ranges of the text.
struct Substitution {
    old: Range<usize>,
    new: Range<usize>,
}

impl Duplicates {
    /// Notes the member with which `text` ends.
    #[inline]
    pub(crate) fn end_member(&mut self, text: &[u8], name: Range<usize>) {
        let (start, colon) = (name.start, name.end);
        self.members.push(Member { name_hash: hash(&text[name]), start, colon, end: text.len() });
    }

    /// Looks for repeated names among the last `count` members, which form an object.
    pub(crate) fn end_object(&mut self, text: &[u8], count: usize) {
        let first = self.members.len() - count;
        let members = &mut self.members[first..];
        if has_repeated_hash(members) {
            let name = |member: &Member| (member.name_hash, &text[member.start..member.colon]);
            members.sort_unstable_by_key(|member| (name(member), member.start));
            for group in members.chunk_by(|one, next| name(one) == name(next)) {
                let [first, .., last] = group else { continue };
                let (old, new) = (first.colon..first.end, last.colon..last.end);
                self.substitutions.push(Substitution { old, new });
                let with_commas = group[1..].iter().map(|later| later.start - 1..later.end);
                self.substitutions.extend(with_commas.map(|old| Substitution { old, new: 0..0 }));
            }
        }
        self.members.truncate(first);
    }

    pub(crate) fn resolve(&mut self, text: Vec<u8>) -> Vec<u8> {
        if self.substitutions.is_empty() {
            return text;
        }
        self.substitutions.sort_unstable_by_key(|it| it.old.start);
        let mut out = Vec::with_capacity(text.len());
        self.copy(&text, 0..text.len(), &mut out);
        out
    }

    /// Recurses at most once for each level of the document.
    fn copy(&self, text: &[u8], mut range: Range<usize>, out: &mut Vec<u8>) {
        while let Some(Substitution { old, new }) = self.first_substitution_in(&range) {
            out.extend_from_slice(&text[range.start..old.start]);
            self.copy(text, new.clone(), out);
            range.start = old.end;
        }
        out.extend_from_slice(&text[range]);
    }

    fn first_substitution_in(&self, range: &Range<usize>) -> Option<&Substitution> {
        let index = self.substitutions.partition_point(|it| it.old.start < range.start);
        self.substitutions.get(index).filter(|it| it.old.start < range.end)
    }
}

fn has_repeated_hash(members: &[Member]) -> bool {
    let hashes = members.iter().map(|it| it.name_hash);
    if members.len() <= PAIRWISE_MEMBERS_MAX {
        let is_repeated = |(at, hash)| members[..at].iter().any(|it: &Member| it.name_hash == hash);
        return hashes.enumerate().any(is_repeated);
    }
    let mut hashes: Vec<_> = hashes.collect();
    hashes.sort_unstable();
    hashes.windows(2).any(|pair| pair[0] == pair[1])
}

fn hash(name: &[u8]) -> u64 {
    /// 2^64 divided by the golden ratio.
    const MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;
    let (words, tail) = name.as_chunks();
    let tail = tail.iter().fold(0, |word, byte| word << 8 | u64::from(*byte));
    words.iter().fold(tail, |hash, word| {
        hash.wrapping_mul(MULTIPLIER).rotate_left(26) ^ u64::from_le_bytes(*word)
    })
}
