//! Executes one shard's part of a command that involves all shards.

use std::net::SocketAddr;

use piccolo_resp::Reply;
use piccolo_schema::time::Moment;

use super::ServerCommands;
use crate::shard::clients::Clients;
use crate::shard::clients::client_list::client_list_line;
use crate::shard::clients::session::Session;
use crate::shard::env::ShardEnv;
use crate::shard::mesh::shard_request::{ClientType, KillFilter, ShardRequest};
use crate::shard::slots::Slots;

impl ServerCommands {
    /// Executes a shard request and returns this shard's answer.
    pub(crate) fn run_shard_request(
        &mut self,
        clients: &mut Clients,
        slots: &mut Slots,
        env: &mut ShardEnv,
        request: &ShardRequest,
    ) -> Vec<u8> {
        let mut answer = Vec::new();
        let (reply, context) = (&mut Reply::new(&mut answer, false), &mut env.context);
        match request {
            ShardRequest::ListClients(ids) => {
                let is_wanted =
                    |it: &Session| ids.as_ref().is_none_or(|ids| ids.contains(&it.info.id));
                reply.bulk(list(clients, context.now.moment, is_wanted).as_bytes());
            }
            ShardRequest::ListClientsOfType(wanted) => {
                let is_wanted = |session: &Session| client_type(session) == *wanted;
                reply.bulk(list(clients, context.now.moment, is_wanted).as_bytes());
            }
            ShardRequest::DropStandingRequests(shard, link) => {
                slots.drop_standing_requests_of_link(*shard, *link);
            }
            ShardRequest::KillClients(filter) => reply.integer(kill(clients, env, filter)),
            ShardRequest::PauseClients { until, all } => clients.backpressure.pause(*until, *all),
            ShardRequest::UnpauseClients => {
                clients.backpressure.unpause(&mut clients.connections, context);
            }
            ShardRequest::ChangeSettings(settings) => {
                for setting in settings {
                    context.change_setting(setting);
                    slots.eviction.on_setting_changed(setting);
                }
            }
            ShardRequest::Evict => _ = context.measure_memory(),
            ShardRequest::SetBaseline(baseline) => self.stats_baseline.clone_from(baseline),
            ShardRequest::Slowlog(count) => context.slowlog.write(*count, reply),
            ShardRequest::SlowlogLength => reply.integer(context.slowlog.len() as i64),
            ShardRequest::SlowlogReset => context.slowlog.clear(),
            ShardRequest::CacheScript(name, text) => slots.scripts.cache_script(*name, text),
            ShardRequest::ClearScripts => slots.scripts.flush_cache(),
            ShardRequest::Poll(poll) => return slots.answer_watcher_poll(context, poll),
        }
        answer
    }
}

/// The lines of CLIENT LIST for this shard's wanted clients.
fn list(clients: &Clients, now: Moment, is_wanted: impl Fn(&Session) -> bool) -> String {
    let wanted = clients.connections.iter().filter(|client| is_wanted(&client.session));
    wanted.map(|client| client_list_line(client, now)).collect()
}

fn client_type(session: &Session) -> ClientType {
    if session.is_subscribed() { ClientType::PubSub } else { ClientType::Normal }
}

/// Closes this shard's matching connections, the caller's only after its replies. Returns their
/// number.
fn kill(clients: &mut Clients, env: &mut ShardEnv, filter: &KillFilter) -> i64 {
    let matching = clients.connections.iter().filter(|one| matches_filter(filter, &one.session));
    let killed: Vec<_> =
        matching.map(|one| (one.id, one.session.running_server_command_bytes > 0)).collect();
    for (connection_id, is_caller) in &killed {
        if *is_caller {
            // The caller first gets the replies to this command and to earlier ones.
            clients.connections.close_after_replies(*connection_id);
        } else {
            clients.disconnect(env, *connection_id);
        }
    }
    killed.len() as i64
}

fn matches_filter(filter: &KillFilter, session: &Session) -> bool {
    let info = &session.info;
    let is = |wanted: &Option<String>, address: SocketAddr| {
        wanted.as_ref().is_none_or(|wanted| *wanted == address.to_string())
    };
    filter.client_type.is_none_or(|wanted| wanted == client_type(session))
        && filter.id.is_none_or(|id| id == info.id)
        && is(&filter.address, info.address)
        && is(&filter.local_address, info.local_address)
        && filter.user.as_ref().is_none_or(|user| user == session.login.user_name())
        && filter.skip_id != Some(info.id)
}
