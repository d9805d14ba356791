//! The cluster's ACL users, as one node has them. `docs/internals/cluster-state.md` explains the
//! design.
//!
//! Every node has a full copy of the [`UserTable`]. The node's threads share it through
//! [`SharedUsers`]: the reactor supplies the members, the shards exchange messages with peers,
//! and a file thread does the disk I/O. A shard takes the lock only on its periodic tick, for a
//! message, and after a change.
//!
//! A second register, in [`SharedSettings`], has the cluster's stored settings.

mod change;
mod file_history;
mod files;
mod member_record;
mod public_table;
mod shared_settings;
mod stored_settings;
mod table;
mod vote;

use std::sync::atomic::Ordering::{Acquire, Release};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use piccolo_command::acl::audit::Audit;
use piccolo_command::acl::{DEFAULT_USER, Passwords, Sha256, User};
use piccolo_schema::time::Moment;

use crate::cache::SharedCache;
pub use crate::register::Vote;
pub use crate::register::table::DecodeError;
use crate::register::{Replica, Table};
pub(crate) use change::Change;
pub use files::{AclFileRequest, UserFiles};
pub(crate) use member_record::{MemberRecord, RecordChange, Stage};
pub use public_table::{SettingsTable, StoredTable, UserTable};
pub use shared_settings::{ChangeRefused, SharedSettings};
pub(crate) use stored_settings::{Assignment, ReadOnlySetting, SettingsChange, StoredSettings};
use table::Outputs;
pub use table::TABLE_BYTES_MAX;
pub(crate) use table::Users;

/// The users of one node, shared by its threads.
#[derive(Debug)]
pub struct SharedUsers {
    /// Refusals and changes, for ACL LOG and the audit log.
    pub audit: Arc<Audit>,
    /// The cluster's stored settings, which share only the file thread with the users.
    pub settings: SharedSettings,
    /// Set with `--cache`. It is here because every driver passes the users to its node.
    pub(crate) cache: OnceLock<Arc<SharedCache>>,
    /// `--cluster-name`, which is here for the same reason.
    cluster_name: OnceLock<String>,
    /// False while the cluster has no users, so that shards have nothing to check.
    is_active: AtomicBool,
    /// Counts the changes of the table and of `has_members`.
    generation: AtomicU64,
    /// A copy of the replica's [`Moment`] of the same name.
    confirmed_until: AtomicU64,
    /// The node's `requirepass`.
    node_passwords: Mutex<Passwords>,
    /// The first `node_passwords`, with which further nodes are probably started too.
    startup_passwords: OnceLock<Passwords>,
    proposed_password: Mutex<Option<Vec<u8>>>,
    /// The default user's passwords in the last replaced table without `nopass`. An idle shard may
    /// never have seen that table.
    former_passwords: Mutex<Passwords>,
    /// `protected-mode` is `yes`.
    is_protected: AtomicBool,
    /// `--requirepass` and `--requirepass-alternate`.
    password_pair: OnceLock<[Sha256; 2]>,
    replica: Mutex<Replica<Users>>,
    files: OnceLock<UserFiles>,
}

/// Why a login to the admin port allows no change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LoginFault {
    /// The user is missing or disabled, or has another password.
    WrongCredentials,
    /// The user may not run CONFIG SET.
    NoPermission,
}

/// The SHA-256 of the default user's passwords on one node.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ComparedPasswords {
    /// Those that it accepts now.
    pub(crate) current: Vec<[u8; 32]>,
    /// The same, and those of its flags and of CONFIG SET, even if a rule has replaced them.
    pub(crate) for_joins: Vec<[u8; 32]>,
}

impl Default for SharedUsers {
    /// The users of a node that is alone, until a [`Node`](crate::node::Node) supplies members.
    fn default() -> Self {
        let audit = Arc::<Audit>::default();
        Self {
            replica: Replica::new(Outputs { audit: audit.clone(), ..Outputs::default() }).into(),
            audit,
            settings: SharedSettings::default(),
            cache: OnceLock::new(),
            cluster_name: OnceLock::new(),
            is_active: false.into(),
            generation: 0.into(),
            confirmed_until: Moment::NEVER.0.into(),
            node_passwords: Mutex::default(),
            startup_passwords: OnceLock::new(),
            proposed_password: Mutex::default(),
            former_passwords: Passwords::Any.into(),
            is_protected: false.into(),
            password_pair: OnceLock::new(),
            files: OnceLock::new(),
        }
    }
}

impl SharedUsers {
    /// Whether a client can log in as some user without knowing a password.
    pub fn allows_anonymous_clients(&self) -> bool {
        self.current().users().any(|user| user.is_enabled() && self.needs_no_password(user))
    }

