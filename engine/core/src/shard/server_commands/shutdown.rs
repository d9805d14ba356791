//! SHUTDOWN: the node begins to leave, as on SIGTERM.

use piccolo_gossip::State;
use piccolo_resp::Args;

use super::dispatch::ServerCommandCall;
use super::info::sum_over_shards;
use super::persistence::NO_PERSISTENCE_ERROR;
use crate::rdb::saves::Purpose;
use crate::shard::context::Context;
use crate::shard::context::control::Action;
use crate::shard::context::settings::redis::RedisSettings;
use crate::stats::counters::SharedCounters;

const SYNTAX_ERROR: &str = "ERR syntax error";
const ABORT_UNSUPPORTED_ERROR: &str =
    "ERR SHUTDOWN ABORT is not supported: a shutdown cannot be canceled";
const SAVE_NEEDS_DATA_DIR_ERROR: &str =
    "ERR SHUTDOWN SAVE is not supported without --data-dir: use SHUTDOWN NOSAVE";
const ONLY_COPY_ERROR: &str = "ERR Errors trying to SHUTDOWN. The keys would be lost: this is the \
    only node, and it has no working --data-dir. Add FORCE to stop it anyway";
const DEGRADED_ERROR: &str = "ERR Errors trying to SHUTDOWN. A member is not alive, or slots lack \
    replicas or are migrating: wait until `piccolo status` is OK and shows no join, leave or \
    moves, or add FORCE";

impl ServerCommandCall<'_> {
    /// Asks the node to stop, and closes the connection without a reply. Invalid options get an
    /// error instead. Returns false if it must wait for earlier commands.
    pub(super) fn shutdown(&mut self, args: &Args<'_>) -> bool {
        let is_taken = match check_options(args, &self.env.context) {
            Ok(Some(purpose)) => self.save_file(purpose),
            Ok(None) => {
                // No reply: as in Redis, the connection just closes.
                self.env.context.actions.push_back(Action::Stop);
                self.clients.connections.close_after_replies(self.connection_id);
                true
            }
            Err(text) => return self.refuse(text),
        };
        if is_taken {
            self.audit("shutdown", b"");
        }
        is_taken
    }
}

/// Validates the options, and returns the final save of the RDB file, if there is one. NOW and
/// FAILOVER have no effect: a node always transfers its leadership, and fsyncs its WAL.
fn check_options(args: &Args<'_>, context: &Context) -> Result<Option<Purpose>, &'static str> {
    let (mut save, mut no_save, mut abort) = (false, false, false);
    let (mut safe, mut force) = (false, false);
    for word in args.iter().skip(1) {
        match word.to_ascii_lowercase().as_slice() {
            b"save" => save = true,
            b"nosave" => no_save = true,
            b"abort" => abort = true,
            b"safe" => safe = true,
            b"force" => force = true,
            b"now" | b"failover" => {}
            _ => return Err(SYNTAX_ERROR),
        }
    }
    let (has_file, has_wal) =
        (context.node_state().rdb.saves().is_some(), context.settings.disk.is_some());
    let saves_anyway = context.settings.redis.as_ref().is_some_and(RedisSettings::saves_at_stop)
        && !context.is_loading();
    let is_required = (save || !has_wal) && !force;
    let purpose = if is_required { Purpose::StopIfSaved } else { Purpose::Stop };
    match (abort, save, no_save) {
        (true, _, _) if args.len() > 2 => Err(SYNTAX_ERROR),
        (_, true, true) => Err(SYNTAX_ERROR),
        (true, ..) => Err(ABORT_UNSUPPORTED_ERROR),
        // Redis exits with FORCE even if the save fails.
        _ if force && context.settings.redis.is_some() => Ok(()),
        (_, true, _) if !has_wal && !has_file => match context.settings.redis {
            Some(_) => Err(NO_PERSISTENCE_ERROR),
            None => Err(SAVE_NEEDS_DATA_DIR_ERROR),
        },
        _ if safe && !force => check_safety(context),
        _ => Ok(()),
    }?;
    Ok((has_file && !no_save && (save || saves_anyway)).then_some(purpose))
}

/// SHUTDOWN SAFE: fails if, as far as this node knows, its stop may lose keys or a quorum.
fn check_safety(context: &Context) -> Result<(), &'static str> {
    let members = &context.members;
    if members.nodes.len() <= 1 && !members.has_three {
        let has_working_disk =
            context.settings.disk.is_some() && SharedCounters::disk_fault(&context.shared) == 0;
        return has_working_disk.then_some(()).ok_or(ONLY_COPY_ERROR);
    }
    let slots_at_risk = sum_over_shards(context, |it| {
        let census = it.state.report.lock().census;
        census.slots_lacking_up_to_date_voters + census.leaderless_slots + it.slots_moving.get()
    });
    let are_all_alive =
        members.unlinked.is_empty() && members.nodes.iter().all(|it| it.state == State::Alive);
    (are_all_alive && slots_at_risk == 0).then_some(()).ok_or(DEGRADED_ERROR)
}
