//! Tokens (virtual nodes): the positions on the hash ring that a member's name determines.

use crate::stable_hash::StableHash;
use crate::teams::team_name;
use hashring::HashRing;
use std::hash::{BuildHasher, Hash, Hasher};

/// Tokens of a node for each unit of its weight. Fewer make the ring more uneven, so that the load
/// cap causes more migrations. More make more ranges.
pub const TOKENS_PER_WEIGHT: u32 = 64;

/// The same for a member of a team. Three teammates then have as many ranges as without teams.
pub(crate) const TEAM_TOKENS_PER_WEIGHT: u32 = 192;

/// The bits of a token that differ among teammates. They decide which one is the primary.
const OWN_BITS: u64 = 0xffff;

/// The `index`th token of the node `name`: a position on a ring of 2^64, the same in every build.
pub fn token(name: &str, index: u32) -> u64 {
    StableHash::new().field(name.as_bytes()).number(u64::from(index)).finish()
}

/// The `index`th token of the node `name` in a team. No slot lies between those of teammates.
fn team_token(team: &str, name: &str, index: u32) -> u64 {
    token(team, index) & !OWN_BITS | token(name, index) & OWN_BITS
}

/// A token on the ring.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Token {
    /// Its position on the ring of 2^64.
    pub(crate) position: u64,
    /// Its node: an index into the members, sorted by name.
    pub(crate) node: u16,
}

/// The tokens of all members, in a circle.
pub(crate) struct Ring {
    /// In ring order. `HashRing` has `into_iter` only with its default hasher, so `lookup` cannot
    /// supply this order.
    sorted_tokens: Vec<Token>,
    /// Finds the index in `sorted_tokens` at which a walk begins.
    lookup: HashRing<LookupEntry, BuildIdentityHasher>,
}

impl Ring {
    /// The ring of `members` (name and weight, sorted by name).
    pub(crate) fn new<'a>(members: impl Iterator<Item = (&'a str, u16)>) -> Self {
        let tokens = members.zip(0..).flat_map(|((name, weight), node)| {
            let count = TOKENS_PER_WEIGHT * u32::from(weight);
            (0..count).map(move |index| Token { position: token(name, index), node })
        });
        Self::of(tokens.collect())
    }

    /// The ring of `members` (name, weight and team, sorted by name).
    pub(crate) fn of_teams<'a>(members: impl Iterator<Item = (&'a str, u16, u32)>) -> Self {
        let tokens = members.zip(0..).flat_map(|((name, weight, team), node)| {
            let (team, count) = (team_name(team), TEAM_TOKENS_PER_WEIGHT * u32::from(weight));
            (0..count).map(move |index| Token { position: team_token(&team, name, index), node })
        });
        let mut tokens: Vec<Token> = tokens.collect();
        tokens.sort_unstable_by_key(|token| (token.position, token.node));
        Self::of_sorted(tokens, !OWN_BITS)
    }

    /// Builds the ring from tokens in any order. Among equal tokens, keeps the one whose node's
    /// name sorts first.
    fn of(mut tokens: Vec<Token>) -> Self {
        tokens.sort_unstable_by_key(|token| (token.position, token.node));
        tokens.dedup_by_key(|token| token.position);
        Self::of_sorted(tokens, u64::MAX)
    }

    /// A walk can begin only at the first of the tokens that are equal in `shared_bits`. Among
    /// equal entries, `hashring` would return whichever its binary search finds.
    fn of_sorted(sorted_tokens: Vec<Token>, shared_bits: u64) -> Self {
        let entry = |(token_index, token): (usize, &Token)| LookupEntry {
            position: token.position,
            token_index,
        };
        let mut entries: Vec<_> = sorted_tokens.iter().enumerate().map(entry).collect();
        entries.dedup_by_key(|entry| entry.position & shared_bits);
        let mut lookup = HashRing::with_hasher(BuildIdentityHasher);
        // One sort for all; `add` sorts for each.
        lookup.batch_add(entries);
        Self { sorted_tokens, lookup }
    }

    /// The nodes of all tokens, once around the ring, from the first token at or after `position`.
    pub(crate) fn nodes_clockwise_from(&self, position: u64) -> impl Iterator<Item = u16> + Clone {
        let start = self.lookup.get(&position).map_or(0, |entry| entry.token_index);
        let (before, from) = self.sorted_tokens.split_at(start);
        from.iter().chain(before).map(|token| token.node)
    }
}

/// The element stored in `hashring`: a token's ring position and its index in
/// [`Ring::sorted_tokens`].
#[derive(Clone, Copy, Debug)]
struct LookupEntry {
    position: u64,
    /// The token's index in the ring's sorted tokens, not its number among its node's tokens.
    token_index: usize,
}

/// Hashes only the position, exactly as `u64` does, because lookups are by a `u64`.
impl Hash for LookupEntry {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.position);
    }
}

/// An identity hash, so that `hashring` uses the position that the token already has.
#[derive(Clone, Copy, Debug)]
struct BuildIdentityHasher;

/// The hasher of [`BuildIdentityHasher`]: it returns the last number written.
#[derive(Clone, Copy, Debug)]
struct IdentityHasher(u64);

impl BuildHasher for BuildIdentityHasher {
    type Hasher = IdentityHasher;

    fn build_hasher(&self) -> IdentityHasher {
        IdentityHasher(0)
    }
}

impl Hasher for IdentityHasher {
    fn write(&mut self, _: &[u8]) {
        unreachable!("marks and positions write one u64");
    }

    fn write_u64(&mut self, position: u64) {
        self.0 = position;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// If this fails, every slot of every cluster would move on an upgrade: see the golden
    /// vectors of the placement.
    #[test]
    fn tokens_never_change() {
        assert_eq!(token("", 0), 0xa5e0_dba6_c385_580a);
        assert_eq!(token("a", 0), 0x4d24_5271_4b8e_0111);
        assert_eq!(token("a", 1), 0x22da_4490_ba0a_0fe8);
        assert_eq!(token("10.0.0.1:7380", 63), 0x6dc7_9614_0bfc_d281);
    }

    #[test]
    fn every_unit_of_weight_is_as_many_tokens() {
        let ring = Ring::new([("a", 1), ("b", 3), ("c", 0)].into_iter());
        let count = |node| ring.nodes_clockwise_from(0).filter(|&of| of == node).count();
        assert_eq!((count(0), count(1), count(2)), (64, 192, 0));
    }

    #[test]
    fn a_walk_begins_at_the_next_token_and_goes_round() {
        let at = |position, node| Token { position, node };
        let ring = Ring::of(vec![at(30, 2), at(10, 0), at(u64::MAX, 3), at(20, 1)]);
        let walk = |position| ring.nodes_clockwise_from(position).collect::<Vec<u16>>();
        assert_eq!(walk(0), [0, 1, 2, 3]);
        assert_eq!(walk(10), [0, 1, 2, 3]);
        assert_eq!(walk(11), [1, 2, 3, 0]);
        assert_eq!(walk(u64::MAX), [3, 0, 1, 2]);
        let ring = Ring::of(vec![at(10, 0), at(20, 1)]);
        assert!(ring.nodes_clockwise_from(21).eq([0, 1]));
    }

    #[test]
    fn equal_tokens_go_to_the_member_that_sorts_first() {
        let at = |position, node| Token { position, node };
        for tokens in [[at(5, 1), at(5, 0), at(9, 1)], [at(9, 1), at(5, 0), at(5, 1)]] {
            assert!(Ring::of(tokens.to_vec()).nodes_clockwise_from(0).eq([0, 1]));
        }
    }
}
