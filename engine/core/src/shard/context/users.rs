//! A shard's copy of the node's [users](crate::users), which it reads without a lock.

use std::sync::Arc;
use std::time::Duration;

use piccolo_command::acl::{DEFAULT_USER, Passwords, RuleDefaults};

use super::settings::Setting;
use crate::register::Table;
use crate::users::{SharedUsers, Users};

/// The users as of the start of the turn, and this shard's settings for them.
#[derive(Clone, Debug)]
pub(crate) struct UserView {
    pub(crate) shared: Arc<SharedUsers>,
    pub(crate) table: Arc<Table<Users>>,
    /// The shared generation that `table` and `has_members` are from.
    pub(crate) generation: u64,
    /// The node has entered its cluster.
    pub(crate) has_members: bool,
    /// The node holds the lease on `table`. Without it, commands wait.
    pub(crate) is_confirmed: bool,
    /// The next turn has work for users, even if the shared state has none.
    pub(crate) is_active: bool,
    /// How long a command waits for the lease; `None` for the default of `--leader-wait`.
    pub(crate) wait_max: Duration,
    pub(crate) defaults: RuleDefaults,
    /// The first `defaults.node_passwords`, to which a restart returns.
    startup_passwords: Option<Passwords>,
    /// The node's own `requirepass`, while a password for the whole cluster stands in its place.
    pub(crate) own_password: Option<Setting>,
    /// The source of ACL GENPASS.
    pub(crate) secure_random: Option<fn() -> u128>,
}

impl UserView {
    pub(super) fn new(shared: Arc<SharedUsers>) -> Self {
        Self {
            shared,
            table: Arc::default(),
            generation: 0,
            has_members: true,
            is_confirmed: true,
            is_active: true,
            wait_max: Duration::ZERO,
            defaults: RuleDefaults::default(),
            startup_passwords: None,
            own_password: None,
            secure_random: None,
        }
    }

    #[inline]
    pub(crate) fn needs_update(&self) -> bool {
        self.is_active || self.shared.is_active()
    }

    /// As in Redis, disabling the user does not replace its password.
    pub(crate) fn is_default_user_nopass(&self) -> bool {
        let user = self.table.user(DEFAULT_USER);
        user.is_some_and(|user| user.needs_no_password(&self.defaults.node_passwords))
    }

    /// Whether a rule has set the default user's passwords, so that only a rule can replace them.
    pub(crate) fn has_cluster_password(&self) -> bool {
        self.table.user(DEFAULT_USER).is_some_and(|user| !user.uses_node_passwords())
    }

    /// Whether CONFIG SET has given the node a password that a restart would lose.
    pub(crate) fn has_new_node_password(&self) -> bool {
        let current = &self.defaults.node_passwords;
        matches!(current, Passwords::Only(hashes) if !hashes.is_empty())
            && self.startup_passwords.as_ref() != Some(current)
    }

    /// See [`SharedUsers::set_node_password`].
    pub(super) fn set_node_password(&mut self, password: Option<&[u8]>, is_open: bool) {
        self.defaults.node_passwords = self.shared.set_node_password(password, is_open);
        self.startup_passwords.get_or_insert_with(|| self.defaults.node_passwords.clone());
    }
}
