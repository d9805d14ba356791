//! SAVE, BGSAVE and SHUTDOWN on a node that keeps an RDB file. Another thread writes that file.

use std::time::Duration;

use super::dispatch::ServerCommandCall;
use super::persistence::{STARTED_STATUS, status};
use crate::rdb::change_count;
use crate::rdb::saves::{Purpose, Saves};
use crate::shard::context::Context;
use crate::shard::features::backup::save::save;
use crate::shard::protocol::failure::{Cause, ReplyResult};
use crate::shard::runtime::task::{self, OnDisconnect, Task};
use crate::shard::runtime::task_runner::with_shard;
use crate::shard::runtime::wait::until_next_poll;
use crate::shard::transport::ConnectionId;

/// Each method returns false if the command must wait for earlier ones.
impl ServerCommandCall<'_> {
    /// Replies once the file is saved, unless the node then stops.
    pub(super) fn save_file(&mut self, purpose: Purpose) -> bool {
        let client = self.connection_id;
        self.begin_task(|| {
            Task::new(OnDisconnect::Continue, wait_for_save(client, purpose)).without_keys()
        })
    }

    /// Replies once the WAL is fsynced, while the file is still being written.
    pub(super) fn save_file_in_background(&mut self) -> bool {
        let io = &mut self.clients.io(self.slots, self.env);
        if !io.is_answered_or_pause(self.connection_id) {
            return false;
        }
        publish_changes(&io.env.context);
        let requests = &io.env.context.node_state().rdb;
        let must_wait = requests.saves().is_some_and(|it| it.purpose() == Some(Purpose::Command));
        let text = if must_wait { "Background saving scheduled" } else { STARTED_STATUS };
        requests.request_save(Purpose::Command);
        if io.env.context.settings.disk.is_some() {
            return save(io, self.connection_id, text);
        }
        self.send_reply(|reply| reply.status(text));
        true
    }
}

/// The fields of INFO persistence about the file.
pub(super) fn fields(context: &Context, saves: &Saves) -> Vec<(&'static str, String)> {
    publish_changes(context);
    let seconds =
        |time: Option<Duration>| time.map_or("-1".to_owned(), |it| it.as_secs().to_string());
    let changes = saves.unsaved_changes(change_count(&context.shared));
    let running_for = saves.running_since().map(|it| context.now.moment.since(it));
    vec![
        ("rdb_changes_since_last_save", changes.to_string()),
        ("rdb_bgsave_in_progress", u8::from(saves.purpose().is_some()).to_string()),
        ("rdb_last_save_time", saves.saved_unix_seconds.to_string()),
        ("rdb_saves", saves.success_count.to_string()),
        ("rdb_last_bgsave_status", status(saves.error.is_some())),
        ("rdb_last_bgsave_time_sec", seconds(saves.last_duration)),
        ("rdb_current_bgsave_time_sec", seconds(running_for)),
    ]
}

async fn wait_for_save(client: ConnectionId, purpose: Purpose) -> ReplyResult {
    let (since, number) = (
        task::now().moment,
        with_shard(|io| {
            publish_changes(&io.env.context);
            io.env.context.node_state().rdb.request_save(purpose).expect("the node keeps a file")
        }),
    );
    let (outcome, is_stopping) = loop {
        until_next_poll(since).await;
        let found = with_shard(|io| {
            let saves = io.env.context.node_state().rdb.saves()?;
            Some((saves.outcome(number)?, saves.is_stopping()))
        });
        if let Some(found) = found {
            break found;
        }
    };
    if purpose.is_final() && is_stopping {
        with_shard(|io| io.connections.close_after_replies(client));
        return Ok(Vec::new());
    }
    let start = if purpose.is_final() { "ERR Errors trying to SHUTDOWN:" } else { "ERR" };
    let failure = |why| Cause::Command.with(&format!("{start} the RDB file was not saved: {why}"));
    outcome.map(|()| task::reply(|reply| reply.status("OK"))).map_err(failure)
}

/// Counts the writes that precede the command in this turn.
fn publish_changes(context: &Context) {
    context.own_shared_counters().publish_keyspace_counters(&context.counters);
}
