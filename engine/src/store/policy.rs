//! What a full store gives up.

use std::fmt;
use std::str::FromStr;

/// What is evicted when memory is full, by the names that Redis has for it. Those that go by uses
/// are last: every command asks whether it is one of them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Policy {
    /// Nothing: what needs memory is refused.
    #[default]
    Refuse,
    /// Whatever is next.
    AllRandom,
    /// Whatever is next of entries that end one day.
    VolatileRandom,
    /// Of a few of those, the one that ends first.
    VolatileTtl,
    /// What nobody has used of late.
    AllLru,
    /// As [`Self::AllLru`]: uses are counted, so that both are one.
    AllLfu,
    /// As [`Self::AllLru`], of entries that end one day.
    VolatileLru,
    /// As [`Self::VolatileLru`].
    VolatileLfu,
}

impl Policy {
    /// All of them, in the order in which Redis lists them.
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

    /// Its name in Redis.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Refuse => "noeviction",
            Self::AllLru => "allkeys-lru",
            Self::AllLfu => "allkeys-lfu",
            Self::AllRandom => "allkeys-random",
            Self::VolatileLru => "volatile-lru",
            Self::VolatileLfu => "volatile-lfu",
            Self::VolatileRandom => "volatile-random",
            Self::VolatileTtl => "volatile-ttl",
        }
    }

    /// Whether anything is evicted.
    #[inline]
    pub const fn evicts(self) -> bool {
        !matches!(self, Self::Refuse)
    }

    /// Whether it goes by how often entries are used.
    #[inline]
    pub const fn counts_uses(self) -> bool {
        matches!(self, Self::AllLru | Self::AllLfu | Self::VolatileLru | Self::VolatileLfu)
    }

    /// The policy that evicts the same kind of entries, whether they are used or not.
    #[must_use]
    pub const fn ignoring_uses(self) -> Self {
        match self {
            Self::AllLru | Self::AllLfu => Self::AllRandom,
            Self::VolatileLru | Self::VolatileLfu => Self::VolatileRandom,
            other => other,
        }
    }

    /// Whether people expect it to tell how often a key was used.
    pub const fn tells_uses(self) -> bool {
        matches!(self, Self::AllLfu | Self::VolatileLfu)
    }

    /// Whether it leaves alone what never ends.
    #[inline]
    pub const fn is_volatile(self) -> bool {
        matches!(
            self,
            Self::VolatileLru | Self::VolatileLfu | Self::VolatileRandom | Self::VolatileTtl
        )
    }
}

impl FromStr for Policy {
    type Err = &'static str;

    /// In capitals or not, as Redis reads it.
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
    fn every_policy_is_read_by_its_name_in_any_letters() {
        for policy in Policy::ALL {
            assert_eq!(policy.to_string().parse(), Ok(policy));
            assert_eq!(policy.name().to_uppercase().parse(), Ok(policy));
        }
        assert!("lru".parse::<Policy>().unwrap_err().contains("volatile-ttl"));
    }
}
