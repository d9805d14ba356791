//! The users as the value of a [register](crate::register).

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use piccolo_command::acl::audit::Audit;
use piccolo_command::acl::{DEFAULT_USER, Passwords, Sha256, User};

use super::Change;
use super::file_history::{FileHistory, Source};
use super::files::{AclFileRequest, FileOperation};
use crate::register::table::{parse_number, split_word};
use crate::register::{
    Errors, LeasePolicy, MergePolicy, Origin, Outcome, Replica, Value, Version, VoterPolicy,
};
use crate::shard::protocol::direct::Direct;

/// The most bytes of rules in a table. Every change sends all of them to every node.
pub const TABLE_BYTES_MAX: usize = 4 << 20;

/// Ends the `node` line of a watched file.
const WATCHED_SUFFIX: &str = " (watched)";

const OLD_FILE_WARNING: &str = "--aclfile is not loaded, because the cluster has loaded or saved \
    another file since this one: update the file, or send ACL LOAD to return to it";

/// One user of a table.
#[derive(Debug)]
struct Entry {
    user: Arc<User>,
    /// The counter of the version that created the user. It tells the user from a deleted one of
    /// the same name, even on a node that has missed the deletion.
    incarnation: u64,
    encoded_user: Vec<u8>,
}

/// Where the changes of this node have effects outside of the table.
#[derive(Debug, Default)]
pub(crate) struct Outputs {
    pub(super) audit: Arc<Audit>,
    /// The work for the file thread.
    pub(crate) acl_file_requests: VecDeque<AclFileRequest>,
}

/// All users of a cluster. The default user is always among them.
#[derive(Clone, Debug)]
pub struct Users {
    pub(super) files: FileHistory,
    entries: BTreeMap<Arc<[u8]>, Arc<Entry>>,
}

impl Default for Users {
    fn default() -> Self {
        let mut users = Self { files: FileHistory::default(), entries: BTreeMap::new() };
        users.put(User::initial_default(), Version::default());
        users
    }
}

impl Users {
    /// The user of this name.
    pub(crate) fn user(&self, name: &[u8]) -> Option<&Arc<User>> {
        self.entries.get(name).map(|entry| &entry.user)
    }

    /// All users, sorted by name.
    pub(crate) fn users(&self) -> impl ExactSizeIterator<Item = &Arc<User>> {
        self.entries.values().map(|entry| &entry.user)
    }

    pub(crate) fn incarnation_of(&self, name: &[u8]) -> Option<u64> {
        self.entries.get(name).map(|entry| entry.incarnation)
    }

    /// The users as an ACL file. With `node_passwords`, it has the lines of ACL LIST. Otherwise it
    /// may refer to each node's `requirepass`, by a rule that Redis lacks.
    pub(crate) fn to_acl_file(&self, node_passwords: Option<&Passwords>) -> Vec<u8> {
        let lines = self.entries.values().map(|entry| match node_passwords {
            Some(passwords) => entry.user.line(passwords),
            None => [b"user ", &entry.encoded_user[..]].concat(),
        });
        lines.flat_map(|line| line.into_iter().chain([b'\n'])).collect()
    }

    /// Adds or replaces a user.
    pub(super) fn put(&mut self, user: User, version: Version) {
        let incarnation = self.incarnation_of(user.name()).unwrap_or(version.counter);
        let entry = Entry { incarnation, encoded_user: user.encode(), user: user.into() };
        self.entries.insert(entry.user.name().into(), entry.into());
    }

    /// Removes the users for whose names `is_kept` is false, except the default user.
    pub(super) fn retain(&mut self, is_kept: impl Fn(&[u8]) -> bool) {
        self.entries.retain(|name, _| **name == *DEFAULT_USER || is_kept(name));
    }

    pub(super) fn check_size(&self) -> Result<(), &'static str> {
        let bytes: usize = self.entries.values().map(|entry| entry.encoded_user.len()).sum();
        (bytes <= TABLE_BYTES_MAX)
            .then_some(())
            .ok_or("the rules of all users are limited to 4 MiB")
    }
}

impl Value for Users {
    type Change = Change;
    type Local = Outputs;

