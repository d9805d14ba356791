//! The rows of ACL. The client's shard executes its subcommands.

use crate::help;
use crate::pubsub::CLIENT_SHARD;
use crate::row::{CONTAINER, Row, commands};
use crate::spec::{Place, SessionCommand};

pub(crate) const ROWS: &[Row] = commands! {
    "acl" -2 [] (0 0 0) Server "6.0.0" CONTAINER,
        "A container for commands about users",
        subcommands: ACL, help: help::ACL;
};

const ACL: &[Row] = commands! {
    "acl|cat" -2 [NOSCRIPT LOADING STALE] (0 0 0) Server "6.0.0" CLIENT_SHARD,
        "List the categories, or the commands of a category",
        acl: Some(AclCommand::Cat);
    "acl|deluser" -3 [ADMIN NOSCRIPT LOADING STALE NOQUEUE] (0 0 0) Server "6.0.0" CLIENT_SHARD,
        "Delete users, and close their connections",
        acl: Some(AclCommand::DelUser),
        note: "Whole cluster.";
    "acl|dryrun" -4 [ADMIN NOSCRIPT LOADING STALE] (0 0 0) Server "7.0.0" CLIENT_SHARD,
        "Check whether a user may run a command",
        acl: Some(AclCommand::DryRun), secrets: &[("dryrun", usize::MAX)];
    "acl|genpass" -2 [NOSCRIPT LOADING STALE] (0 0 0) Server "6.0.0" CLIENT_SHARD,
        "Generate a random password",
        acl: Some(AclCommand::GenPass);
    "acl|getuser" 3 [ADMIN NOSCRIPT LOADING STALE] (0 0 0) Server "6.0.0" CLIENT_SHARD,
        "Return the rules of a user",
        acl: Some(AclCommand::GetUser);
    "acl|help" 2 [LOADING STALE UNLISTED] (0 0 0) Server "6.0.0"
        Place::Session(SessionCommand::Help),
        "Show helpful text about the subcommands";
    "acl|list" 2 [ADMIN NOSCRIPT LOADING STALE] (0 0 0) Server "6.0.0" CLIENT_SHARD,
        "List all users with their rules",
        acl: Some(AclCommand::List);
    "acl|load" 2 [ADMIN NOSCRIPT LOADING STALE NOQUEUE] (0 0 0) Server "6.0.0" CLIENT_SHARD,
        "Replace all users with those of the ACL file",
        acl: Some(AclCommand::Load),
        note: "Reads this node's `--aclfile`, and applies it to the whole cluster.";
    "acl|log" -2 [ADMIN NOSCRIPT LOADING STALE] (0 0 0) Server "6.0.0" CLIENT_SHARD,
        "List or clear the latest failed logins and refused commands",
        acl: Some(AclCommand::Log),
        note: "This node.";
    "acl|save" 2 [ADMIN NOSCRIPT LOADING STALE NOQUEUE] (0 0 0) Server "6.0.0" CLIENT_SHARD,
        "Write all users to the ACL file",
        acl: Some(AclCommand::Save),
        note: "Writes this node's `--aclfile`.";
    "acl|setuser" -3 [ADMIN NOSCRIPT LOADING STALE NOQUEUE] (0 0 0) Server "6.0.0" CLIENT_SHARD,
        "Create or change a user",
        acl: Some(AclCommand::SetUser), secrets: &[("setuser", usize::MAX)],
        note: "Whole cluster. See [users](users.md).";
    "acl|users" 2 [ADMIN NOSCRIPT LOADING STALE] (0 0 0) Server "6.0.0" CLIENT_SHARD,
        "List the names of all users",
        acl: Some(AclCommand::Users);
    "acl|whoami" 2 [NOSCRIPT LOADING STALE] (0 0 0) Server "6.0.0" CLIENT_SHARD,
        "Return the user of the connection",
        acl: Some(AclCommand::WhoAmI);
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
