//! The rows of FCALL and FUNCTION.

use piccolo_schema::features::FUNCTIONS;

use crate::row::{CONTAINER, Row, commands, tip};
use crate::spec::Place::{self, Script, Session};
use crate::spec::ScriptGivenBy::Text;
use crate::spec::{Command, ScriptCommand, SessionCommand};

/// The subcommands are dispatched with those of SCRIPT, and told apart by [`Command::function`].
const PLACE: Place = Place::Texts(ScriptCommand::Load);
const CHANGE_TIPS: &[&str] = &[tip::ALL_SHARDS, tip::ALL_SUCCEEDED];

pub(crate) const ROWS: &[Row] = commands! {
    "fcall" -3 [SCRIPT MAY_WRITE] (0 0 0) Scripting "7.0.0" Script(Text),
        "Call a function",
        requires: FUNCTIONS,
        note: "See [functions](functions.md).";
    "fcall_ro" -3 [SCRIPT READONLY] (0 0 0) Scripting "7.0.0" Script(Text),
        "Call a read-only function",
        requires: FUNCTIONS;
    "function" -2 [] (0 0 0) Scripting "7.0.0" CONTAINER,
        "A container for commands about function libraries",
        subcommands: FUNCTION, help: HELP;
};

const FUNCTION: &[Row] = commands! {
    requires FUNCTIONS;
    "function|delete" 3 [WRITE NOSCRIPT] (0 0 0) Scripting "7.0.0" PLACE,
        "Delete a library",
        function: Some(FunctionCommand::Delete), tips: CHANGE_TIPS,
        note: "Whole cluster. Inside MULTI, [without commands on keys](functions.md#transactions).";
    "function|dump" 2 [NOSCRIPT] (0 0 0) Scripting "7.0.0" PLACE,
        "Serialize all libraries",
        function: Some(FunctionCommand::Dump);
    "function|flush" -2 [WRITE NOSCRIPT] (0 0 0) Scripting "7.0.0" PLACE,
        "Delete all libraries",
        function: Some(FunctionCommand::Flush), tips: CHANGE_TIPS,
        note: "Whole cluster. Inside MULTI, [without commands on keys](functions.md#transactions).";
    "function|help" 2 [LOADING STALE UNLISTED] (0 0 0) Scripting "7.0.0"
        Session(SessionCommand::Help),
        "Show helpful text about the subcommands";
    "function|kill" 2 [NOSCRIPT NOQUEUE] (0 0 0) Scripting "7.0.0" PLACE,
        "Abort the functions running on this node and roll back their writes",
        function: Some(FunctionCommand::Kill), tips: &[tip::ALL_SHARDS, tip::ONE_SUCCEEDED],
        note: "Works only if it arrives on a shard that is not running a script.";
    "function|list" -2 [NOSCRIPT] (0 0 0) Scripting "7.0.0" PLACE,
        "List the libraries and their functions",
        function: Some(FunctionCommand::List), tips: &[tip::UNORDERED];
    "function|load" -3 [WRITE DENYOOM NOSCRIPT] (0 0 0) Scripting "7.0.0" PLACE,
        "Add or replace a library",
        function: Some(FunctionCommand::Load), tips: CHANGE_TIPS,
        note: "Whole cluster. Inside MULTI, [without commands on keys](functions.md#transactions).";
    "function|restore" -3 [WRITE DENYOOM NOSCRIPT] (0 0 0) Scripting "7.0.0" PLACE,
        "Load the libraries of a dump",
        function: Some(FunctionCommand::Restore), tips: CHANGE_TIPS,
        note: "Whole cluster. Inside MULTI, [without commands on keys](functions.md#transactions).";
    "function|stats" 2 [NOSCRIPT] (0 0 0) Scripting "7.0.0" PLACE,
        "Count the libraries, and show a function that is running on this node",
        function: Some(FunctionCommand::Stats),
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
    /// Which subcommand of FUNCTION this is. It takes precedence over the command's [`Place`].
    pub fn function(&self) -> Option<FunctionCommand> {
        self.row().function
    }

    /// Whether this is FUNCTION LOAD, DELETE, FLUSH or RESTORE.
    pub fn changes_libraries(&self) -> bool {
        matches!(self.place, Place::Texts(_)) && self.is_write() && self.function().is_some()
    }

    /// Whether this is SCRIPT SHOW. It takes precedence over the command's [`Place`].
    pub fn shows_script(&self) -> bool {
        self.row().shows_script
    }

    /// Whether this is FCALL or `FCALL_RO`.
    pub fn calls_function(&self) -> bool {
        matches!(self.place, Script(_)) && self.requires() & FUNCTIONS != 0
    }
}
