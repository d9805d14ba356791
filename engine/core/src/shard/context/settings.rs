//! Settings that an operator gives at startup or changes at run time.

pub(crate) mod compared;
pub(crate) mod output_limits;
pub(crate) mod redis;
pub(crate) mod storable;
#[cfg(test)]
mod tests;
pub(crate) mod text;
mod values;

use std::fmt;
use std::str::FromStr;

pub use values::StartupSettings;
pub(crate) use values::{Setting, Settings};

/// The name by which Sentinel clients ask for the master, as in Redis' example configuration.
pub const DEFAULT_SENTINEL_NAME: &str = "mymaster";

/// Settings of the client listeners, which CONFIG reports and checks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ListenerSettings {
    /// The maximum number of client connections.
    pub clients_max: u32,
    /// Whether the listeners are reachable from other machines.
    pub open: bool,
}

impl Default for ListenerSettings {
    fn default() -> Self {
        Self { clients_max: 10_000, open: false }
    }
}

/// When a write is acknowledged to its client.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Acks {
    /// Once a majority of the replicas holds it, so that no single crash loses it.
    #[default]
    Majority,
    /// As soon as the leader has applied it. A crash in the next few milliseconds may lose it.
    Leader,
}

/// Which commands of a pipeline take effect in order although they are in different slots.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum PipelineOrder {
    /// No commands on single slots, as in Redis Cluster.
    Slot,
    /// Those that may take a lock, release one, or publish a result.
    #[default]
    AcquireRelease,
    /// All commands.
    Strict,
}

/// Which commands with keys in several slots run as one transaction. WATCH, scripts, and commands
/// such as RENAME always do.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Atomicity {
    /// Also MGET, MSET, DEL, EXISTS and the set operations.
    All,
    /// Also any MULTI.
    #[default]
    Multi,
    /// No others: a MULTI without WATCH runs slot by slot, like a pipeline.
    Watch,
}

/// Whether leaders may gather on one node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum LeaderPlacement {
    /// They gather while that saves round trips, and the node has CPU time to spare.
    #[default]
    Auto,
    /// They stay spread over all nodes.
    Spread,
}

/// How a new cluster places replicas.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum PlacementMode {
    /// A node shares its slots with its teammates.
    #[default]
    Teams,
    /// A node shares slots with all others.
    Ring,
}

/// Whether clients of other machines are denied while the default user needs no password.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ProtectedMode {
    /// They get the error `DENIED`.
    Yes,
    /// They are admitted.
    No,
}

/// Implements `FromStr` and `Display` from the words of an enum, their comparison, and the error.
macro_rules! spelled {
    ($($Type:ty { $($Variant:ident = $word:literal),+ } $is_equal:ident, $error:literal;)*) => {$(
        impl FromStr for $Type {
            type Err = &'static str;

            fn from_str(text: &str) -> Result<Self, Self::Err> {
                $(if text.$is_equal($word) { Ok(Self::$Variant) } else)+ { Err($error) }
            }
        }

        impl fmt::Display for $Type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(match self { $(Self::$Variant => $word),+ })
            }
        }
    )*};
}

spelled! {
    Acks { Majority = "majority", Leader = "leader" }
        eq, "write majority or leader, such as majority";
    PipelineOrder { Slot = "slot", AcquireRelease = "acquire-release", Strict = "strict" }
        eq_ignore_ascii_case, "write acquire-release, strict or slot, such as strict";
    Atomicity { All = "all", Multi = "multi", Watch = "watch" }
        eq_ignore_ascii_case, "write all, multi or watch, such as multi";
    LeaderPlacement { Auto = "auto", Spread = "spread" }
        eq_ignore_ascii_case, "write auto or spread, such as spread";
    PlacementMode { Teams = "teams", Ring = "ring" }
        eq_ignore_ascii_case, "write teams or ring, such as ring";
    ProtectedMode { Yes = "yes", No = "no" } eq_ignore_ascii_case, "write yes or no, such as yes";
}
