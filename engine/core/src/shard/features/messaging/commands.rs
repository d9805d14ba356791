//! Dispatches the commands of messaging, and applies a client's subscriptions and tracking to its
//! other commands.

use piccolo_command::blocking::{Blocking, Timeout};
use piccolo_command::pubsub::{self, Message, MessagingCommand, TopicKind, directory};
use piccolo_command::spec::Flags;
use piccolo_command::{Executor, SessionCommand};
use piccolo_resp::{Args, number};
use piccolo_schema::database::Database;
use piccolo_store::keyspace::{EventClasses, Key};

use super::Messaging;
use super::queries::{query, query_then};
use crate::shard::clients::dispatch::moved::is_split_by_locator;
use crate::shard::clients::dispatch::{DispatchResult, Invocation};
use crate::shard::clients::session::ListenerKind;
use crate::shard::features::pubsub::leader::{ReplyTarget, charge_pattern_matching};
use crate::shard::features::pubsub::publisher::Origin;
use crate::shard::features::pubsub::subscriptions::subscribing_shards;
use crate::shard::features::tracking::options::TrackingOptions;
use crate::shard::features::transactions::dispatch as transactions;
use crate::shard::protocol::direct::Direct;
use crate::shard::protocol::fields::Leaderships;
use crate::shard::runtime::io::ShardIo;
use crate::shard::transport::ConnectionId;

const NO_REDIRECT_TARGET_ERROR: &[u8] = b"-ERR The client ID you want redirect to does not exist. \
    It must be a client of the same node.\r\n";

impl Messaging {
    /// Called before each command of a client that subscribes or tracks. Returns a result if that
    /// ends the command.
    #[inline(never)]
    pub(crate) fn before_command(
        &mut self,
        io: &mut ShardIo<'_>,
        call: &Invocation<'_>,
    ) -> Option<DispatchResult> {
        use MessagingCommand::{Subscribe, Unsubscribe};
        let Invocation { connection_id, command, args, .. } = *call;
        let session = io.connections.session(connection_id)?;
        match command.executor {
            Executor::Messaging(Subscribe(_) | Unsubscribe(_))
            | Executor::Session(SessionCommand::Quit) => {}
            Executor::Session(SessionCommand::Reset) => {
                let pushes = session.pushes.take()?;
                self.release(io, connection_id, *pushes);
            }
            _ if session.resp3 || !session.is_subscribed() => self.tracking.track_reads(io, call),
            Executor::Session(SessionCommand::Ping) if args.len() <= 2 => {
                let pong = [b"pong", args.iter().nth(1).unwrap_or_default()];
                io.connections.send_reply(connection_id, |reply| reply.bulk_array(&pong));
                return Some(DispatchResult::Accepted);
            }
            _ => {
                let text = format!(
                    "ERR Can't execute '{}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT \
                     / RESET are allowed in this context",
                    command.name
                );
                io.connections.send_error(connection_id, &text);
                return Some(DispatchResult::Accepted);
            }
        }
        None
    }

    /// Runs a blocking command. `None` if it is an ordinary command for its slot: XREAD without
    /// BLOCK, or a command with invalid arguments, which its handler reports.
    #[inline(never)]
    pub(crate) fn run_blocking(
        &mut self,
        io: &mut ShardIo<'_>,
        call: &Invocation<'_>,
    ) -> Option<DispatchResult> {
        let (client, blocking) = (call.connection_id, Blocking::parse(call.command, &call.args)?);
        let waits = blocking.timeout != Timeout::NoWait;
        let listener_kind = io.connections.session(client)?.listener_kind;
        let has_transactions =
            transactions::are_available(listener_kind) || is_split_by_locator(listener_kind, call);
        let may_span_slots = if has_transactions {
            waits
        } else {
            blocking.reads_streams() || call.command.flags.contains(Flags::KEY_BY_KEY)
        };
        if call.slot.map_or(!may_span_slots, |_| !waits) {
            return None;
        }
        io.env.context.uses_messaging = true;
        if !io.is_answered_or_pause(client) {
            return Some(DispatchResult::MustWait);
        } else if waits
            && io.connections.get(client)?.eof_received
            && io.env.context.shutdown_began_at.is_none()
        {
            // The client has probably gone, and an element that is popped for it would be lost.
            io.connections.close_after_replies(client);
        } else {
            self.blocked.begin(io, call, blocking);
        }
        Some(DispatchResult::Accepted)
    }