    /// The same for a client on another machine, which protected mode may deny.
    pub fn allows_anonymous_remote_clients(&self) -> bool {
        let is_denied = self.is_protected.load(Acquire)
            && self.current().user(DEFAULT_USER).is_some_and(|user| self.needs_no_password(user));
        !is_denied && self.allows_anonymous_clients()
    }

    fn needs_no_password(&self, user: &User) -> bool {
        user.needs_no_password(&lock(&self.node_passwords))
    }

    /// Whether the password with which the node was started still logs a client in as `default`.
    pub(crate) fn accepts_startup_password(&self) -> bool {
        let table = self.current();
        let Some(user) = table.user(DEFAULT_USER).filter(|it| it.is_enabled()) else {
            return false;
        };
        let of_node = lock(&self.node_passwords);
        let (accepted, startup) = (user.passwords(&of_node), self.startup_passwords.get());
        let is_accepted = |digest| accepted.digests().any(|it| it == digest);
        accepted.accept(None) || startup.is_none_or(|it| it.digests().any(is_accepted))
    }

    /// Checks a login to the admin port against the latest users that this node knows. An operator
    /// needs that port most while the node cannot confirm them.
    ///
    /// # Errors
    ///
    /// The login is wrong, or its user may not run CONFIG SET.
    pub fn check_administrator(
        &self,
        name: &[u8],
        password: Option<&[u8]>,
    ) -> Result<(), LoginFault> {
        let (table, hash) = (self.current(), password.map(Sha256::of));
        let is_right = |user: &&Arc<User>| {
            user.is_enabled() && user.passwords(&lock(&self.node_passwords)).accept(hash)
        };
        let user = table.user(name).filter(is_right).ok_or(LoginFault::WrongCredentials)?;
        let config = piccolo_command::find_full(b"config|set").expect("it is a command");
        user.check_command(config, b"set").or(Err(LoginFault::NoPermission))
    }

    /// Whether the node has a password, or the cluster has users.
    pub fn restricts_clients(&self) -> bool {
        *lock(&self.node_passwords) != Passwords::Any || self.is_active()
    }

    /// Also accepts `alternate` while the node's `requirepass` is `password`. Call it once, before
    /// the shards start.
    pub fn set_alternate_password(&self, password: &[u8], alternate: &[u8]) {
        if password != alternate {
            self.password_pair.get_or_init(|| [password, alternate].map(Sha256::of));
        }
    }

    /// Records `--cluster-name`. Call it once, before the shards start.
    pub fn set_cluster_name(&self, name: &str) {
        self.cluster_name.get_or_init(|| name.to_owned());
    }

    /// The node's `--cluster-name`, if it has one.
    pub fn cluster_name(&self) -> Option<&str> {
        self.cluster_name.get().map(String::as_str)
    }

    /// The number of users, including the default user.
    pub fn count(&self) -> usize {
        self.current().users().len()
    }

    pub(crate) fn current(&self) -> Arc<Table<Users>> {
        lock(&self.replica).table.clone()
    }

    /// Until when the node may serve clients with its table.
    #[inline]
    pub fn confirmed_until(&self) -> Moment {
        Moment(self.confirmed_until.load(Acquire))
    }

    #[inline]
    pub(crate) fn is_active(&self) -> bool {
        self.is_active.load(Acquire)
    }

    /// Read this after [`Self::confirmed_until`], which may refer to a newer table.
    #[inline]
    pub(crate) fn generation(&self) -> u64 {
        self.generation.load(Acquire)
    }

    /// What a node accepts if its `requirepass` is `password`.
    fn passwords_for(&self, password: &[u8]) -> Passwords {
        let hash = Sha256::of(password);
        let pair = self.password_pair.get().filter(|[first, _]| *first == hash);
        Passwords::Only(pair.map_or_else(|| vec![hash], Vec::from))
    }

    /// Sets `requirepass`, and returns the passwords that it stands for. A node that `is_open` to
    /// other machines may have an ACL file instead, and then admits no default user whom that file
    /// does not define.
    pub fn set_node_password(&self, password: Option<&[u8]>, is_open: bool) -> Passwords {
        let passwords = match password {
            Some(password) => self.passwords_for(password),
            None if is_open && self.acl_file().is_some() => Passwords::NONE,
            None => Passwords::Any,
        };
        self.startup_passwords.get_or_init(|| passwords.clone());
        lock(&self.node_passwords).clone_from(&passwords);
        passwords
    }

    /// Keeps the shards from serving or changing the users until the node knows its members. Call
    /// it before they start, or they take the node for a cluster, and load its ACL file into that.
    pub fn await_members(&self) {
        self.with_replica(Replica::await_members);
    }

