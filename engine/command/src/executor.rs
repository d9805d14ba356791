//! What executes a command: the column of the command table that a shard dispatches on.

use crate::acl::AclCommand;
use crate::function::FunctionCommand;
use crate::pubsub::MessagingCommand;
use crate::sentinel::SentinelCommand;
use crate::server::ServerCommand;
use crate::spec::{Command, Handler, Merge, ScriptCommand, ScriptGivenBy, SessionCommand, Sweep};

/// What executes a command.
#[derive(Clone, Copy, Debug)]
pub enum Executor {
    /// A handler, at the leader of the keys' slot. Keys in several slots get CROSSSLOT, unless
    /// `combine::gathering` supports the command.
    Slot(Handler),
    /// A handler, once for each slot of the keys. The replies are merged.
    Split(Handler, Merge),
    /// Like [`Self::Slot`], but never on the fast path: the command may also access another
    /// database in that slot, or the keys that the patterns of SORT name.
    Across(Handler),
    /// Every slot, for a whole-keyspace command.
    Sweep(Sweep),
    /// A script or a function: in the slot of its declared keys, or else of the first key that it
    /// uses.
    Script(ScriptGivenBy),
    /// The script cache: a subcommand of SCRIPT other than SHOW.
    ScriptCache(ScriptCommand),
    /// The script cache: SCRIPT SHOW.
    ScriptShow,
    /// The function libraries: a subcommand of FUNCTION.
    Function(FunctionCommand),
    /// The client's shard, with its subscriptions, tracked keys and blocked clients.
    Messaging(MessagingCommand),
    /// The client's shard, for a command about the connection or the node.
    Session(SessionCommand),
    /// The client's shard, for a command that administers the node or the cluster.
    Server(ServerCommand),
    /// The client's shard, from its view of the members: ROLE or a subcommand of SENTINEL.
    Sentinel(SentinelCommand),
    /// The client's shard, with its copy of the users: a subcommand of ACL.
    Acl(AclCommand),
    /// The one of these subcommands that the first argument names. Only COMMAND can be called
    /// without one.
    Container(&'static [Command]),
}

impl Executor {
    /// Whether the client's shard answers from the state of the connection, node or cluster.
    pub const fn is_at_client(self) -> bool {
        use Executor::{Acl, Messaging, Sentinel, Server, Session};
        matches!(self, Session(_) | Messaging(_) | Server(_) | Sentinel(_) | Acl(_))
    }
}
