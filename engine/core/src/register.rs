//! A register that every node replicates, and changes by CASPaxos. Its [`Value`] selects the
//! policies. `docs/internals/cluster-state.md` explains the design.

mod cliques;
mod replica;
pub(crate) mod table;
mod value;
mod voter_config;
mod voters;

pub(crate) use cliques::Cliques;
pub(crate) use replica::{LARGE_CHANGES_MAX, Origin, Outcome, Replica};
pub(crate) use table::{Table, Version};
pub(crate) use value::{Errors, LeasePolicy, MergePolicy, Value, VoterPolicy};
pub use voter_config::Vote;
pub(crate) use voter_config::VoterId;
pub(crate) use voters::{MemberView, Presence, Voters};