    /// Runs a command of Pub/Sub or client tracking, or CLIENT UNBLOCK.
    #[inline(never)]
    pub(crate) fn run_command(
        &mut self,
        io: &mut ShardIo<'_>,
        call: &Invocation<'_>,
        which: MessagingCommand,
    ) -> DispatchResult {
        use MessagingCommand as C;
        let Invocation { connection_id: client, ref args, .. } = *call;
        io.env.context.uses_messaging = true;
        let result = match which {
            C::Publish(kind) => return self.publish(io, client, kind, args),
            _ if !io.is_answered_or_pause(client) => return DispatchResult::MustWait,
            C::Subscribe(kind) => {
                self.subscriptions.subscribe(io, client, kind, args.iter().skip(1));
                Ok(())
            }
            C::Unsubscribe(kind) => {
                self.subscriptions.unsubscribe(io, client, kind, args.iter().skip(1));
                Ok(())
            }
            C::Channels(_) | C::NumSub(_) | C::NumPat => Self::run_pubsub(io, client, which, args),
            C::ClientUnblock => Self::unblock(io, client, args),
            C::ClientTracking => self.set_tracking(io, client, args),
            C::ClientCaching | C::ClientGetRedir | C::ClientTrackingInfo => {
                run_tracking_subcommand(io, client, which, args)
            }
        };
        if let Err(text) = result {
            io.connections.send_error(client, &text);
        }
        DispatchResult::Accepted
    }

    /// Whether a client has a PUBLISH without a reply, which its next script must not overtake.
    pub(crate) fn is_publishing(&self, client: ConnectionId) -> bool {
        self.publisher.unfinished_count(client) > 0
    }

    /// PUBLISH and SPUBLISH. The directory is read only after the client's earlier writes are
    /// committed: a subscriber may find a key unchanged, and then rely on the message.
    fn publish(
        &mut self,
        io: &mut ShardIo<'_>,
        client: ConnectionId,
        kind: TopicKind,
        args: &Args<'_>,
    ) -> DispatchResult {
        if let Err(text) = io.slots.scripts.published.check(args, 0) {
            io.connections.send_error(client, text);
            return DispatchResult::Accepted;
        }
        let Some(session) = io.connections.session(client) else { return DispatchResult::Accepted };
        let (pending, is_subscribed) = (session.replies.len(), session.is_subscribed());
        let is_pipelined = || pending == self.publisher.unfinished_count(client);
        if pending > 0 && (self.publisher.is_full() || !is_pipelined()) {
            session.pause_until_answered();
            return DispatchResult::MustWait;
        }
        if io.slots.is_turn_budget_exhausted() {
            io.connections.mark_ready(client);
            return DispatchResult::MustWait;
        }
        let (channel, payload, own) = (args.get(1), args.get(2), io.own_address());
        let receivers = if self.publisher.awaits_siblings(io) {
            None
        } else {
            find_receivers_on_fast_path(io, kind, channel)
        };
        // A subscriber gets its reply before its own message.
        if pending == 0
            && !is_subscribed
            && receivers.as_ref().is_some_and(|it| it.iter().all(|it| *it == own))
        {
            let count =
                self.fan_out.deliver(io, &self.subscriptions, (kind, channel), Some(payload));
            io.env.context.counters.published_messages += 1;
            io.connections.send_reply(client, |reply| reply.count(count));
        } else {
            let (channel, payload) = (channel.to_vec(), payload.to_vec());
            let messages = vec![Message { kind, channel, payload, reply_index: None }];
            let target = ReplyTarget::Client(client, io.reserve_reply(client).reply_seq);
            self.publisher.publish(
                io,
                (Origin::Client(client), Leaderships::new(), None),
                (messages, receivers),
                target,
                Vec::new(),
            );
        }
        DispatchResult::Accepted
    }

    /// Runs a PUBSUB subcommand by asking all reachable shards, or on the cluster port only this
    /// node's: cluster clients add up the nodes themselves.
    fn run_pubsub(
        io: &mut ShardIo<'_>,
        client: ConnectionId,
        which: MessagingCommand,
        args: &Args<'_>,
    ) -> Result<(), String> {
        let given: Vec<&[u8]> = args.iter().skip(2).collect();
        let names = |kind| Direct::Names { kind, pattern: given.first().copied().unwrap_or(b"*") };
        let port = io.connections.session(client).map(|session| session.listener_kind);
        let is_cluster_client = port == Some(ListenerKind::Cluster);
        let shards = if is_cluster_client { io.own_shards() } else { io.reachable_shards() };
        match which {
            MessagingCommand::NumSub(kind) => {
                let request = Direct::CountSubscribers { kind, channels: given[..].into() };
                let channels: Vec<Vec<u8>> = given.iter().map(|it| it.to_vec()).collect();
                query(io, client, shards, &request, move |answers, reply| {
                    reply.array(2 * channels.len());
                    for (at, channel) in channels.iter().enumerate() {
                        reply.bulk(channel);
                        reply.integer(answers.sums.get(at).copied().unwrap_or(0));
                    }
                });
            }
            MessagingCommand::Channels(_) if given.len() > 1 => {
                return Err(pubsub::subcommand_arity_error(args));
            }
            MessagingCommand::Channels(kind) => {
                query(io, client, shards, &names(kind), |answers, reply| {
                    reply.array(answers.names.len());
                    answers.names.iter().for_each(|name| reply.bulk(name));
                });
            }
            _ => query(io, client, shards, &names(TopicKind::Pattern), |answers, reply| {
                reply.count(answers.names.len());
            }),
        }
        Ok(())
    }

