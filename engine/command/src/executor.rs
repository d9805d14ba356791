//! What executes a command: the column of the command table that a shard dispatches on.

use crate::acl::AclCommand;
use crate::function::FunctionCommand;
use crate::pubsub::MessagingCommand;
use crate::sentinel::SentinelCommand;
use crate::server::ServerCommand;
use crate::spec::{Handler, Merge, Place, ScriptCommand, ScriptGivenBy, SessionCommand, Sweep};

/// What executes a command. [`Place`] is a coarser view of it.
#[derive(Clone, Copy, Debug)]
pub enum Executor {
    /// A handler, at the leader of the keys' slot: see [`Place::Slot`].
    Slot(Handler),
    /// A handler, once for each slot of the keys: see [`Place::Split`].
    Split(Handler, Merge),
    /// A handler that may access more than the named keys: see [`Place::Across`].
    Across(Handler),
    /// Every slot, for a whole-keyspace command.
    Sweep(Sweep),
    /// A script: EVAL, EVALSHA and their read-only variants.
    Script(ScriptGivenBy),
    /// A function of a library: FCALL and `FCALL_RO`.
    FunctionCall,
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
    /// The subcommand that the first argument names. Only COMMAND can be called without one.
    Container,
}

impl Executor {
    /// The nearest [`Place`]. A container gets its subcommands when the rows are numbered.
    pub(crate) const fn place(self) -> Place {
        match self {
            Self::Slot(handler) => Place::Slot(handler),
            Self::Split(handler, merge) => Place::Split(handler, merge),
            Self::Across(handler) => Place::Across(handler),
            Self::Sweep(sweep) => Place::Sweep(sweep),
            Self::Script(given) => Place::Script(given),
            Self::FunctionCall => Place::Script(ScriptGivenBy::Text),
            Self::ScriptCache(which) => Place::Texts(which),
            Self::ScriptShow => Place::Texts(ScriptCommand::Exists),
            Self::Function(_) => Place::Texts(ScriptCommand::Load),
            Self::Session(which) => Place::Session(which),
            Self::Messaging(_) | Self::Server(_) | Self::Sentinel(_) | Self::Acl(_) => {
                Place::Session(SessionCommand::Client)
            }
            Self::Container => Place::Container(&[]),
        }
    }
}