    const LEASE: LeasePolicy = LeasePolicy::Serve;
    const VOTERS: VoterPolicy = VoterPolicy::Listed;
    const MERGE: MergePolicy<Self> = MergePolicy::Replace;
    const ERRORS: Errors = Errors {
        busy: "BUSY too many changes of users are waiting. Nothing was changed.",
        no_majority: "CLUSTERDOWN a change of users needs a majority of the voters, and the first \
            change needs all of them, each with a working disk if it has a directory. Nothing was \
            changed; see `piccolo status`.",
        unknown: "UNKNOWN too few members have confirmed the change of users, which may still take \
            effect",
        not_durable: "UNKNOWN the change of users is in force, but too few members have written it \
            to disk: see their logs",
    };
    const FORMAT_NAME: &'static str = "piccolo-users";

    fn message<'a>(report: &'a [&'a [u8]]) -> Direct<'a> {
        Direct::Users { report: report.into() }
    }

    fn encode(&self, history: &[u8], text: &mut Vec<u8>) {
        text.extend(history);
        for (digest, source) in &self.files.0 {
            let line = match source {
                Source::Loaded => format!("file {digest} loaded\n"),
                Source::Saved => format!("file {digest} saved\n"),
                Source::Node(name) => format!("node {digest} {name}\n"),
                Source::Watched(name) => format!("node {digest} {name}{WATCHED_SUFFIX}\n"),
            };
            text.extend(line.bytes());
        }
        for entry in self.entries.values() {
            text.extend_from_slice(format!("user {} ", entry.incarnation).as_bytes());
            text.extend_from_slice(&entry.encoded_user);
            text.push(b'\n');
        }
    }

    fn decode_line(&mut self, [keyword, first, rest]: [&[u8]; 3], known: &Self) -> Option<()> {
        match keyword {
            b"file" | b"node" => {
                let source = match (keyword, rest) {
                    (b"node", name) => {
                        let name = str::from_utf8(name).ok()?;
                        match name.strip_suffix(WATCHED_SUFFIX) {
                            Some(name) => Source::Watched(name.to_owned()),
                            None => Source::Node(name.to_owned()),
                        }
                    }
                    (_, b"loaded") => Source::Loaded,
                    (_, b"saved") => Source::Saved,
                    _ => return None,
                };
                self.files.0.push((Sha256::parse(first)?, source));
            }
            b"user" => {
                let (name, _) = split_word(rest)?;
                let user = match known.entries.get(name).filter(|it| it.encoded_user == rest) {
                    Some(same) => same.user.clone(),
                    None => User::decode(rest)?.into(),
                };
                let (incarnation, encoded_user) = (parse_number(first)?, rest.to_vec());
                self.entries.insert(name.into(), Entry { user, incarnation, encoded_user }.into());
            }
            _ => return None,
        }
        Some(())
    }

    fn entry_count(&self) -> usize {
        self.entries.len()
    }

    fn apply(&mut self, change: &Change, version: Version, node: &str) -> Outcome {
        change.apply(self, version, node)
    }

    /// Skips the file with which `node` has started before. Warns of an outdated file.
    fn skips(&self, change: &Change, node: &str, warnings: &mut Vec<String>) -> bool {
        let (digest, known) = match change {
            Change::Startup(file) => (file.digest, self.files.file_of(node)),
            Change::Watched(file) => (file.digest, self.files.watched_file_of(node)),
            _ => return false,
        };
        if self.files.loads_at_startup(digest, node) {
            return false;
        }
        warnings.extend((!self.files.is_current(digest)).then(|| OLD_FILE_WARNING.to_owned()));
        known == Some(digest)
    }

    fn is_large(change: &Change) -> bool {
        matches!(change, Change::Load(_) | Change::Save { .. })
    }

    fn on_applied(replica: &Replica<Self>, change: &Change, origin: Option<&Origin>) {
        if !change.only_remembers_file(&replica.table, replica.own_name()) {
            change.record(&replica.local.audit, origin);
        }
    }

    fn on_durable(replica: &mut Replica<Self>, change: Change, origin: Origin, outcome: Outcome) {
        match change {
            Change::Save { text, .. } => {
                replica.request_acl_file(origin, FileOperation::Write(text));
            }
            _ => replica.finish(&origin, outcome),
        }
    }
}
