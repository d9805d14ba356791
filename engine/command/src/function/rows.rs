//! The rows of FCALL and FUNCTION.

use crate::executor::Executor::{Container, Function, Script, ScriptShow, Session};
use crate::row::{Row, commands, tip};
use crate::spec::Command;
use crate::spec::ScriptGivenBy;
use crate::spec::SessionCommand::Help;
use FunctionCommand::{Delete, Dump, Flush, Kill, List, Load, Restore, Stats};

const CHANGE_TIPS: &[&str] = &[tip::ALL_SHARDS, tip::ALL_SUCCEEDED];

pub(crate) const ROWS: &[Row] = commands! {
    "fcall" -3 [SCRIPT MAY_WRITE] (0 0 0) Scripting "7.0.0" Script(ScriptGivenBy::Function),
        "Call a function",
        note: "See [functions](../applications/scripts.md#functions).";
    "fcall_ro" -3 [SCRIPT READONLY] (0 0 0) Scripting "7.0.0" Script(ScriptGivenBy::Function),
        "Call a read-only function";
    "function" -2 [] (0 0 0) Scripting "7.0.0" Container(&[]),
        "A container for commands about function libraries",
        subcommands: FUNCTION, help: HELP;
};

const FUNCTION: &[Row] = commands! {
    "function|delete" 3 [WRITE NOSCRIPT] (0 0 0) Scripting "7.0.0" Function(Delete),
        "Delete a library",
        tips: CHANGE_TIPS,
        note: "Whole cluster. Inside MULTI, \
            [without commands on keys](../applications/scripts.md#transactions).";
    "function|dump" 2 [NOSCRIPT] (0 0 0) Scripting "7.0.0" Function(Dump),
        "Serialize all libraries";
    "function|flush" -2 [WRITE NOSCRIPT] (0 0 0) Scripting "7.0.0" Function(Flush),
        "Delete all libraries",
        tips: CHANGE_TIPS,
        note: "Whole cluster. Inside MULTI, \
            [without commands on keys](../applications/scripts.md#transactions).";
    "function|help" 2 [LOADING STALE UNLISTED] (0 0 0) Scripting "7.0.0" Session(Help),
        "Show helpful text about the subcommands";
    "function|kill" 2 [NOSCRIPT NOQUEUE] (0 0 0) Scripting "7.0.0" Function(Kill),
        "Abort and roll back the functions on this node, and its clients' functions across slots",
        tips: &[tip::ALL_SHARDS, tip::ONE_SUCCEEDED],
        note: "Works only if it arrives on a shard that is not running a script.";
    "function|list" -2 [NOSCRIPT] (0 0 0) Scripting "7.0.0" Function(List),
        "List the libraries and their functions",
        tips: &[tip::UNORDERED];
    "function|load" -3 [WRITE DENYOOM NOSCRIPT] (0 0 0) Scripting "7.0.0" Function(Load),
        "Add or replace a library",
        tips: CHANGE_TIPS,
        note: "Whole cluster. Inside MULTI, \
            [without commands on keys](../applications/scripts.md#transactions).";
    "function|restore" -3 [WRITE DENYOOM NOSCRIPT] (0 0 0) Scripting "7.0.0" Function(Restore),
        "Load the libraries of a dump",
        tips: CHANGE_TIPS,
        note: "Whole cluster. Inside MULTI, \
            [without commands on keys](../applications/scripts.md#transactions).";
    "function|stats" 2 [NOSCRIPT] (0 0 0) Scripting "7.0.0" Function(Stats),
        "Count the libraries, and show a function that is running on this node",
        tips: &[tip::NONDETERMINISTIC, tip::ALL_SHARDS, tip::SPECIAL_RESPONSE];
};

const HELP: &[&str] = &[
    "DELETE <library>",
    "    Delete a library from the cluster.",
    "DUMP",
    "    Return all libraries as a payload for FUNCTION RESTORE.",
    "FLUSH [ASYNC|SYNC]",
    "    Delete all libraries from the cluster.",
    "KILL",
    "    Abort the functions running on this node's other shards, and roll back their writes.",
    "LIST [LIBRARYNAME <pattern>] [WITHCODE]",
    "    Return the libraries with their functions.",
    "LOAD [REPLACE] <code>",
    "    Load a library for the whole cluster, and return its name.",
    "RESTORE <payload> [APPEND|REPLACE|FLUSH]",
    "    Load the libraries of a dump. REPLACE overwrites libraries; FLUSH first deletes all.",
    "STATS",
    "    Return the numbers of libraries and functions, and a function running on this node.",
];

/// A subcommand of FUNCTION.
#[expect(missing_docs, reason = "each is the subcommand of the same name")]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FunctionCommand {
    Delete,
    Dump,
    Flush,
    Kill,
    List,
    Load,
    Restore,
    Stats,
}

impl Command {
    /// Which subcommand of FUNCTION this is.
    pub fn function(&self) -> Option<FunctionCommand> {
        if let Function(which) = self.executor { Some(which) } else { None }
    }

    /// Whether this is FUNCTION LOAD, DELETE, FLUSH or RESTORE.
    pub fn changes_libraries(&self) -> bool {
        self.is_write() && self.function().is_some()
    }

    /// Whether this is SCRIPT SHOW.
    pub fn shows_script(&self) -> bool {
        matches!(self.executor, ScriptShow)
    }

    /// Whether this is FCALL or `FCALL_RO`.
    pub fn calls_function(&self) -> bool {
        matches!(self.executor, Script(ScriptGivenBy::Function))
    }
}
