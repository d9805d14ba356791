//! Eviction policies: Redis' `maxmemory-policy`.

use std::fmt;
use std::str::FromStr;

/// What is evicted when memory is full. The use-counting policies come last, because every command
/// tests for them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Policy {
    /// `noeviction`: commands that need memory are refused.
    #[default]
    Refuse,
    /// `allkeys-random`: the next entry under the clock hand.
    AllRandom,
    /// `volatile-random`: the next entry with a TTL.
    VolatileRandom,
    /// `volatile-ttl`: of a sample of entries with a TTL, the one that expires first.
    VolatileTtl,
    /// `allkeys-lru`: entries that were not used recently.
    AllLru,
    /// `allkeys-lfu`: the same as [`Self::AllLru`], since the use count serves both.
    AllLfu,
    /// `volatile-lru`: like [`Self::AllLru`], among entries with a TTL.
    VolatileLru,
    /// `volatile-lfu`: the same as [`Self::VolatileLru`].
    VolatileLfu,
    /// `allkeys-lrm`: like [`Self::AllLru`], but only writes count as uses.
    AllLrm,
    /// `volatile-lrm`: like [`Self::AllLrm`], among entries with a TTL.
    VolatileLrm,
}

impl Policy {
    /// The policies of every node, in the order in which Redis lists them.
    pub const ALL: [Self; 8] = [
        Self::VolatileLru,
        Self::VolatileLfu,
        Self::VolatileRandom,
        Self::VolatileTtl,
        Self::AllLru,
        Self::AllLfu,
        Self::AllRandom,
        Self::Refuse,
    ];

    /// The further policies of `piccolo redis-server`.
    pub const LRM: [Self; 2] = [Self::AllLrm, Self::VolatileLrm];

    /// Its name in Redis.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Refuse => "noeviction",
            Self::AllLru => "allkeys-lru",
            Self::AllLfu => "allkeys-lfu",
            Self::AllLrm => "allkeys-lrm",
            Self::AllRandom => "allkeys-random",
            Self::VolatileLru => "volatile-lru",
            Self::VolatileLfu => "volatile-lfu",
            Self::VolatileLrm => "volatile-lrm",
            Self::VolatileRandom => "volatile-random",
            Self::VolatileTtl => "volatile-ttl",
        }
    }

    /// Whether anything is evicted.
    #[inline]
    pub const fn evicts(self) -> bool {
        !matches!(self, Self::Refuse)
    }

    /// Whether the policy depends on use counts: LRU, LFU or LRM.
    #[inline]
    pub const fn counts_uses(self) -> bool {
        !matches!(self, Self::Refuse | Self::AllRandom | Self::VolatileRandom | Self::VolatileTtl)
    }

    /// Whether a read counts as a use.
    #[inline]
    pub const fn counts_reads(self) -> bool {
        matches!(self, Self::AllLru | Self::AllLfu | Self::VolatileLru | Self::VolatileLfu)
    }

    /// The policy that evicts the same kind of entries, whether they are used or not.
    #[must_use]
    pub const fn ignoring_uses(self) -> Self {
        match self {
            Self::AllLru | Self::AllLfu | Self::AllLrm => Self::AllRandom,
            Self::VolatileLru | Self::VolatileLfu | Self::VolatileLrm => Self::VolatileRandom,
            other => other,
        }
    }

    /// Whether it is an LFU policy, under which clients expect to be able to read use counts.
    pub const fn is_lfu(self) -> bool {
        matches!(self, Self::AllLfu | Self::VolatileLfu)
    }

    /// Whether it evicts only entries with a TTL.
    #[inline]
    pub const fn is_volatile(self) -> bool {
        matches!(
            self,
            Self::VolatileLru
                | Self::VolatileLfu
                | Self::VolatileLrm
                | Self::VolatileRandom
                | Self::VolatileTtl
        )
    }
}

impl FromStr for Policy {
    type Err = &'static str;

    /// Case-insensitive, as in Redis.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let named = Self::ALL.into_iter().find(|policy| text.eq_ignore_ascii_case(policy.name()));
        named.ok_or(
            "write noeviction, allkeys-lru, allkeys-lfu, allkeys-random, volatile-lru, \
             volatile-lfu, volatile-random or volatile-ttl, such as allkeys-lru",
        )
    }
}

impl fmt::Display for Policy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_policy_name_is_parsed_case_insensitively() {
        for policy in Policy::ALL {
            assert_eq!(policy.to_string().parse(), Ok(policy));
            assert_eq!(policy.name().to_uppercase().parse(), Ok(policy));
        }
        assert!("lru".parse::<Policy>().unwrap_err().contains("volatile-ttl"));
    }
}
