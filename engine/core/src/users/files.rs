//! What the file thread does for the users: it stores the table and the vote in the node's
//! directory, reads and writes the ACL file, and rewrites `redis.conf`.

use std::fmt;
use std::sync::Arc;

use piccolo_command::acl::file::{self, AclFile};
use piccolo_command::acl::{Passwords, RuleDefaults, Sha256};

use super::change::replace_users;
use super::{Change, SharedUsers, UserTable, Users, Vote, lock};
use crate::directives::RunningConfig;
use crate::register::{LARGE_CHANGES_MAX, Origin, Replica, Table, Value, Version};

const NO_ACL_FILE_ERROR: &str = "ERR This Redis instance is not configured to use an ACL file. \
    Start the node with --aclfile. A node with a directory stores its users there anyway.";

/// What a watched file without users stands for. The Helm chart writes the same words when its last
/// user is removed, so going from one form to the other is no change.
const ONLY_DEFAULT_USER: &[u8] = b"user default on requirepass ~* &* +@all";

/// The files of a node.
pub struct UserFiles {
    /// The path of `--aclfile`, for messages.
    pub acl_file: Option<String>,
    /// Wakes the file thread.
    pub wake: Box<dyn Fn() + Send + Sync>,
}

impl fmt::Debug for UserFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UserFiles").field("acl_file", &self.acl_file).finish_non_exhaustive()
    }
}

/// An ACL LOAD, ACL SAVE or CONFIG REWRITE that waits for the file thread.
#[derive(Debug)]
pub struct AclFileRequest {
    origin: Origin,
    operation: FileOperation,
}

#[derive(Debug)]
pub(super) enum FileOperation {
    Read(RuleDefaults),
    Write(Vec<u8>),
    RewriteConfig(RunningConfig),
}

impl AclFileRequest {
    /// What to save, if this is a CONFIG REWRITE.
    pub fn running_config(&self) -> Option<&RunningConfig> {
        if let FileOperation::RewriteConfig(running) = &self.operation {
            Some(running)
        } else {
            None
        }
    }

    /// What ACL SAVE writes; `None` for ACL LOAD.
    pub fn text_to_write(&self) -> Option<&[u8]> {
        match &self.operation {
            FileOperation::Read(_) | FileOperation::RewriteConfig(_) => None,
            FileOperation::Write(text) => Some(text),
        }
    }
}

/// At startup.
impl SharedUsers {
    /// Connects the file thread. Only the first call has an effect.
    pub fn set_files(&self, files: UserFiles) {
        self.files.get_or_init(|| files);
    }

    /// Sets the table that the node's directory has. From now on, a table is durable on this node
    /// only after [`Self::on_stored`].
    pub fn restore(&self, table: UserTable) {
        self.with_replica(|replica| replica.restore(table.into()));
    }

    /// Sets the vote from the node's directory, after [`Self::restore`]. From now on, the node's
    /// promises count only after [`Self::on_vote_stored`].
    pub fn restore_vote(&self, vote: Option<Vote>) {
        self.with_replica(|replica| replica.restore_vote(vote));
    }

    /// Sets the `text` of `--aclfile`, after [`Self::restore`]. The node loads it into the cluster
    /// if it is new or edited. An empty file awaits ACL SAVE or was truncated, and changes nothing.
    ///
    /// # Errors
    ///
    /// The file has a mistake, or too many users.
    pub fn load_at_startup(&self, text: &[u8]) -> Result<(), String> {
        let file = file::parse(text, &RuleDefaults::default()).map_err(|why| why.to_string())?;
        if file.users.is_empty() {
            return Ok(());
        }
        Ok(self.with_replica(|replica| replica.load_at_startup(file))?)
    }
}

/// For the file thread.
impl SharedUsers {
    /// The table that belongs in the node's directory, if any, and whether it is stored already.
    pub fn table_to_store(&self) -> Option<(Arc<UserTable>, bool)> {
        lock(&self.replica).table_to_store()
    }

    /// Reports that `table` is durable.
    pub fn on_stored(&self, table: &UserTable) {
        lock(&self.replica).stored_version = Some(table.version());
    }

    /// The vote that belongs in the node's directory, if any, and whether it is stored already.
    pub fn vote_to_store(&self) -> Option<(Vote, bool)> {
        let replica = lock(&self.replica);
        replica.vote().map(|vote| (vote, replica.stored_vote == Some(vote)))
    }

    /// Reports that `vote` is durable.
    pub fn on_vote_stored(&self, vote: Vote) {
        lock(&self.replica).stored_vote = Some(vote);
    }

