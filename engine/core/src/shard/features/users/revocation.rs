//! Applies a new user table, and the expiry or renewal of its lease, to a shard's open connections.

use std::sync::Arc;
use std::time::Duration;

use piccolo_command::acl::{DEFAULT_USER, Passwords, Sha256, User};
use piccolo_command::pubsub::TopicKind;

use super::authority::have_same_permissions;
use crate::shard::clients::Clients;
use crate::shard::clients::backpressure::resume_paused_clients;
use crate::shard::clients::session::Session;
use crate::shard::context::Context;
use crate::shard::context::users::UserView;
use crate::shard::env::ShardEnv;
use crate::shard::runtime::quiescence::Awaited;
use crate::shard::slots::Slots;
use crate::shard::transport::ConnectionId;

/// How long subscribers and blocked clients stay connected after the lease has expired. They get
/// nothing in that time. A stall, such as the longest script on a peer, then disconnects no client.
const PUSH_HOLD_MAX: Duration = Duration::from_secs(3);

const UNUSED_PASSWORD_WARNING: &str = "--requirepass has no effect on clients, because the default \
    user has `nopass` or its own passwords: `ACL SETUSER default requirepass` returns to it";

impl Clients {
    /// Copies the node's table and the state of its lease, if either has changed.
    #[inline]
    pub(crate) fn refresh_users(&mut self, slots: &mut Slots, env: &mut ShardEnv) {
        let view = &env.context.users;
        let is_confirmed = view.shared.confirmed_until() > env.context.now.moment;
        let generation = view.shared.generation();
        if (generation, is_confirmed) != (view.generation, view.is_confirmed) {
            self.apply_users(slots, env, generation, is_confirmed);
        }
    }

    #[cold]
    fn apply_users(
        &mut self,
        slots: &mut Slots,
        env: &mut ShardEnv,
        generation: u64,
        is_confirmed: bool,
    ) {
        // The lease admits clients, and may arrive before this shard has entered the cluster.
        env.context.adopt_locator();
        let was_password_unused = is_node_password_unused(&env.context);
        let view = &mut env.context.users;
        let (old_table, has_kept_lease) = (view.table.clone(), view.is_confirmed && is_confirmed);
        (view.table, view.has_members) =
            view.shared.with_replica(|replica| (replica.table.clone(), replica.has_members()));
        if is_confirmed {
            self.messaging.pushes_held_until = None;
        } else if view.is_confirmed && view.has_members {
            self.messaging.pushes_held_until = Some(env.context.now.moment + PUSH_HOLD_MAX);
        }
        (view.generation, view.is_confirmed, view.is_active) = (generation, is_confirmed, true);
        let is_new_table = !Arc::ptr_eq(&old_table, &view.table);
        if is_new_table {
            forget_former_cluster_password(&mut env.context);
        }
        let mut revoked: Vec<ConnectionId> = self.connections.iter().map(|it| it.id).collect();
        revoked.retain(|client| !self.update_client(&env.context, *client));
        env.context.update_skips_checks();
        let (messaging, mut io) = self.messaging_with_io(slots, env);
        revoked.extend(messaging.check_permissions(&mut io));
        for client in revoked {
            if self.registers.is_changing_users(client) {
                self.connections.close_after_replies(client);
            } else if self.connections.get(client).is_some() {
                self.disconnect(env, client);
            }
        }
        if is_new_table && !has_kept_lease {
            self.refuse_earlier_commands();
        }
        resume_paused_clients(&mut self.connections);
        if env.context.index == 0 && !was_password_unused && is_node_password_unused(&env.context) {
            env.context.warn(UNUSED_PASSWORD_WARNING.to_owned());
        }
    }

    /// Applies the current rules to a client and its commands. Returns false if it must be closed.
    fn update_client(&mut self, context: &Context, client: ConnectionId) -> bool {
        let Some(session) = self.connections.session(client) else { return true };
        let old_user = session.login.user.clone();
        let may_stay = update(session, &context.users);
        if may_stay && !have_same_permissions(old_user.as_ref(), session.login.user.as_ref()) {
            session.check_deferred_commands(context);
            self.add_earlier_commands(client, Awaited::All, context.now.moment);
        }
        may_stay
    }

    /// The periodic work while the node has no lease: lets held commands time out, and disconnects
    /// the clients whose pushes or pops cannot wait longer.
    pub(crate) fn tick_without_user_lease(&mut self, env: &mut ShardEnv) {
        resume_paused_clients(&mut self.connections);
        let Context { now, pops_paused_at, .. } = env.context;
        let is_over = |until: &mut _| *until <= now.moment || pops_paused_at.is_some();
        if self.messaging.pushes_held_until.is_none() {
            return;
        }
        let is_over = self.messaging.pushes_held_until.take_if(is_over).is_some();
        // A client that gets no invalidations would read stale values from its cache.
        let waiting = self.connections.iter().filter(|it| {
            it.session.gets_invalidations()
                || is_over && (it.is_blocked || it.session.pushes.is_some())
        });
        let mut waiting: Vec<ConnectionId> = waiting.map(|connection| connection.id).collect();
        let subscribing = self.messaging.subscriptions.unconfirmed().map(|(client, ..)| client);
        waiting.extend(subscribing.filter(|_| is_over));
        if is_over && env.context.index == 0 && pops_paused_at.is_none() {
            let text = "this node cannot confirm its users with a majority of their voters, so it \
                        serves no clients: see `piccolo status`";
            env.context.warn(text.to_owned());
        }
        for client in waiting {
            self.disconnect(env, client);
        }
    }
}

/// Gives a session its user's current rules. Returns false if the connection must be closed.
fn update(session: &mut Session, view: &UserView) -> bool {
    if view.is_confirmed {
        session.login.held_since = None;
    }
    if session.login.is_loader {
        return true;
    }
    if let Some(credentials) = session.login.provisional.take() {
        session.set_credentials(view, *credentials);
        return session.authenticated || !session.has_native_hello();
    }
    let name = session.login.user_name();
    let is_same = view.table.incarnation_of(name) == Some(session.login.incarnation);
    let Some(user) = view.table.user(name).filter(|_| is_same) else { return false };
    if session.login.user.as_ref().is_some_and(|known| Arc::ptr_eq(known, user)) {
        return true;
    }
    session.login.set_user(view, user);
    let mut topics = session.pushes.iter().flat_map(|it| it.topics.iter().zip(TopicKind::ALL));
    topics.all(|(names, kind)| names.iter().all(|name| user.allows_topic(kind, name)))
}

/// Keeps `nopass` from bringing back a password that the cluster has replaced since this node's
/// CONFIG SET gave it.
fn forget_former_cluster_password(context: &mut Context) {
    let users = &mut context.users;
    let is_nopass = |user: &Arc<User>| user.needs_no_password(&Passwords::Any);
    if users.has_cluster_password()
        && users.table.user(DEFAULT_USER).is_some_and(is_nopass)
        && !users.is_default_user_nopass()
        && context.settings.password.as_ref().is_some_and(|it| users.shared.was_replaced(it))
        && let Some(own) = users.own_password.take()
    {
        context.change_setting(&own);
        context.users.own_password = None;
    }
}

/// Whether the node has a `requirepass` that the enabled default user does not require.
fn is_node_password_unused(Context { settings, users, .. }: &Context) -> bool {
    let user = users.table.user(DEFAULT_USER).filter(|user| user.is_enabled());
    settings.password.as_ref().zip(user).is_some_and(|(password, user)| {
        let passwords = user.passwords(&users.defaults.node_passwords);
        passwords.accept(None) || !passwords.accept(Some(Sha256::of(password)))
    })
}
