//! REPLCONF and SYNC, as far as `redis-cli --rdb` needs them. A replica is refused, because it
//! would get no later write.

use std::sync::mpsc::TryRecvError;
use std::time::Duration;

use piccolo_resp::Args;

use super::dispatch::ServerCommandCall;
use crate::rdb::downloads::{Content, Parts};
use crate::shard::protocol::failure::{Cause, ReplyResult};
use crate::shard::runtime::task::{self, OnDisconnect, Task};
use crate::shard::runtime::task_runner::with_shard;
use crate::shard::runtime::wait::until_next_poll;
use crate::shard::transport::ConnectionId;

const REPLICA_ERROR: &str = "ERR Nodes do not use Redis' replication protocol: copy the data with \
    `redis-cli --rdb`, `piccolo export` or `piccolo backup`";
const BUSY_ERROR: &str = "TRYAGAIN too many clients are waiting for an RDB file";
const UNSENT_BYTES_TARGET: usize = 1 << 20;
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// Other downloads wait for this one. This is Redis' default `repl-timeout`.
const STALL_TIMEOUT: Duration = Duration::from_mins(1);

impl ServerCommandCall<'_> {
    pub(super) fn replconf(&mut self, args: &Args<'_>) -> bool {
        let Some(session) = self.session_mut() else { return true };
        if args.len().is_multiple_of(2) {
            return self.refuse("ERR syntax error");
        }
        for at in (1..args.len()).step_by(2) {
            let [name, value] = [at, at + 1].map(|it| args.get(it).to_ascii_lowercase());
            match (&name[..], &value[..]) {
                (b"capa" | b"version", _) => {}
                (b"rdb-only", b"0" | b"1") => session.wants_only_rdb = value == b"1",
                (b"rdb-filter-only", b"functions") => session.rdb_content = Content::Functions,
                _ => return self.refuse(REPLICA_ERROR),
            }
        }
        self.send_ok();
        true
    }

    /// Returns false if it must wait for earlier commands.
    pub(super) fn sync(&mut self) -> bool {
        let Some(session) = self.session_mut().filter(|it| it.wants_only_rdb) else {
            return self.refuse(REPLICA_ERROR);
        };
        session.is_backup_tool = true;
        let (content, client) = (session.rdb_content, self.connection_id);
        let is_begun = self
            .begin_task(|| Task::new(OnDisconnect::Cancel, send(client, content)).without_keys());
        if is_begun {
            self.audit("backup", b"SYNC");
        }
        is_begun
    }
}

/// Sends newlines during the export, then the file, and closes the connection.
async fn send(client: ConnectionId, content: Content) -> ReplyResult {
    let parts = with_shard(|io| io.env.context.node_state().rdb.request_download(content));
    let parts = parts.ok_or_else(|| Cause::Command.with(BUSY_ERROR))?;
    let mut sent_at = task::now().moment;
    let header = loop {
        if let Ok(part) = parts.receiver.try_recv() {
            break part.map_err(|why| Cause::Command.with(&format!("ERR {why}")))?;
        }
        if task::now().moment.since(sent_at) >= KEEPALIVE_INTERVAL {
            sent_at = task::now().moment;
            write(client, b"\n");
        }
        until_next_poll(sent_at).await;
    };
    write(client, &header);
    send_rest(client, parts).await;
    with_shard(|io| io.connections.close_after_replies(client));
    Ok(Vec::new())
}

/// After a failure, the client sees that the file is shorter than its header says.
async fn send_rest(client: ConnectionId, parts: Parts) {
    let mut sent_at = task::now().moment;
    while task::now().moment.since(sent_at) < STALL_TIMEOUT {
        let unsent = with_shard(|io| Some(io.connections.get(client)?.outbox.unsent_bytes()));
        match unsent.filter(|it| *it < UNSENT_BYTES_TARGET).map(|_| parts.receiver.try_recv()) {
            Some(Ok(Ok(bytes))) => {
                sent_at = task::now().moment;
                write(client, &bytes);
            }
            Some(Ok(Err(_)) | Err(TryRecvError::Disconnected)) => return,
            Some(Err(TryRecvError::Empty)) | None => until_next_poll(sent_at).await,
        }
    }
}

fn write(client: ConnectionId, bytes: &[u8]) {
    with_shard(|io| io.connections.send_push_first(client, bytes));
}
