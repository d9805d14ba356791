//! Holds the output of clients with early replies, until the kernel has the changes behind them.
//! That normally takes until the end of their turn.

use std::time::Duration;

use piccolo_schema::time::Moment;
use piccolo_wal::message::DiskFault;

use super::Clients;
use super::connection::Connections;
use crate::shard::env::ShardEnv;
use crate::shard::slots::Slots;
use crate::shard::transport::ConnectionId;
use crate::simulation::Path;

/// How long a client waits for a stalled disk. Its replies cannot become errors, so it is closed.
const HOLD_TIME_MAX: Duration = Duration::from_secs(5);

/// The clients whose output is held.
#[derive(Debug, Default)]
pub(super) struct HeldOutput {
    clients: Vec<ConnectionId>,
    /// If their turn has ended without its write: the block, and when they stop waiting for it. No
    /// reply is early meanwhile.
    slow_write: Option<(u64, Moment)>,
}

impl Connections {
    /// Call after the commands of a client, for which `slots` has allowed early replies.
    #[inline]
    pub(crate) fn hold_if_replied_early(&mut self, slots: &mut Slots, client: ConnectionId) {
        if slots.end_early_replies()
            && let Some(connection) = self.table.get_mut(client)
            && !std::mem::replace(&mut connection.awaits_wal_write, true)
        {
            self.held_output.clients.push(client);
        }
    }
}

impl Clients {
    /// Call after a turn's WAL write. Releases the held clients, or closes them if it has failed.
    #[inline]
    pub(crate) fn release_held_output(&mut self, slots: &Slots, env: &mut ShardEnv) {
        let held = &mut self.connections.held_output;
        let Some(disk) = slots.feed.disk.as_ref().filter(|_| !held.clients.is_empty()) else {
            return;
        };
        let now = env.context.now.moment;
        if let Some(last) = disk.wal.awaited_block_seq() {
            let (block_seq, deadline) = *held.slow_write.get_or_insert((last, now + HOLD_TIME_MAX));
            if !disk.wal.has_written(block_seq) {
                Path::HeldEarlyReply.count();
                if deadline <= now || disk.wal.fault().is_some_and(|it| it != DiskFault::Full) {
                    self.close_held_clients(env);
                }
                return;
            }
        }
        held.slow_write = None;
        let mut clients = std::mem::take(&mut held.clients);
        for client in clients.drain(..) {
            if let Some(connection) = self.connections.table.mark_dirty(client) {
                connection.awaits_wal_write = false;
            }
        }
        self.connections.held_output.clients = clients;
    }

    #[cold]
    fn close_held_clients(&mut self, env: &mut ShardEnv) {
        let mut clients = std::mem::take(&mut self.connections.held_output).clients;
        clients.retain(|client| self.connections.get(*client).is_some());
        if let count @ 1.. = clients.len() {
            env.context.warn(format!(
                "closed the clients that were waiting for replies ({count}): their writes may not \
                 be in the WAL"
            ));
        }
        for client in clients {
            self.disconnect(env, client);
        }
    }
}
