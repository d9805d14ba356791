//! The value of `client-output-buffer-limit`.

use std::fmt;
use std::str::FromStr;

use piccolo_schema::limits::VALUE_BYTES_MAX;

use super::StartupSettings;
use super::text::parse_memory_size;

/// Redis' classes of clients.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ClientClass {
    Normal,
    /// A backup, a recorder or a restore.
    Replica,
    Subscriber,
}

/// The limits on the unread bytes of one client. A size of 0 means no limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct OutputLimit {
    pub(crate) hard_bytes: usize,
    pub(crate) soft_bytes: usize,
    /// How long the client may stay at `soft_bytes`.
    pub(crate) soft_seconds: u64,
}

impl OutputLimit {
    /// Redis' default for subscribers.
    pub(crate) const OF_PUSHES: Self =
        Self { hard_bytes: 32 << 20, soft_bytes: 8 << 20, soft_seconds: 60 };

    fn parse(hard: &str, soft: &str, seconds: &str) -> Option<Self> {
        Some(Self {
            hard_bytes: parse_memory_size(hard.as_bytes())?,
            soft_bytes: parse_memory_size(soft.as_bytes())?,
            soft_seconds: seconds.parse().ok()?,
        })
    }
}

/// The limits, by [`ClientClass`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct OutputLimits([OutputLimit; 3]);

impl OutputLimits {
    /// The limit of a class, unless it is the default.
    pub(crate) fn configured(&self, class: ClientClass) -> Option<OutputLimit> {
        Some(self.0[class as usize]).filter(|it| *it != Self::default().0[class as usize])
    }

    /// The longest message that a subscriber may get. It must also fit a frame between nodes.
    pub(crate) fn message_bytes_max(&self) -> usize {
        match self.0[ClientClass::Subscriber as usize].hard_bytes {
            0 => VALUE_BYTES_MAX,
            bytes => bytes.min(VALUE_BYTES_MAX),
        }
    }

    /// Without that of replicas, which many configurations raise for Redis' own replication.
    pub(crate) fn hard_bytes_max(&self) -> usize {
        let hard_bytes = |class: ClientClass| self.0[class as usize].hard_bytes;
        hard_bytes(ClientClass::Normal).max(hard_bytes(ClientClass::Subscriber))
    }
}

impl StartupSettings {
    /// Whether `text` is a valid value for the limits on the output of clients.
    pub fn accepts_output_limits(text: &str) -> bool {
        text.parse::<OutputLimits>().is_ok()
    }
}

impl Default for OutputLimits {
    fn default() -> Self {
        Self([
            OutputLimit { hard_bytes: 0, soft_bytes: 0, soft_seconds: 0 },
            OutputLimit { hard_bytes: 256 << 20, soft_bytes: 64 << 20, soft_seconds: 60 },
            OutputLimit::OF_PUSHES,
        ])
    }
}

/// A class gets its last limit in the text, or else its default. The errors are Redis'.
impl FromStr for OutputLimits {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let words: Vec<&str> = text.split_ascii_whitespace().collect();
        let (classes, []) = words.as_chunks() else {
            return Err("Wrong number of arguments in buffer limit configuration.");
        };
        let mut limits = Self::default();
        for [class, hard, soft, seconds] in classes {
            let class = match class.to_ascii_lowercase().as_str() {
                "normal" => ClientClass::Normal,
                "replica" | "slave" => ClientClass::Replica,
                "pubsub" => ClientClass::Subscriber,
                _ => return Err("Invalid client class specified in buffer limit configuration."),
            };
            limits.0[class as usize] = OutputLimit::parse(hard, soft, seconds).ok_or(
                "Error in hard, soft or soft_seconds setting in buffer limit configuration.",
            )?;
        }
        Ok(limits)
    }
}

impl fmt::Display for OutputLimits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        ["normal", " slave", " pubsub"].iter().zip(&self.0).try_for_each(|(class, it)| {
            write!(f, "{class} {} {} {}", it.hard_bytes, it.soft_bytes, it.soft_seconds)
        })
    }
}
