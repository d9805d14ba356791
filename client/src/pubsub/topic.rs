//! The subject of a subscription.

/// A channel, or a pattern of channels. Channels belong to no database.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[non_exhaustive]
pub enum Topic {
    /// The channel of this name.
    Channel(Vec<u8>),
    /// Every channel that matches this glob pattern, as in `PSUBSCRIBE`.
    Pattern(Vec<u8>),
}

impl Topic {
    /// The channel name or the pattern.
    pub fn name(&self) -> &[u8] {
        let (Self::Channel(name) | Self::Pattern(name)) = self;
        name
    }

    /// `SUBSCRIBE name` or `PSUBSCRIBE pattern`. It has exactly one reply.
    pub fn subscribe_command(&self) -> [&[u8]; 2] {
        match self {
            Self::Channel(name) => [b"SUBSCRIBE", name],
            Self::Pattern(pattern) => [b"PSUBSCRIBE", pattern],
        }
    }

    /// The Redis command that unsubscribes. It has exactly one reply.
    pub fn unsubscribe_command(&self) -> [&[u8]; 2] {
        match self {
            Self::Channel(name) => [b"UNSUBSCRIBE", name],
            Self::Pattern(pattern) => [b"PUNSUBSCRIBE", pattern],
        }
    }
}
