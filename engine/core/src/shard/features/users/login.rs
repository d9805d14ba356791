//! Authentication: by a password, by a client certificate, or as a default user that needs neither.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use piccolo_command::acl::audit::Actor;
use piccolo_command::acl::{DEFAULT_USER, Denial, DenialReason, Sha256, User};
use piccolo_command::script::Caller;
use piccolo_schema::time::Moment;

use super::checks::{Hold, hold_for_lease, record_refusal};
use crate::shard::clients::session::Session;
use crate::shard::context::Context;
use crate::shard::context::users::UserView;

/// What a client has presented.
#[derive(Clone, Debug)]
pub(crate) enum Credentials {
    /// At most a certificate.
    Implicit,
    Password {
        user: Vec<u8>,
        hash: Sha256,
    },
}

impl Credentials {
    pub(crate) fn password(user: &[u8], password: &[u8]) -> Self {
        Self::Password { user: user.to_vec(), hash: Sha256::of(password) }
    }
}

/// Why a client is not logged in.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LoginError {
    WrongCredentials,
    Unconfirmed(Hold),
}

/// A connection's user.
#[derive(Debug, Default)]
pub(crate) struct Login {
    /// `None` for a default user that may do everything, whose commands need no check.
    pub(crate) user: Option<Arc<User>>,
    /// The user's incarnation in the table.
    pub(super) incarnation: u64,
    /// The name in the client's certificate.
    certificate_user: Option<Box<[u8]>>,
    /// Credentials that were checked without a lease, and must be checked again with one.
    pub(super) provisional: Option<Box<Credentials>>,
    /// Since when the client's commands wait for the lease.
    pub(super) held_since: Option<Moment>,
    /// The node itself loads keys over this connection, which no user's rules restrict.
    pub(crate) is_loader: bool,
    /// Shared with the client's transactions, which may outlive the connection.
    pub(super) is_killed: Option<Arc<AtomicBool>>,
}

impl Login {
    pub(crate) fn user_name(&self) -> &[u8] {
        self.user.as_deref().map_or(DEFAULT_USER, User::name)
    }

    /// Whether an unauthenticated client may be authenticated by the table that the node awaits.
    pub(crate) fn may_become_authenticated(&self, view: &UserView) -> bool {
        self.provisional.is_some() && (view.has_members || self.certificate_user.is_some())
    }

    /// Whether an unconfirmed login rests on the node's own password, or on the lack of any.
    pub(super) fn knows_node_password(&self, view: &UserView) -> bool {
        let passwords = &view.defaults.node_passwords;
        self.user_name() == DEFAULT_USER
            && match self.provisional.as_deref() {
                _ if passwords.accept(None) => view.is_default_user_nopass(),
                Some(Credentials::Password { hash, .. }) => passwords.accept(Some(*hash)),
                _ => false,
            }
    }

    pub(super) fn set_user(&mut self, view: &UserView, user: &Arc<User>) {
        self.user = (user.name() != DEFAULT_USER || !user.is_unrestricted()).then(|| user.clone());
        self.incarnation = view.table.incarnation_of(user.name()).unwrap_or_default();
    }

    /// The user that `credentials` authenticate. A certificate that names no enabled user does not
    /// fall back to the default user, or disabling a user could give its clients more permissions.
    fn find_user<'a>(
        &self,
        view: &'a UserView,
        credentials: &Credentials,
    ) -> Option<&'a Arc<User>> {
        let enabled = |name: &[u8]| view.table.user(name).filter(|user| user.is_enabled());
        let with_password = |name: &[u8], hash| {
            enabled(name).filter(|it| it.passwords(&view.defaults.node_passwords).accept(hash))
        };
        match credentials {
            Credentials::Password { user, hash } => with_password(user, Some(*hash)),
            Credentials::Implicit => self
                .certificate_user
                .as_deref()
                .map_or_else(|| with_password(DEFAULT_USER, None), enabled),
        }
    }
}

impl Session {
    pub(crate) fn actor(&self) -> Actor<'_> {
        Actor { user: self.login.user_name(), address: Some(self.info.address) }
    }

    pub(crate) fn script_caller(&self) -> Caller {
        Caller::new(self.login.user.clone(), self.info.address)
    }

    /// Makes the client the user of `credentials`, or else unauthenticated.
    pub(crate) fn set_credentials(&mut self, view: &UserView, credentials: Credentials) {
        let user = self.login.find_user(view, &credentials);
        (self.authenticated, self.login.user, self.login.incarnation) = (user.is_some(), None, 0);
        user.inspect(|user| self.login.set_user(view, user));
        self.login.provisional = (!view.is_confirmed).then(|| credentials.into());
    }

    pub(crate) fn log_in_as_loader(&mut self) {
        (self.authenticated, self.login) = (true, Login { is_loader: true, ..Login::default() });
    }

    pub(crate) fn set_certificate_user(&mut self, context: &Context, name: &[u8]) {
        self.login.certificate_user = Some(name.into());
        self.set_credentials(&context.users, Credentials::Implicit);
        if context.users.is_confirmed && !self.authenticated {
            record_refusal(context, self, name, Denial::new(DenialReason::Auth, b"certificate"));
        }
    }

    /// Logs the client in by `command`. After an error, the client keeps its user.
    ///
    /// A node that has not entered its cluster accepts the users that it knows, so that an operator
    /// can inspect it. Other credentials wait, because they may be right in the cluster.
    pub(crate) fn log_in(
        &mut self,
        context: &Context,
        command: &str,
        credentials: Credentials,
    ) -> Result<(), LoginError> {
        let view = &context.users;
        let is_valid = self.login.find_user(view, &credentials).is_some();
        if is_valid && (view.is_confirmed || !view.has_members) {
            self.set_credentials(view, credentials);
            return Ok(());
        }
        let name = match &credentials {
            Credentials::Password { user, .. } => user,
            Credentials::Implicit => DEFAULT_USER,
        };
        if !view.is_confirmed {
            let hold = hold_for_lease(context, self, false);
            if hold == Hold::Waiting || view.has_members || view.table.user(name).is_none() {
                return Err(LoginError::Unconfirmed(hold));
            }
        }
        record_refusal(context, self, name, Denial::new(DenialReason::Auth, command.as_bytes()));
        Err(LoginError::WrongCredentials)
    }
}
