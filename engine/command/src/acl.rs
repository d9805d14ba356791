//! Redis' access control lists (ACL): users, their rules, and the check of a command against them.
//!
//! A [`User`] has passwords and one or more selectors. A command is allowed if one selector allows
//! its name, all its keys and all its channels. `docs/internals/cluster-state.md` explains how
//! nodes share the users.

pub mod audit;
mod command_rules;
mod denial;
mod equivalents;
pub mod file;
pub(crate) mod key_access;
mod password;
pub mod replies;
mod rows;
mod selector;
#[cfg(test)]
mod tests;
mod user;

pub use denial::{Denial, DenialReason};
pub use equivalents::{depends_on_arguments, ignores_type};
pub use key_access::Access;
pub use password::{Passwords, Sha256};
pub use rows::AclCommand;
pub(crate) use rows::ROWS;
pub use user::{DEFAULT_USER, RuleDefaults, User, UserError, redact_rule};

/// Why a rule is invalid, in the words of Redis.
#[expect(missing_docs, reason = "the messages describe them")]
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RuleError {
    #[error("Syntax error")]
    Syntax,
    #[error("Unknown command or category name in ACL")]
    UnknownCommand,
    #[error("Allowing first-arg of a subcommand is not supported")]
    ArgumentOfSubcommand,
    #[error(
        "Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not \
         have any effect. Try 'resetkeys' to start with an empty list of patterns"
    )]
    PatternAfterAllKeys,
    #[error(
        "Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and does \
         not have any effect. Try 'resetchannels' to start with an empty list of channels"
    )]
    PatternAfterAllChannels,
    #[error("The password you are trying to remove from the user does not exist")]
    NoSuchPassword,
    #[error(
        "The password hash must be exactly 64 characters and contain only lowercase hexadecimal \
         characters"
    )]
    InvalidHash,
    #[error("A pattern inside a selector cannot end with ')': write '[)]' instead")]
    ParenthesisInSelector,
}

/// Whether a byte may not be part of a name or a pattern, because it would split a line of rules.
fn is_separator(byte: u8) -> bool {
    matches!(byte, 0 | b'\t'..=b'\r' | b' ')
}

/// The words of a line of rules.
fn words(line: &[u8]) -> impl Iterator<Item = &[u8]> {
    line.split(|byte| is_separator(*byte)).filter(|word| !word.is_empty())
}

/// The start of a client's text, for an error message.
fn quote(text: &[u8]) -> String {
    String::from_utf8_lossy(&text[..text.len().min(128)]).into_owned()
}
