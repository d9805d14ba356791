//! The rows of ACL. The client's shard executes its subcommands.

use crate::executor::Executor::{Acl, Container, Session};
use crate::help;
use crate::row::{Row, commands};
use crate::spec::SessionCommand::Help;
use AclCommand::{
    Cat, DelUser, DryRun, GenPass, GetUser, List, Load, Log, Save, SetUser, Users, WhoAmI,
};

pub(crate) const ROWS: &[Row] = commands! {
    "acl" -2 [] (0 0 0) Server "6.0.0" Container(&[]),
        "A container for commands about users",
        subcommands: ACL, help: help::ACL;
};

const ACL: &[Row] = commands! {
    "acl|cat" -2 [NOSCRIPT LOADING STALE] (0 0 0) Server "6.0.0" Acl(Cat),
        "List the categories, or the commands of a category";
    "acl|deluser" -3 [ADMIN NOSCRIPT LOADING STALE NOQUEUE] (0 0 0) Server "6.0.0" Acl(DelUser),
        "Delete users, and close their connections",
        note: "Whole cluster.";
    "acl|dryrun" -4 [ADMIN NOSCRIPT LOADING STALE] (0 0 0) Server "7.0.0" Acl(DryRun),
        "Check whether a user may run a command",
        secrets: &[("dryrun", usize::MAX)];
    "acl|genpass" -2 [NOSCRIPT LOADING STALE] (0 0 0) Server "6.0.0" Acl(GenPass),
        "Generate a random password";
    "acl|getuser" 3 [ADMIN NOSCRIPT LOADING STALE] (0 0 0) Server "6.0.0" Acl(GetUser),
        "Return the rules of a user";
    "acl|help" 2 [LOADING STALE UNLISTED] (0 0 0) Server "6.0.0" Session(Help),
        "Show helpful text about the subcommands";
    "acl|list" 2 [ADMIN NOSCRIPT LOADING STALE] (0 0 0) Server "6.0.0" Acl(List),
        "List all users with their rules";
    "acl|load" 2 [ADMIN NOSCRIPT LOADING STALE NOQUEUE] (0 0 0) Server "6.0.0" Acl(Load),
        "Replace all users with those of the ACL file",
        note: "Reads this node's `--aclfile`, and applies it to the whole cluster.";
    "acl|log" -2 [ADMIN NOSCRIPT LOADING STALE] (0 0 0) Server "6.0.0" Acl(Log),
        "List or clear the latest failed logins and refused commands",
        note: "This node.";
    "acl|save" 2 [ADMIN NOSCRIPT LOADING STALE NOQUEUE] (0 0 0) Server "6.0.0" Acl(Save),
        "Write all users to the ACL file",
        note: "Writes this node's `--aclfile`.";
    "acl|setuser" -3 [ADMIN NOSCRIPT LOADING STALE NOQUEUE] (0 0 0) Server "6.0.0" Acl(SetUser),
        "Create or change a user",
        secrets: &[("setuser", usize::MAX)],
        note: "Whole cluster. See [users](../operations/users.md).";
    "acl|users" 2 [ADMIN NOSCRIPT LOADING STALE] (0 0 0) Server "6.0.0" Acl(Users),
        "List the names of all users";
    "acl|whoami" 2 [NOSCRIPT LOADING STALE] (0 0 0) Server "6.0.0" Acl(WhoAmI),
        "Return the user of the connection";
};

/// A subcommand of ACL.
#[expect(missing_docs, reason = "each is the subcommand of the same name")]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AclCommand {
    Cat,
    DelUser,
    DryRun,
    GenPass,
    GetUser,
    List,
    Load,
    Log,
    Save,
    SetUser,
    Users,
    WhoAmI,
}