    /// CLIENT UNBLOCK.
    fn unblock(io: &mut ShardIo<'_>, client: ConnectionId, args: &Args<'_>) -> Result<(), String> {
        let reason = args.iter().nth(3).map(<[u8]>::to_ascii_lowercase);
        if args.len() > 4 || !matches!(reason.as_deref(), None | Some(b"timeout" | b"error")) {
            return Err("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR".into());
        }
        let id =
            number::parse_i64(args.get(2)).ok_or("ERR value is not an integer or out of range")?;
        let reason = (reason.as_deref() == Some(b"error")).then_some(&b"ERROR"[..]);
        let shards = io.reachable_shards();
        let request = Direct::Unblock { client: id, reason };
        query(io, client, shards, &request, |answers, reply| reply.integer(answers.sum));
        Ok(())
    }

    /// CLIENT TRACKING.
    fn set_tracking(
        &mut self,
        io: &mut ShardIo<'_>,
        client: ConnectionId,
        args: &Args<'_>,
    ) -> Result<(), String> {
        let Some(session) = io.connections.session(client) else { return Ok(()) };
        let Some(mut options) = TrackingOptions::parse(args, session.tracking())? else {
            let old = session.pushes.as_mut().and_then(|pushes| pushes.tracking.take());
            session.drop_unused_push_state();
            old.inspect(|old| self.tracking.disable(io, client, old));
            io.connections.send_reply(client, |reply| reply.status("OK"));
            return Ok(());
        };
        if let Some(to) = options.redirect {
            // The shard that has the client answers with 1 plus its index, and the others with 0.
            let (shards, request) = (io.own_shards(), Direct::Locate { client: to.client_id });
            query_then(io, client, shards, &request, move |messaging, io, to, answers| {
                let Some(shard) = (answers.sum as u16).checked_sub(1) else {
                    return io.reply(to, NO_REDIRECT_TARGET_ERROR);
                };
                options.redirect.iter_mut().for_each(|target| target.shard = shard);
                messaging.tracking.enable(io, to, options);
            });
        } else {
            let to = io.reserve_reply_and_pause(client);
            self.tracking.enable(io, to, options);
        }
        Ok(())
    }

    /// CONFIG SET of `notify-keyspace-events`. The reply is OK once the reachable shards have it.
    pub(crate) fn set_event_classes(
        &mut self,
        io: &mut ShardIo<'_>,
        client: ConnectionId,
        classes: EventClasses,
    ) {
        io.env.context.uses_messaging = true;
        let request = self.event_setting.request_for(io, classes);
        query(io, client, io.reachable_shards(), &request, |_, reply| reply.ok());
    }
}

/// Reads the directory at once, if this shard leads the channel's directory slot, and no
/// subscription of this node is on its way there.
fn find_receivers_on_fast_path(
    io: &mut ShardIo<'_>,
    kind: TopicKind,
    channel: &[u8],
) -> Option<directory::Receivers> {
    let (context, slot) = (&io.env.context, directory::slot_of_channel(channel));
    let slot_index = io.slots.slot_index_if_fast_path(context, slot, Database::SYSTEM, false)?;
    if subscribing_shards(context).next().is_some() {
        return None;
    }
    charge_pattern_matching(io.slots, context, slot_index, channel.len());
    let tables = &io.slots.local_slots[slot_index].table;
    Some(directory::find_receivers(kind, channel, |bytes| {
        let key = Key { bytes, hash: context.hasher.hash(bytes) };
        tables.live_collection(Database::SYSTEM, key, context.now.wall).ok().flatten()
    }))
}

/// CLIENT CACHING, GETREDIR and TRACKINGINFO.
fn run_tracking_subcommand(
    io: &mut ShardIo<'_>,
    client: ConnectionId,
    which: MessagingCommand,
    args: &Args<'_>,
) -> Result<(), String> {
    let Some(session) = io.connections.session(client) else { return Ok(()) };
    let mut bytes = Vec::new();
    let mut reply = piccolo_resp::Reply::new(&mut bytes, session.resp3);
    match which {
        MessagingCommand::ClientCaching => {
            TrackingOptions::set_caching(session.tracking_mut(), args.get(2))?;
            reply.ok();
        }
        MessagingCommand::ClientGetRedir => {
            reply.integer(TrackingOptions::redirect_id(session.tracking()));
        }
        _ => TrackingOptions::write_info(session.tracking(), &mut reply),
    }
    io.connections.send_reply(client, |reply| reply.raw(&bytes));
    Ok(())
}