    /// Loads the edited `text` of a watched ACL file, as a restart would. Returns false if the
    /// caller must repeat the call later.
    ///
    /// A file without users counts only once the table shows that this node has watched another.
    /// So a file that was always empty neither creates a table nor undoes ACL SETUSER.
    ///
    /// # Errors
    ///
    /// The file has a mistake.
    pub fn reload(&self, text: &[u8]) -> Result<bool, String> {
        let parse = |it| file::parse(it, &RuleDefaults::default()).map_err(|why| why.to_string());
        let mut file = parse(text)?;
        if file.users.is_empty() {
            file = parse(ONLY_DEFAULT_USER)?;
            if lock(&self.replica).watched_file().is_none_or(|known| known == file.digest) {
                return Ok(false);
            }
        }
        Ok(self.with_replica(|replica| replica.reload(file)))
    }

    /// The oldest request for the ACL file.
    pub fn take_acl_file_request(&self) -> Option<AclFileRequest> {
        lock(&self.replica).local.acl_file_requests.pop_front()
    }

    /// Continues a request with the text that was read, if any, or with why the request has failed.
    pub fn finish_acl_file_request(&self, request: AclFileRequest, text: Result<Vec<u8>, String>) {
        let AclFileRequest { origin, operation } = request;
        let effect = match operation {
            FileOperation::Read(_) => "No user was changed",
            FileOperation::Write(_) => "The file was not saved",
            FileOperation::RewriteConfig(_) => {
                let outcome = text.map_err(|why| format!("ERR Rewriting config file: {why}"));
                return self.with_replica(|replica| replica.finish(&origin, outcome.map(|_| None)));
            }
        };
        let loaded = text.and_then(|text| match operation {
            FileOperation::Read(defaults) => {
                let file = file::parse(&text, &defaults).map_err(|why| why.to_string())?;
                if file.users.is_empty() {
                    Err("the file has no user".into())
                } else {
                    Ok(Some(file))
                }
            }
            FileOperation::Write(_) | FileOperation::RewriteConfig(_) => Ok(None),
        });
        self.with_replica(|replica| match loaded {
            Ok(Some(file)) => replica.propose(Change::Load(file), origin),
            Ok(None) => replica.finish(&origin, Ok(None)),
            Err(why) => {
                let path = self.acl_file().unwrap_or_default();
                replica.finish(&origin, Err(format!("ERR {path}: {why}. {effect}.")));
            }
        });
    }
}

/// For the shards.
impl SharedUsers {
    pub(crate) fn wake_file_thread(&self) {
        self.files.get().inspect(|files| (files.wake)());
    }

    pub(crate) fn acl_file(&self) -> Option<&str> {
        self.files.get()?.acl_file.as_deref()
    }

    /// ACL LOAD: the file thread reads the file, and then proposes its users.
    pub(crate) fn load(&self, origin: Origin, defaults: RuleDefaults) -> Result<(), &'static str> {
        self.acl_file().ok_or(NO_ACL_FILE_ERROR)?;
        self.with_replica(|it| it.request_acl_file(origin, FileOperation::Read(defaults)));
        Ok(())
    }

    /// CONFIG REWRITE: the file thread edits the file.
    pub(crate) fn rewrite_config(&self, origin: Origin, running: RunningConfig) {
        self.with_replica(|it| it.request_acl_file(origin, FileOperation::RewriteConfig(running)));
    }

    /// ACL SAVE: the cluster remembers the file, and then the file thread writes it.
    pub(crate) fn save(
        &self,
        origin: Origin,
        node_passwords: Option<Passwords>,
    ) -> Result<(), &'static str> {
        self.acl_file().ok_or(NO_ACL_FILE_ERROR)?;
        let text = self.current().to_acl_file(node_passwords.as_ref());
        let change = Change::Save { text, node_passwords };
        self.with_replica(|replica| replica.propose(change, origin));
        Ok(())
    }
}

impl Replica<Users> {
    /// Queues the users of `--aclfile`. Until the cluster has a table, they apply on this node.
    pub(crate) fn load_at_startup(&mut self, file: AclFile) -> Result<(), &'static str> {
        let mut users = Users::default();
        replace_users(&mut users, &file.users, Version::default());
        users.check_size()?;
        if !self.table.is_replicated() {
            self.table = Table::unreplicated(users).into();
        }
        self.propose_unless(Change::Startup(file), |_| false);
        Ok(())
    }

    /// Queues an edited `--aclfile`. Returns false while its earlier contents are still queued.
    pub(crate) fn reload(&mut self, file: AclFile) -> bool {
        self.propose_unless(Change::Watched(file), |it| matches!(it, Change::Watched(_)))
    }

    /// The digest of the watched ACL file that the table records for this node.
    pub(crate) fn watched_file(&self) -> Option<Sha256> {
        self.table.files.watched_file_of(self.own_name())
    }

    pub(super) fn request_acl_file(&mut self, origin: Origin, operation: FileOperation) {
        if self.local.acl_file_requests.len() >= LARGE_CHANGES_MAX {
            return self.finish(&origin, Err(Users::ERRORS.busy.to_owned()));
        }
        self.local.acl_file_requests.push_back(AclFileRequest { origin, operation });
    }
}
