//! Drives the node's [registers](crate::register), the users and the stored settings, and replies
//! to the clients that change them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use piccolo_command::pubsub::directory::ShardAddress;
use piccolo_schema::time::Moment;

use crate::register::{Origin, Outcome, Replica, Value};
use crate::shard::clients::Clients;
use crate::shard::clients::reply_order::ReplyTo;
use crate::shard::context::settings::Setting;
use crate::shard::env::ShardEnv;
use crate::shard::mesh::shard_request::ShardRequest;
use crate::shard::mesh::work::DEADLINE;
use crate::shard::protocol::answer::MALFORMED_REQUEST;
use crate::shard::protocol::failure::into_reply;
use crate::shard::protocol::{with_args, write_reply};
use crate::shard::runtime::forwarding::direct::Target;
use crate::shard::runtime::inbox::{DirectAnswer, Inbox};
use crate::shard::runtime::io::ShardIo;
use crate::shard::runtime::quiescence;
use crate::shard::runtime::task_runner::with_clients;
use crate::shard::slots::Slots;
use crate::shard::transport::ConnectionId;
use crate::users::SharedUsers;

/// How often a shard advances the replicas if no message arrives.
const ADVANCE_INTERVAL: Duration = Duration::from_millis(40);
/// The same while a client waits for a change, which another thread may finish.
const ADVANCE_INTERVAL_FOR_CHANGE: Duration = Duration::from_millis(1);

/// The register that a client changes.
#[derive(Debug)]
pub(crate) enum Register {
    Users,
    /// Only a file of the users is written.
    UserFile,
    /// With the part of CONFIG SET that is only for this node, and applies only after a success.
    Settings(Vec<Setting>),
}

/// One shard's work for the registers.
#[derive(Debug, Default)]
pub(crate) struct RegisterDriver {
    /// The clients that wait for a change, by client id.
    changing_clients: BTreeMap<u64, (ReplyTo, Register)>,
    /// The clients whose change of the users is in force, and waits for earlier commands.
    quiescing_clients: BTreeSet<ConnectionId>,
    next_advance_at: Moment,
    /// When the shard must wake to advance the replicas, even without a message.
    wake_at: Option<Moment>,
    /// The answers of other nodes, each tagged with the time at which its request was sent.
    user_answers: Inbox,
    settings_answers: Inbox,
}

impl RegisterDriver {
    #[inline]
    pub(crate) fn deadline(&self) -> Moment {
        self.wake_at.unwrap_or(Moment::NEVER)
    }

    pub(crate) fn has_change_of(&self, client: ConnectionId) -> bool {
        self.changing_clients.values().any(|(to, _)| to.connection_id == client)
            || self.quiescing_clients.contains(&client)
    }

    pub(super) fn is_changing_users(&self, client: ConnectionId) -> bool {
        let mut all = self.changing_clients.values();
        all.any(|(to, register)| {
            to.connection_id == client && !matches!(register, Register::Settings(_))
        }) || self.quiescing_clients.contains(&client)
    }

    /// Passes the peers' answers to a replica, advances it, and sends its requests. Returns the
    /// outcomes by client id. A lost request needs no handling, because the next poll repeats it.
    fn advance<V: Value>(
        &self,
        replica: &mut Replica<V>,
        answers: &Inbox,
        io: &mut ShardIo<'_>,
    ) -> Vec<(u64, Outcome)> {
        let now = io.now();
        for DirectAnswer { tag, reply, .. } in answers.take() {
            reply.and_then(|it| with_args(&it, |args| replica.on_answer(args, Moment(tag), now)));
        }
        replica.advance(io.env.context.now);
        for (node, body) in replica.take_requests(now, |node| io.can_reach(node)) {
            // Any shard can answer. The peer takes the index modulo its number of shards.
            let to = ShardAddress { node, shard: io.env.context.index };
            io.send(answers, now.0, Target::Once(to), &body);
        }
        for warning in replica.warnings.drain(..) {
            io.env.context.warn(warning);
        }
        let clients = self.changing_clients.keys();
        clients.filter_map(|id| Some((*id, replica.take_outcome(*id)?))).collect()
    }
}

impl Clients {
    /// Exchanges the registers' messages, and brings the shard's copies and its clients up to date.
    /// Commands that were read before this call then see every change that was acknowledged.
    #[inline]
    pub(crate) fn update_registers(&mut self, slots: &mut Slots, env: &mut ShardEnv) {
        if env.context.users.needs_update() || env.context.users.shared.settings.is_active() {
            self.update_active_registers(slots, env);
        }
    }

