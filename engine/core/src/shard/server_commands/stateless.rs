//! Commands that change no connection state, such as PING, ECHO, TIME and WAIT.

use piccolo_command as command;
use piccolo_command::SessionCommand;
use piccolo_resp::{Args, Reply};

use super::cluster::CLUSTER_DISABLED_ERROR;
use super::dispatch::ServerCommandCall;
use super::{config, persistence};
use crate::shard::clients::dispatch::select::selectable_database;
use crate::shard::clients::session::ListenerKind;

const LATENCY_DOCTOR_REPLY: &str = "No latency events are recorded: Piccolo has no latency \
     monitor. SLOWLOG GET lists slow event-loop turns.\n";

/// The reply to PING before the node has joined a cluster.
/// Clients and health checks recognize the error code and retry.
const LOADING: &str = "LOADING this node has not joined a cluster yet";

impl ServerCommandCall<'_> {
    /// Answers a command without changing connection state. These may also run in a transaction.
    /// SELECT is only validated, and any command that needs the connection gets an error.
    pub(super) fn stateless_answer(
        &self,
        command: SessionCommand,
        args: &Args<'_>,
        reply: &mut Reply<'_>,
    ) {
        let listener_kind = self.listener_kind();
        match command {
            SessionCommand::Ping if self.env.context.is_loading() && args.len() < 3 => {
                reply.error(LOADING);
            }
            SessionCommand::Ping if args.len() == 1 => reply.status("PONG"),
            SessionCommand::Ping if args.len() > 2 => {
                reply.error("ERR wrong number of arguments for 'ping' command");
            }
            SessionCommand::Ping | SessionCommand::Echo => reply.bulk(args.get(1)),
            SessionCommand::Select => {
                match selectable_database(&self.env.context, listener_kind, args.get(1)) {
                    Ok(_) => reply.ok(),
                    Err(text) => reply.error(&text),
                }
            }
            SessionCommand::Command => {
                command::docs::command_with_names(self.env.context.command_names(), args, reply);
            }
            // EXEC clears the watched keys anyway.
            SessionCommand::Unwatch => reply.ok(),
            SessionCommand::Config => {
                config::write_config_get_reply(&self.env.context, args, listener_kind, reply);
            }
            SessionCommand::Info => reply.verbatim(*b"txt", &self.info_text(args)),
            SessionCommand::Help => command::help::write(args, reply),
            SessionCommand::Latency => latency(args, reply),
            SessionCommand::Wait => persistence::durability(self.slots, self.env).wait(args, reply),
            SessionCommand::WaitAof => {
                persistence::durability(self.slots, self.env).wait_aof(args, reply);
            }
            SessionCommand::LastSave => {
                reply.integer(persistence::last_save_unix_seconds(&self.env.context) as i64);
            }
            // No client is ever sent here by ASK, and no follower is listed to clients.
            SessionCommand::Asking if listener_kind == ListenerKind::Client => {
                reply.error(CLUSTER_DISABLED_ERROR);
            }
            SessionCommand::Readonly | SessionCommand::Readwrite | SessionCommand::Asking => {
                reply.ok();
            }
            SessionCommand::Time => {
                self.slots.scripts.time.write(self.env.context.now.wall, reply);
            }
            _ => reply.error("ERR Command not allowed inside a transaction"),
        }
    }
}

/// REPLICAOF and SLAVEOF. A node never replicates a Redis, so `NO ONE` has nothing to stop.
pub(super) fn replicaof(listener_kind: ListenerKind, args: &Args<'_>, reply: &mut Reply<'_>) {
    if listener_kind == ListenerKind::Cluster {
        reply.error("ERR REPLICAOF not allowed in cluster mode.");
    } else if args.get(1).eq_ignore_ascii_case(b"no") && args.get(2).eq_ignore_ascii_case(b"one") {
        reply.ok();
    } else {
        reply.error(
            "ERR only REPLICAOF NO ONE is supported. Replication is per slot and automatic: add a \
             node with --join, or copy from Redis with `piccolo import`",
        );
    }
}

/// LATENCY. No events are recorded, so every subcommand reports none.
fn latency(args: &Args<'_>, reply: &mut Reply<'_>) {
    match args.get(1).to_ascii_lowercase().as_slice() {
        b"doctor" => reply.verbatim(*b"txt", LATENCY_DOCTOR_REPLY),
        b"histogram" => reply.map(0),
        // The number of event series that were reset.
        b"reset" => reply.integer(0),
        _ => reply.array(0),
    }
}
