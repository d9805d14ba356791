//! Resolves repeated names in the objects of a text: the last value moves to the first position.
//!
//! The text is rewritten once, at its end. Rewriting each object would copy nested ones repeatedly.

use std::ops::Range;

use smallvec::SmallVec;

use crate::string::hash_name;

/// Up to this many members, comparing all pairs is faster than sorting.
const PAIRWISE_MEMBERS_MAX: usize = 16;

/// The text must be below 4 GiB: an object can have millions of members, so offsets take 32 bits.
#[derive(Default)]
pub(crate) struct Duplicates {
    /// The complete members of all open objects.
    members: SmallVec<[Member; PAIRWISE_MEMBERS_MAX]>,
    substitutions: Vec<Substitution>,
}

#[derive(Clone, Copy)]
struct Member {
    /// It only saves comparisons of names, so crafted collisions do no harm.
    name_hash: u32,
    start: u32,
    colon: u32,
}

/// Two ranges of the text.
struct Substitution {
    old: Range<u32>,
    new: Range<u32>,
}

impl Duplicates {
    /// Notes the member with which `text` ends.
    #[inline]
    pub(crate) fn end_member(&mut self, text: &[u8], name: Range<usize>) {
        let (start, colon) = (name.start as u32, name.end as u32);
        self.members.push(Member { name_hash: hash_name(&text[name]), start, colon });
    }

    /// Looks for repeated names among the last `count` members, which form an object. A comma
    /// follows each of them. Returns whether there are any.
    pub(crate) fn end_object(&mut self, text: &[u8], count: usize) -> bool {
        let (first, known) = (self.members.len() - count, self.substitutions.len());
        let members = &self.members[first..];
        if count > PAIRWISE_MEMBERS_MAX || has_repeated_hash(members) {
            Object { text, members }.find_substitutions(&mut self.substitutions);
        }
        self.members.truncate(first);
        self.substitutions.len() > known
    }

    pub(crate) fn resolve(&mut self, text: Vec<u8>) -> Vec<u8> {
        if self.substitutions.is_empty() {
            return text;
        }
        self.substitutions.sort_unstable_by_key(|it| it.old.start);
        let mut out = Vec::with_capacity(text.len());
        self.copy(&text, 0..text.len() as u32, &mut out);
        out
    }

    /// Recurses at most once for each level of the document.
    fn copy(&self, text: &[u8], mut range: Range<u32>, out: &mut Vec<u8>) {
        while let Some(Substitution { old, new }) = self.first_substitution_in(&range) {
            out.extend_from_slice(&text[range.start as usize..old.start as usize]);
            self.copy(text, new.clone(), out);
            range.start = old.end;
        }
        out.extend_from_slice(&text[range.start as usize..range.end as usize]);
    }

    fn first_substitution_in(&self, range: &Range<u32>) -> Option<&Substitution> {
        let index = self.substitutions.partition_point(|it| it.old.start < range.start);
        self.substitutions.get(index).filter(|it| it.old.start < range.end)
    }
}

/// The object with which `text` ends.
struct Object<'a> {
    text: &'a [u8],
    members: &'a [Member],
}

impl Object<'_> {
    fn find_substitutions(&self, out: &mut Vec<Substitution>) {
        // A hash and an index in one integer sort faster than a pair.
        let key = |(index, member): (u64, &Member)| u64::from(member.name_hash) << 32 | index;
        let index = |key: &u64| *key as u32 as usize;
        let name = |key: &u64| self.name(index(key));
        let may_repeat = self.repeated_hashes();
        let members = (0..).zip(self.members).filter(|(_, it)| may_repeat(it));
        let mut keys: Vec<_> = members.map(key).collect();
        keys.sort_unstable();
        for same_hash in keys.chunk_by_mut(|one, next| one >> 32 == next >> 32) {
            same_hash.sort_unstable_by_key(|key| (name(key), *key));
            for same_name in same_hash.chunk_by(|one, next| name(one) == name(next)) {
                let [first, .., last] = same_name else { continue };
                let (old, new) = (self.range(index(first)), self.range(index(last)));
                out.push(Substitution { old, new });
                let later = same_name[1..].iter().map(|key| self.range(index(key)));
                out.extend(later.map(|it| Substitution { old: it.start - 1..it.end, new: 0..0 }));
            }
        }
    }

    /// A filter that accepts each member whose hash repeats, and an eighth of the others at most.
    /// It takes less time than sorting them.
    fn repeated_hashes(&self) -> impl Fn(&Member) -> bool {
        let word_count = self.members.len().div_ceil(8);
        let bit_of = move |member: &Member| {
            let word = (u64::from(member.name_hash) * word_count as u64) >> u32::BITS;
            (word as usize, 1_u64 << (member.name_hash % u64::BITS))
        };
        // Each pair has the bits that were seen, and those that were seen again.
        let mut words = SmallVec::<[_; 8]>::from_elem((0, 0), word_count);
        for (word, bit) in self.members.iter().map(bit_of) {
            let (seen, repeated) = &mut words[word];
            *repeated |= *seen & bit;
            *seen |= bit;
        }
        move |member| {
            let (word, bit) = bit_of(member);
            words[word].1 & bit != 0
        }
    }

    /// Where a member is, without commas.
    fn range(&self, index: usize) -> Range<u32> {
        let next_start = self.members.get(index + 1).map_or(self.text.len() as u32, |it| it.start);
        self.members[index].start..next_start - 1
    }

    fn name(&self, index: usize) -> &[u8] {
        let Member { start, colon, .. } = self.members[index];
        &self.text[start as usize..colon as usize]
    }
}

fn has_repeated_hash(members: &[Member]) -> bool {
    let is_repeated = |(at, hash)| members[..at].iter().any(|it: &Member| it.name_hash == hash);
    members.iter().map(|it| it.name_hash).enumerate().any(is_repeated)
}
