//! Writes a shard's output to its sockets, with a fair budget per turn.

use piccolo_core::shard::ConnectionId;

use super::Worker;

/// Maximum bytes sent to one client per turn. It limits long values: writing 64 MiB takes some 20
/// ms.
const WRITE_BYTES_MAX: usize = 256 << 10;

/// Write budget of all clients per turn, some 0.2 ms. [`WRITE_BYTES_MIN`] may exceed it.
const TURN_WRITE_BYTES_MAX: usize = 1 << 20;

/// Bytes that each client is sent even after the budget is used up: enough for typical replies.
const WRITE_BYTES_MIN: usize = 16 << 10;

impl Worker {
    /// Writes once to each connection that has output, starting with the queued connections.
    pub(super) fn flush(&mut self) {
        let mut budget = TURN_WRITE_BYTES_MAX;
        let mut queue = std::mem::take(&mut self.unwritten).into_iter();
        while budget > 0
            && let Some(connection_id) = queue.next()
        {
            if let Some(Some(socket)) = self.sockets.get_mut(connection_id.index as usize) {
                socket.queued &= socket.id != connection_id;
            }
            budget = budget.saturating_sub(self.write(connection_id, WRITE_BYTES_MAX));
        }
        // Connections that were just served go behind those that were not.
        let requeued = std::mem::replace(&mut self.unwritten, queue.collect());
        self.unwritten.extend(requeued);
        while let Some(connection_id) = self.shard.lock().next_with_output() {
            let bytes_max = WRITE_BYTES_MAX.min(budget.max(WRITE_BYTES_MIN));
            budget = budget.saturating_sub(self.write(connection_id, bytes_max));
        }
    }

    /// Writes as much as the OS accepts, but no more than `bytes_max` to a client; the rest waits
    /// for the next turn. Returns the number of bytes written.
    fn write(&mut self, connection_id: ConnectionId, bytes_max: usize) -> usize {
        let Some(Some(socket)) = self.sockets.get_mut(connection_id.index as usize) else {
            return 0;
        };
        if socket.id != connection_id || socket.connecting || socket.queued {
            return 0;
        }
        let bytes_max = if socket.is_link { usize::MAX } else { bytes_max };
        let mut written = 0;
        loop {
            let output = self.shard.lock().output(connection_id);
            let chunk_len = output.len().min(bytes_max - written);
            let taken = socket.write(&output[..chunk_len]);
            let Some(bytes) = taken.filter(|bytes| !self.shard.lock().sent(connection_id, *bytes))
            else {
                self.drop_socket(connection_id);
                return written;
            };
            written += bytes;
            if bytes < chunk_len || self.shard.lock().output(connection_id).is_empty() {
                return written;
            }
            if written == bytes_max {
                socket.queued = true;
                self.unwritten.push(connection_id);
                return written;
            }
        }
    }
}
