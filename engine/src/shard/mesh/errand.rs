//! Questions to a shard as such, which every shard of a node is asked for one command.

use std::sync::Arc;

use piccolo_schema::time::Moment;
use piccolo_schema::watch::Poll;

use crate::command::script::texts::Name;
use crate::measures::calls::CallResult;
use crate::shard::context::settings::Setting;

/// A question to a shard as such.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Errand {
    /// Lines of CLIENT LIST for its connections: all, or those of these ids.
    ListClients(Option<Vec<u64>>),
    /// End the connections that match; how many did.
    KillClients(Filter),
    /// Let the commands of its clients wait, all or those that write.
    PauseClients {
        /// Until when, in this node's time.
        until: Moment,
        /// Whether commands that only read wait, too.
        all: bool,
    },
    /// End that.
    UnpauseClients,
    /// Change settings.
    Change(Vec<Setting>),
    /// Measure the memory of the node, and evict if it is short: the sender does not.
    Evict,
    /// INFO counts from these.
    CountFrom(Baseline),
    /// At most so many of the latest entries of its slow log.
    Slowlog(usize),
    /// The number of entries of its slow log.
    SlowlogLength,
    /// Forget its slow log.
    SlowlogReset,
    /// Know a script by its name.
    RememberScript(Name, Arc<[u8]>),
    /// Know none.
    ForgetScripts,
    /// Its news for a watcher, as a frame.
    Poll(Poll),
}

/// Which connections CLIENT KILL means: those that match everything stated.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Filter {
    pub(crate) id: Option<u64>,
    /// Of the client, and of this node.
    pub(crate) address: Option<String>,
    pub(crate) local: Option<String>,
    /// It means clients of a type of which there are none.
    pub(crate) nobody: bool,
    /// The connection of this id is spared.
    pub(crate) spare: Option<u64>,
}

/// Where the counts of INFO stood once. Shards themselves count on: others look at their counts.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Baseline {
    /// In the order in which INFO tells them; none if all stood at zero.
    pub(crate) counts: Vec<u64>,
    /// By number of the command and [`CallResult`]; none if all stood at zero.
    pub(crate) calls: Vec<[u64; CallResult::ALL.len()]>,
}