    /// Remembers the `requirepass` that a client asks the cluster for, which is empty for none.
    pub(crate) fn set_proposed_password(&self, password: &[u8]) {
        *lock(&self.proposed_password) = Some(password.to_vec());
    }

    /// That password, as long as it is the default user's. The users have only its hash.
    pub(crate) fn confirmed_password(&self) -> Option<Vec<u8>> {
        let (table, password) = (self.current(), lock(&self.proposed_password).clone()?);
        let hash = (!password.is_empty()).then(|| Sha256::of(&password));
        let user = table.user(DEFAULT_USER)?;
        let of_node = lock(&self.node_passwords);
        let accepted = user.passwords(&of_node);
        (accepted.accept(hash) && accepted.accept(None) == hash.is_none()).then_some(password)
    }

    /// The passwords that this node compares with those of other nodes.
    pub(crate) fn compared_passwords(&self) -> ComparedPasswords {
        let (table, of_node) = (self.current(), lock(&self.node_passwords).clone());
        let accepted = table.user(DEFAULT_USER).map_or(&of_node, |user| user.passwords(&of_node));
        let all = self.startup_passwords.get().into_iter().chain([&of_node, accepted]);
        let mut for_joins = Vec::new();
        for digest in all.flat_map(Passwords::digests) {
            if !for_joins.contains(&digest) {
                for_joins.push(digest);
            }
        }
        ComparedPasswords { current: accepted.digests().collect(), for_joins }
    }

    /// Whether the cluster had replaced `password` before the default user got `nopass`.
    pub(crate) fn was_replaced(&self, password: &[u8]) -> bool {
        let former = lock(&self.former_passwords);
        *former != Passwords::NONE && !former.accept(Some(Sha256::of(password)))
    }

    /// Precedes a new `requirepass`, which no earlier password can have replaced.
    pub(crate) fn forget_former_passwords(&self) {
        *lock(&self.former_passwords) = Passwords::Any;
    }

    pub(crate) fn set_protected(&self, is_protected: bool) {
        self.is_protected.store(is_protected, Release);
    }

    /// Calls the replica, and publishes its new state to the shards and the file thread.
    pub(crate) fn with_replica<R>(&self, call: impl FnOnce(&mut Replica<Users>) -> R) -> R {
        let mut replica = lock(&self.replica);
        let (table, had_members) = (replica.table.clone(), replica.has_members());
        let vote = replica.vote();
        let result = call(&mut replica);
        let has_new_table = !Arc::ptr_eq(&table, &replica.table);
        if has_new_table
            && let Some(user) = table.user(DEFAULT_USER)
            && (user.uses_node_passwords() || !user.needs_no_password(&Passwords::Any))
        {
            lock(&self.former_passwords).clone_from(user.passwords(&Passwords::Any));
        }
        if has_new_table || had_members != replica.has_members() {
            self.generation.fetch_add(1, Release);
        }
        if has_new_table || vote != replica.vote() || !replica.local.acl_file_requests.is_empty() {
            self.wake_file_thread();
        }
        self.confirmed_until.store(replica.confirmed_until.0, Release);
        self.is_active.store(replica.is_active(), Release);
        result
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_watched_file_that_never_had_users_changes_nothing() {
        let users = SharedUsers::default();
        assert_eq!(users.reload(b"# no users"), Ok(false));
        assert!(!users.is_active());
    }

    #[test]
    fn the_node_remembers_the_password_that_nopass_has_removed() {
        let users = SharedUsers::default();
        let set = |rules: &str| {
            let source = SharedUsers::default();
            source.load_at_startup(format!("user default on {rules}").as_bytes()).unwrap();
            users.with_replica(|replica| replica.table = source.current());
        };
        [">former", ">latest", "nopass", "nopass +get"].into_iter().for_each(set);
        assert!(users.was_replaced(b"former") && !users.was_replaced(b"latest"));
        users.forget_former_passwords();
        set("nopass");
        assert!(!users.was_replaced(b"new"));
        [">new", "resetpass", "nopass"].into_iter().for_each(set);
        assert!(!users.was_replaced(b"new"), "no password has followed it");
    }

    #[test]
    fn any_enabled_user_without_a_password_admits_anonymous_clients() {
        for (rules, expected) in [("on nopass", true), ("off nopass", false), ("on >p", false)] {
            let users = SharedUsers::default();
            users.load_at_startup(format!("user default off\nuser a {rules}").as_bytes()).unwrap();
            assert_eq!(users.allows_anonymous_clients(), expected, "{rules}");
        }
    }
}
