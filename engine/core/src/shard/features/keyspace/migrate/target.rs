//! What a MIGRATE task asks of the thread that drives its shard, which owns the connections.

use std::fmt;
use std::time::Duration;

use crate::shard::protocol::slot_request::write_command;

/// The most calls of MIGRATE that a shard runs at once, each on a connection of its own.
pub const TARGET_CONNECTIONS_MAX: usize = 4;

/// Pipelined commands for the target of a MIGRATE.
///
/// The answer is the target's replies. If the connection fails, an `IOERR` error follows those that
/// have arrived.
#[derive(Default)]
pub struct TargetRequest {
    /// The host and port, in the first request of a MIGRATE. That request only logs in and selects
    /// the database, so it can be repeated. Later requests must use the same connection.
    pub connect_to: Option<String>,
    /// The commands, in RESP.
    pub commands: Vec<u8>,
    /// The number of commands.
    pub command_count: usize,
    /// The longest wait to connect, and for each read or write.
    pub timeout: Duration,
}

impl TargetRequest {
    pub(super) fn push(&mut self, words: &[&[u8]]) {
        write_command(&mut self.commands, words.iter().copied());
        self.command_count += 1;
    }
}

impl fmt::Debug for TargetRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TargetRequest").finish_non_exhaustive()
    }
}
