//! Tokens that commands move within a group of keys. At every instant, the group holds each of its
//! tokens exactly once.

use std::ops::Range;

use crate::messaging::Findings;
use crate::timeline::Timeline;

/// The number of keys in a group.
const KEY_COUNT: usize = 4;

/// A group of keys, named after the command that moves its tokens.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Group {
    Lmove,
    Smove,
    Rename,
    Renamenx,
}

impl Group {
    pub(super) const ALL: [Self; 4] = [Self::Lmove, Self::Smove, Self::Rename, Self::Renamenx];

    pub(super) fn tokens(self) -> Range<usize> {
        match self {
            Self::Lmove | Self::Smove => 0..KEY_COUNT,
            // RENAME would overwrite a second token.
            Self::Rename => 0..1,
            Self::Renamenx => 0..2,
        }
    }

    pub(super) fn keys(self, tags: &[String]) -> Vec<String> {
        (0..KEY_COUNT).map(|at| format!("{{{}}}{self:?}{at}", tags[at])).collect()
    }

    pub(super) fn create_command(self, key: &str, token: usize) -> String {
        match self {
            Self::Lmove => format!("RPUSH {key} #{token}"),
            Self::Smove => format!("SADD {key} #{token}"),
            Self::Rename | Self::Renamenx => format!("SET {key} #{token}"),
        }
    }

    pub(super) fn read_command(self, key: &str) -> String {
        match self {
            Self::Lmove => format!("LRANGE {key} 0 -1"),
            Self::Smove => format!("SMEMBERS {key}"),
            Self::Rename | Self::Renamenx => format!("GET {key}"),
        }
    }

    /// A command that moves a token between two random keys, if the source has one.
    pub(super) fn move_command(self, tags: &[String], time: &mut Timeline) -> String {
        let mut keys = self.keys(tags);
        let from = keys.swap_remove(time.random_below(KEY_COUNT));
        let to = &keys[time.random_below(keys.len())];
        match self {
            Self::Lmove if time.chance(0.5) => format!("RPOPLPUSH {from} {to}"),
            Self::Lmove if time.chance(0.5) => format!("BLMOVE {from} {to} LEFT RIGHT 0.01"),
            Self::Lmove => format!("LMOVE {from} {to} LEFT RIGHT"),
            Self::Smove => format!("SMOVE {from} {to} #{}", time.random_below(self.tokens().end)),
            Self::Rename => format!("RENAME {from} {to}"),
            Self::Renamenx => format!("RENAMENX {from} {to}"),
        }
    }

    /// Checks the tokens that were read from all keys of the group.
    pub(super) fn check(self, mut found: Vec<usize>, when: &str, findings: &mut Findings) {
        found.sort_unstable();
        findings.require(found.iter().copied().eq(self.tokens()), || {
            format!("tokens: the {self:?} keys hold {found:?} {when}, not {:?}", self.tokens())
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_or_doubled_token_is_a_violation() {
        for (found, count) in [(vec![1, 0], 0), (vec![1], 1), (vec![1, 1], 1), (vec![0, 1, 0], 1)] {
            let mut findings = Findings::default();
            Group::Renamenx.check(found, "at the end", &mut findings);
            assert_eq!(findings.violations.len(), count, "{findings:?}");
        }
    }
}
