//! What the file thread does for the users: it stores the table in the node's directory, and reads
//! and writes the ACL file.

use std::fmt;
use std::sync::Arc;

use piccolo_command::acl::RuleDefaults;
use piccolo_command::acl::file::{self, FileError};

use super::{Change, Origin, SharedUsers, UserTable, lock};

/// The most requests that wait for the file thread.
const REQUESTS_MAX: usize = 16;

const NO_ACL_FILE_ERROR: &str = "ERR This Redis instance is not configured to use an ACL file. \
    Start the node with --aclfile. A node with a directory stores its users there anyway.";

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

/// An ACL LOAD or ACL SAVE that waits for the file thread.
#[derive(Debug)]
pub struct AclFileRequest {
    /// What ACL SAVE writes; `None` for ACL LOAD.
    pub text_to_write: Option<Vec<u8>>,
    pub(crate) origin: Origin,
    pub(crate) defaults: RuleDefaults,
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
        self.with_replica(|replica| replica.restore(table));
    }

    /// Sets the `text` of `--aclfile`, after [`Self::restore`]. The node loads it into the cluster,
    /// unless the cluster has loaded or saved these users before.
    ///
    /// # Errors
    ///
    /// The file has a mistake.
    pub fn load_at_startup(&self, text: &[u8]) -> Result<(), FileError> {
        let users = file::parse(text, &RuleDefaults::default())?;
        self.with_replica(|replica| replica.load_at_startup(users));
        Ok(())
    }
}

/// For the file thread.
impl SharedUsers {
    /// The table, if the node's directory has an older one.
    pub fn table_to_store(&self) -> Option<Arc<UserTable>> {
        let replica = lock(&self.replica);
        (replica.durable_version() < replica.table.version()).then(|| replica.table.clone())
    }

    /// Reports that `table` is durable.
    pub fn on_stored(&self, table: &UserTable) {
        lock(&self.replica).stored_version = Some(table.version());
    }

    /// The oldest request for the ACL file.
    pub fn take_acl_file_request(&self) -> Option<AclFileRequest> {
        lock(&self.acl_file_requests).pop_front()
    }

    /// Continues a request with the text that the file has now, or with why that is not known.
    pub fn finish_acl_file_request(&self, request: AclFileRequest, text: Result<Vec<u8>, String>) {
        let AclFileRequest { text_to_write, origin, defaults } = request;
        let users = text.and_then(|it| file::parse(&it, &defaults).map_err(|why| why.to_string()));
        self.with_replica(|replica| match (users, text_to_write) {
            (Ok(users), None) => replica.propose(Change::Load(users), origin),
            (Ok(users), Some(_)) => replica.propose(Change::Saved(users), origin),
            (Err(why), _) => {
                let path = self.acl_file().unwrap_or_default();
                replica.finish(&origin, Err(format!("ERR {path}: {why}. No user was changed.")));
            }
        });
    }
}

/// For the shards.
impl SharedUsers {
    pub(crate) fn acl_file(&self) -> Option<&str> {
        self.files.get()?.acl_file.as_deref()
    }

    pub(crate) fn request_acl_file(&self, request: AclFileRequest) -> Result<(), &'static str> {
        let files = self.files.get().filter(|it| it.acl_file.is_some()).ok_or(NO_ACL_FILE_ERROR)?;
        let mut requests = lock(&self.acl_file_requests);
        if requests.len() >= REQUESTS_MAX {
            return Err("BUSY too many commands wait for the ACL file: check its disk");
        }
        requests.push_back(request);
        (files.wake)();
        Ok(())
    }
}
