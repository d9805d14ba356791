//! Why a user may not run a command, and the errors that say so.

use super::quote;

/// What a user has no permission for. With several selectors, the greatest is reported.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum DenialReason {
    /// The credentials are wrong.
    Auth,
    /// The command itself.
    Command,
    /// One of its keys.
    Key,
    /// One of its channels.
    Channel,
    /// The BY or GET option of SORT, which needs read access to all keys.
    SortOption,
}

impl DenialReason {
    /// The `reason` in ACL LOG.
    pub fn name(self) -> &'static str {
        match self {
            Self::Auth => "auth",
            Self::Command | Self::SortOption => "command",
            Self::Key => "key",
            Self::Channel => "channel",
        }
    }
}

/// A refused command or login.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Denial<'a> {
    /// What kind of permission is missing.
    pub reason: DenialReason,
    /// The argument index of the object, which orders denials with the same reason.
    pub(super) index: usize,
    /// The name of the command, key, channel or option.
    pub object: &'a [u8],
}

impl<'a> Denial<'a> {
    /// A denial of `object`.
    pub fn new(reason: DenialReason, object: &'a [u8]) -> Self {
        Self { reason, index: 0, object }
    }

    /// The error for the client.
    pub fn error(&self, user: &[u8]) -> String {
        let code = if self.reason == DenialReason::SortOption { "ERR" } else { "NOPERM" };
        format!("{code} {}", self.summary(user))
    }

    /// The error for a script's call.
    pub(crate) fn script_error(&self, user: &[u8]) -> String {
        format!("ERR ACL failure in script: {}", self.summary(user))
    }

    /// Why EXEC fails if the user has lost the permission for a queued command.
    pub fn exec_error(&self) -> String {
        let why = match self.reason {
            DenialReason::Auth | DenialReason::Command => "execute the command or subcommand",
            DenialReason::Key | DenialReason::SortOption => "touch the specified keys",
            DenialReason::Channel => "access one of the channels used as arguments",
        };
        format!(
            "NOPERM ACLs rules changed between the moment the transaction was accumulated and the \
             EXEC call. This command is no longer allowed for the following reason: no permission \
             to {why}"
        )
    }

    /// The reply to ACL DRYRUN, which names the object.
    pub(super) fn explanation(&self, user: &[u8]) -> String {
        let (user, object, kind) = (quote(user), quote(self.object), self.reason.name());
        let verb = if self.reason == DenialReason::Command { "run" } else { "access" };
        match self.reason {
            DenialReason::SortOption => {
                format!("{object} denied due to insufficient ACL permissions.")
            }
            _ => format!("User {user} has no permissions to {verb} the '{object}' {kind}"),
        }
    }

    fn summary(&self, user: &[u8]) -> String {
        match self.reason {
            DenialReason::Key | DenialReason::Channel => {
                format!("No permissions to access a {}", self.reason.name())
            }
            _ => self.explanation(user),
        }
    }
}
