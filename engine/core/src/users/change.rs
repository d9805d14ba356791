//! A change of users: its effect on a table, and its record in the audit log.

use std::collections::BTreeSet;

use piccolo_command::acl::audit::{Actor, Audit};
use piccolo_command::acl::file::{self, AclFile};
use piccolo_command::acl::{DEFAULT_USER, Passwords, RuleDefaults, User, redact_rule};

use super::file_history::Source;
use super::table::Users;
use crate::register::{Origin, Outcome, Version};

/// A change of a table.
pub(crate) enum Change {
    SetUser {
        name: Vec<u8>,
        rules: Vec<Vec<u8>>,
        defaults: RuleDefaults,
    },
    DelUsers(BTreeSet<Vec<u8>>),
    /// Replaces all users with those of this node's ACL file.
    Load(AclFile),
    /// The same at startup, where the file may only be remembered.
    Startup(AclFile),
    /// As `Startup`, for a watched file.
    Watched(AclFile),
    /// Remembers the file that ACL SAVE is about to write. Otherwise the node would load that file
    /// at its next start, and undo all later changes.
    Save {
        text: Vec<u8>,
        /// The `requirepass` that the file has. The table gets it too, as no start loads the file.
        node_passwords: Option<Passwords>,
    },
}

/// Shows no password.
impl std::fmt::Debug for Change {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.audit_event().0)
    }
}

impl Change {
    /// After an error, `table` must be discarded.
    pub(super) fn apply(&self, table: &mut Users, version: Version, node: &str) -> Outcome {
        match self {
            Self::SetUser { name, rules, defaults } => {
                let old = table.user(name).map(|user| User::clone(user));
                let user = old.unwrap_or_else(|| User::new(name, defaults));
                let user = user.with_rules(rules.iter().map(Vec::as_slice), defaults);
                table.put(user.map_err(|error| format!("ERR {error}"))?, version);
            }
            Self::DelUsers(names) if names.contains(DEFAULT_USER) => {
                return Err("ERR The 'default' user cannot be removed".to_owned());
            }
            Self::DelUsers(names) => {
                let count = table.users().len();
                table.retain(|name| !names.contains(name));
                return Ok(Some(count - table.users().len()));
            }
            Self::Load(file) | Self::Startup(file) | Self::Watched(file) => {
                if !self.only_remembers_file(table, node) {
                    replace_users(table, &file.users, version);
                    table.files.record(file.digest, Source::Loaded);
                }
                table.files.record(file.digest, Source::Node(node.to_owned()));
                if matches!(self, Self::Watched(_)) {
                    table.files.record(file.digest, Source::Watched(node.to_owned()));
                }
            }
            Self::Save { text, node_passwords } => {
                if let (Some(user), Some(passwords)) = (table.user(DEFAULT_USER), node_passwords) {
                    let mut user = User::clone(user);
                    user.adopt_passwords(passwords);
                    table.put(user, version);
                }
                table.files.record(file::digest(text), Source::Saved);
            }
        }
        let flag =
            if matches!(self, Self::Startup(_) | Self::Watched(_)) { "--aclfile: " } else { "" };
        table.check_size().map(|()| None).map_err(|why| format!("{flag}ERR {why}"))
    }

    /// Whether this is a file at the start of `node` that changes no user.
    pub(super) fn only_remembers_file(&self, table: &Users, node: &str) -> bool {
        matches!(self, Self::Startup(file) | Self::Watched(file)
            if !table.files.loads_at_startup(file.digest, node))
    }

    /// Writes the change to the audit log. It has no origin if the node makes it at startup.
    pub(super) fn record(&self, audit: &Audit, origin: Option<&Origin>) {
        let (name, detail) = self.audit_event();
        let user = origin.map_or(&[][..], |it| &it.login);
        audit.record(name, Actor { user, address: origin.map(|it| it.address) }, &detail);
    }

    fn audit_event(&self) -> (&'static str, Vec<u8>) {
        let (name, words): (_, Vec<&[u8]>) = match self {
            Self::SetUser { name, rules, .. } => {
                let rules = rules.iter().map(|rule| redact_rule(rule));
                ("acl-setuser", std::iter::once(&name[..]).chain(rules).collect())
            }
            Self::DelUsers(names) => ("acl-deluser", names.iter().map(Vec::as_slice).collect()),
            Self::Load(file) | Self::Startup(file) | Self::Watched(file) => {
                ("acl-load", file.users.iter().map(User::name).collect())
            }
            Self::Save { .. } => ("acl-save", Vec::new()),
        };
        (name, words.join(&b' '))
    }
}

/// Makes `users`, which are sorted by name, the only users. Without a default user among them, that
/// user gets its initial rules.
pub(super) fn replace_users(table: &mut Users, users: &[User], version: Version) {
    table.retain(|name| users.binary_search_by_key(&name, User::name).is_ok());
    table.put(User::initial_default(), version);
    for user in users {
        table.put(user.clone(), version);
    }
}
