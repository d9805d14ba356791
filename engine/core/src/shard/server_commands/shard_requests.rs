//! Executes one shard's part of a command that involves all shards.

use piccolo_resp::Reply;
use piccolo_schema::shard_message::ShardMessage;
use piccolo_schema::time::Moment;
use piccolo_store::allocator;

use super::ServerCommands;
use super::cluster::TopologyCache;
use crate::shard::clients::Clients;
use crate::shard::clients::client_list::{client_list_line, matches_filter};
use crate::shard::env::ShardEnv;
use crate::shard::features::messaging::leader::drop_standing_requests_of_link;
use crate::shard::features::transactions::leader::key_counts::count_keys_with_intents;
use crate::shard::features::watchers::polls::{answer_watcher_poll, await_steps};
use crate::shard::mesh::client_filter::{ClientFilter, FilterUse};
use crate::shard::mesh::shard_request::{PauseTimes, ShardRequest};
use crate::shard::protocol::answer::MALFORMED_REQUEST;
use crate::shard::protocol::direct::Direct;
use crate::shard::runtime::quiescence::Awaited;
use crate::shard::slots::Slots;

/// An answer to another node is one frame. This is enough for about 100,000 clients of a shard.
const PEER_ANSWER_BYTES_MAX: usize = 32 << 20;
const LIST_TOO_LONG_ERROR: &[u8] = b"-ERR another node's list of clients is too long: add a \
    filter, or ask each node at its cluster port\r\n";

impl ServerCommands {
    /// Handles the queued requests of other nodes.
    #[cold]
    pub(crate) fn run_peer_requests(
        &mut self,
        clients: &mut Clients,
        slots: &mut Slots,
        env: &mut ShardEnv,
    ) {
        // The sender has checked the users in the filter. Its caller is no client of this node.
        let parse = |words: &[&[u8]], purpose| {
            ClientFilter::parse(words.iter().copied(), (purpose, 0), |_| true).ok()
        };
        let mut has_announcement = false;
        for request in std::mem::take(&mut slots.server_requests) {
            let parsed = match Direct::decode(&request.body) {
                Some(Direct::Announce { announcement }) => {
                    self.announcer.receive(request.source.node, announcement, &env.context.members);
                    has_announcement = true;
                    continue;
                }
                Some(Direct::ListClients { filter }) => {
                    parse(&filter, FilterUse::List).map(ShardRequest::ListClients)
                }
                Some(Direct::KillClients { filter }) => {
                    parse(&filter, FilterUse::Kill).map(ShardRequest::KillClients)
                }
                _ => pause_request(&request.body, env.context.now.moment),
            };
            match parsed.map(|it| self.run_shard_request(clients, slots, env, &it)) {
                Some(answer) if answer.len() <= PEER_ANSWER_BYTES_MAX => {
                    env.reply(request.requester, &answer);
                }
                Some(_) => env.reply(request.requester, LIST_TOO_LONG_ERROR),
                None => env.reply(request.requester, MALFORMED_REQUEST),
            }
        }
        if has_announcement {
            self.on_members_changed(env);
        }
    }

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
            ShardRequest::ListClients(filter) => {
                reply.bulk(list(clients, context.now.moment, filter).as_bytes());
            }
            ShardRequest::DropStandingRequests(shard, link) => {
                drop_standing_requests_of_link(slots, *shard, *link);
            }
            ShardRequest::KillClients(filter) => reply.integer(kill(clients, env, filter)),
            ShardRequest::PauseClients { times, all } => {
                clients.backpressure.pause(*times, *all);
                let awaited = if *all { Awaited::All } else { Awaited::Writes };
                clients.add_all_earlier_commands(awaited, context.now.moment);
                reply.integer(times.held_until.0.cast_signed());
            }
            ShardRequest::RestartPause(times) => {
                clients.backpressure.restart_pause(*times);
                reply.ok();
            }
            ShardRequest::UnpauseClients => {
                clients.backpressure.unpause(&mut clients.connections, context);
                reply.ok();
            }
            ShardRequest::ChangeSettings(settings) => {
                clients.change_own_settings(slots, env, settings);
            }
            ShardRequest::SetAnnouncements(all) => {
                context.announcements = all.clone();
                self.topology = TopologyCache::default();
            }
            ShardRequest::Evict => _ = context.measure_memory(),
            ShardRequest::PurgeMemory => allocator::release_free_memory(),
            ShardRequest::UpdateMonitors => clients.update_monitors(env),
            ShardRequest::SetBaseline(baseline) => self.stats_baseline.clone_from(baseline),
            ShardRequest::SlotStats(query) => {
                let with_intents = count_keys_with_intents(slots, context);
                let stored = |slot| slots.local_slots[slots.slot_index(slot)].table.len();
                let keys = |slot| with_intents.get(&slot).copied().unwrap_or_else(|| stored(slot));
                let figures = |slot| (keys(slot), context.counters.key_sampler.slots.rate(slot));
                let led = context.counters.entry_and_byte_totals.led_slots();
                query.answer(led.iter(), figures, reply);
            }
            ShardRequest::Slowlog(count) => context.slowlog.write(*count, reply),
            ShardRequest::SlowlogLength => reply.integer(context.slowlog.len() as i64),
            ShardRequest::SlowlogReset => context.slowlog.clear(),
            ShardRequest::CacheScript(name, text) => slots.scripts.cache_script(*name, text),
            ShardRequest::ClearScripts => slots.scripts.flush_cache(),
            ShardRequest::Poll(poll) => return answer_watcher_poll(slots, context, poll),
            ShardRequest::AwaitSteps { cursors, asker, task } => {
                if !await_steps(slots, context, cursors, *asker, *task) {
                    env.mesh.notify(*asker, ShardRequest::Wake(*task));
                }
            }
            ShardRequest::Wake(task) => clients.connections.task_queue.wake(*task),
        }
        answer
    }
}

/// What another node's message about a pause asks of this shard.
fn pause_request(body: &[u8], now: Moment) -> Option<ShardRequest> {
    match ShardMessage::decode(body)? {
        ShardMessage::PauseClients { timeout, includes_reads } => {
            Some(ShardRequest::PauseClients {
                times: PauseTimes::new(now, timeout),
                all: includes_reads,
            })
        }
        ShardMessage::RestartPause { timeout, held_until } => {
            Some(ShardRequest::RestartPause(PauseTimes { until: now + timeout, held_until }))
        }
        ShardMessage::UnpauseClients => Some(ShardRequest::UnpauseClients),
        _ => None,
    }
}

/// The lines of CLIENT LIST for this shard's wanted clients.
fn list(clients: &Clients, now: Moment, filter: &ClientFilter) -> String {
    let wanted = clients.connections.iter().filter(|it| matches_filter(filter, &it.session, now));
    wanted.map(|client| client_list_line(client, now)).collect()
}

/// Closes this shard's matching connections, the caller's only after its replies. Returns their
/// number.
fn kill(clients: &mut Clients, env: &mut ShardEnv, filter: &ClientFilter) -> i64 {
    let now = env.context.now.moment;
    let matching =
        clients.connections.iter().filter(|one| matches_filter(filter, &one.session, now));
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
    clients.orphaned_authorities.end_all();
    killed.len() as i64
}