    #[inline(never)]
    fn update_active_registers(&mut self, slots: &mut Slots, env: &mut ShardEnv) {
        if env.context.blocking_script.is_some() {
            return;
        }
        let has_settings_work = env.context.users.shared.settings.is_active();
        if self.registers.next_advance_at <= env.context.now.moment
            || !slots.user_requests.is_empty()
            || self.registers.user_answers.has_answers()
            || has_settings_work && self.registers.settings_answers.has_answers()
        {
            self.advance_registers(slots, env);
        } else {
            self.refresh_users(slots, env);
        }
        if has_settings_work {
            self.refresh_settings(slots, env);
        }
    }

    #[cold]
    fn advance_registers(&mut self, slots: &mut Slots, env: &mut ShardEnv) {
        let Self { connections, forwarder, registers, .. } = self;
        let (users, now) = (env.context.users.shared.clone(), env.context.now.moment);
        let io = &mut ShardIo { connections, forwarder, slots, env };
        let (mut outcomes, next_poll_at) = users.with_replica(|replica| {
            for request in std::mem::take(&mut io.slots.user_requests) {
                let answer = with_args(&request.body, |it| replica.on_request(it, now)).flatten();
                io.env.reply(request.requester, answer.as_deref().unwrap_or(MALFORMED_REQUEST));
            }
            (registers.advance(replica, &registers.user_answers, io), replica.next_poll_at(now))
        });
        if users.settings.is_active() {
            users.settings.advance_admin_changes(now + DEADLINE);
            let answers = &registers.settings_answers;
            outcomes.extend(users.settings.with_replica(|it| registers.advance(it, answers, io)));
        }
        self.refresh_users(slots, env);
        for (id, outcome) in outcomes {
            let Some((to, register)) = self.registers.changing_clients.remove(&id) else {
                continue;
            };
            let awaits_commands = matches!((&register, &outcome), (Register::Users, Ok(_)));
            if let (Register::Settings(of_node), Ok(_)) = (register, &outcome) {
                self.change_own_settings(slots, env, &of_node);
                env.mesh.broadcast(&ShardRequest::ChangeSettings(of_node));
            }
            let bytes = write_reply(false, |reply| match outcome {
                Ok(None) => reply.ok(),
                Ok(Some(count)) => reply.count(count),
                Err(text) => reply.error(&text),
            });
            if awaits_commands {
                self.registers.quiescing_clients.insert(to.connection_id);
                self.connections.task_queue.spawn(move || reply_after_earlier_commands(to, bytes));
            } else {
                self.connections.deliver(&mut env.context, to, &bytes);
            }
        }
        let RegisterDriver { changing_clients, next_advance_at, wake_at, .. } = &mut self.registers;
        let is_idle = changing_clients.is_empty();
        env.context.users.is_active = !is_idle || !env.context.users.is_confirmed;
        let interval = if is_idle { ADVANCE_INTERVAL } else { ADVANCE_INTERVAL_FOR_CHANGE };
        *next_advance_at = next_poll_at.min(now + interval);
        *wake_at = Some(if is_idle { next_poll_at } else { *next_advance_at });
    }

    /// Has `submit` start a change for a client, whose later commands wait for the reply. Returns
    /// false if the change must wait for earlier commands.
    pub(crate) fn change_register(
        &mut self,
        slots: &mut Slots,
        env: &mut ShardEnv,
        client: ConnectionId,
        register: Register,
        submit: impl FnOnce(&SharedUsers, Origin) -> Result<(), &'static str>,
    ) -> bool {
        let (_, mut io) = self.messaging_with_io(slots, env);
        if !io.is_answered_or_pause(client) {
            return false;
        }
        let now = io.now();
        let Some(session) = io.connections.session(client) else { return true };
        let (client_id, address) = (session.info.id, session.info.address);
        let login = session.login.user_name().to_vec();
        let origin = Origin { client_id, login, address, deadline: now + DEADLINE };
        match submit(&io.env.context.users.shared, origin) {
            Ok(()) => {
                let to = io.reserve_reply_and_pause(client);
                self.registers.changing_clients.insert(client_id, (to, register));
                (self.registers.next_advance_at, self.registers.wake_at) = (now, Some(now));
                env.context.users.is_active = true;
            }
            Err(text) => io.connections.send_error(client, text),
        }
        true
    }
}

/// Sends `reply` to a client whose change of the users is in force, once no node runs a command
/// under the old rules.
async fn reply_after_earlier_commands(to: ReplyTo, reply: Vec<u8>) {
    let result = quiescence::await_cluster().await.map(|()| reply);
    with_clients(|clients, _, env| {
        clients.registers.quiescing_clients.remove(&to.connection_id);
        clients.connections.deliver(&mut env.context, to, &into_reply(result));
    });
}
