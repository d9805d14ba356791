//! The slow log (SLOWLOG): slow turns of the event loop, each with its last command.
//!
//! Commands are not timed individually, because a clock read is noticeable in a command that takes
//! 0.4 us. An entry has the duration of a whole turn, and says so if the turn ran several commands.

use std::collections::VecDeque;

use piccolo_command::find;
use piccolo_resp::{Reply, number};
use piccolo_schema::time::UnixMillis;

use crate::shard::protocol::internal;
use crate::shard::transport::ConnectionId;
use crate::stats::counters::Counters;
use crate::stats::slowlog::{SharedSlowlog, SlowEntry};

/// The default of `slowlog-log-slower-than` (source: redis.conf).
const SLOWER_THAN_MICROS: i64 = 10_000;
const SLOWLOG_ENTRIES_DEFAULT: usize = 128;

/// The most bytes that are kept of a command.
const COMMAND_BYTES_MAX: usize = 256;
/// The most words of a command, its name included, that an entry keeps.
const LOGGED_WORDS_MAX: usize = 8;

/// One entry of the slow log.
#[derive(Debug)]
struct SlowEventLoopTurn {
    id: u64,
    /// The wall-clock time of the turn.
    at: UnixMillis,
    /// The duration of the whole turn, not of its last command alone.
    micros: u64,
    last_command: LoggedCommand,
}

impl SlowEventLoopTurn {
    /// The entry as the admin API shows it: with the command's name, but not its arguments.
    fn to_entry(&self) -> SlowEntry {
        let name =
            self.last_command.words.first().map(Vec::as_slice).map(client_facing_command_name);
        SlowEntry {
            id: self.id,
            unix_millis: self.at.0,
            micros: self.micros,
            command: name.unwrap_or_default(),
            client: self.last_command.address.clone(),
        }
    }
}

/// A command as the slow log shows it, and its client. Address and name are empty if the command
/// came from another shard or node.
#[derive(Debug, Default)]
pub(crate) struct LoggedCommand {
    /// The command's name and first arguments.
    words: Vec<Vec<u8>>,
    address: String,
    /// The client's name (CLIENT SETNAME), not the command's.
    name: Vec<u8>,
}

impl LoggedCommand {
    /// A command from the client with this address and name, truncated and with passwords redacted.
    pub(crate) fn new(command: &[u8], address: String, name: &[u8]) -> Self {
        let words = redacted_words_of(&command[..command.len().min(COMMAND_BYTES_MAX)]);
        Self { words, address, name: name.to_vec() }
    }
}

/// A shard's slow log, and what it tracks of the current turn.
#[derive(Debug)]
pub(crate) struct Slowlog {
    /// The threshold for a slow turn, in microseconds; negative disables the slow log.
    pub(crate) slower_than_micros: i64,
    entries_max: usize,
    entries: VecDeque<SlowEventLoopTurn>,
    /// The id of the next entry. Ids advance by `shards`, so they are unique within the node.
    next_id: u64,
    shards: u16,
    /// The prefix of this turn's last command from another shard or node.
    last_remote_command_prefix: Vec<u8>,
    /// The connection that sent this turn's last command, which is still in its input buffer.
    /// `None` if the last command came from another shard or node.
    client: Option<ConnectionId>,
    /// The last command of a connection that closed in this turn, preferably that of `client`.
    closed_client: Option<Box<(ConnectionId, LoggedCommand)>>,
    /// Requests served for other shards and nodes in this turn.
    served: u64,
    /// The count of client commands before this turn.
    commands_before_turn: u64,
    /// The next id and the entry count at the last publication.
    last_published: (u64, usize),
}

impl Slowlog {
    /// Creates the slow log of shard `index`, in a node with `shards` shards.
    pub(super) fn new(index: u16, shards: u16) -> Self {
        Self {
            slower_than_micros: SLOWER_THAN_MICROS,
            entries_max: SLOWLOG_ENTRIES_DEFAULT,
            entries: VecDeque::new(),
            next_id: index.into(),
            shards,
            last_remote_command_prefix: Vec::new(),
            client: None,
            closed_client: None,
            served: 0,
            commands_before_turn: 0,
            last_published: (0, 0),
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn entries_max(&self) -> usize {
        self.entries_max
    }

    /// Sets the maximum length, and drops the oldest entries beyond it.
    pub(super) fn set_entries_max(&mut self, entries_max: usize) {
        self.entries_max = entries_max;
        self.entries.truncate(entries_max);
    }

    pub(crate) fn clear(&mut self) {
        self.entries.clear();
    }

    /// Publishes the latest entries for the admin API, if they have changed.
    pub(crate) fn publish(&mut self, to: &SharedSlowlog) {
        let present = (self.next_id, self.entries.len());
        if present != self.last_published
            && to.try_publish(self.entries.iter().map(SlowEventLoopTurn::to_entry))
        {
            self.last_published = present;
        }
    }

    /// Records that a command of `client` was executed or forwarded.
    #[inline]
    pub(crate) fn record_client_command(&mut self, client: ConnectionId) {
        self.client = Some(client);
    }

    /// Keeps the last command of a client connection that has closed, unless the one already kept
    /// is the turn's last command.
    pub(crate) fn on_client_closed(
        &mut self,
        client: ConnectionId,
        last: impl FnOnce() -> LoggedCommand,
    ) {
        let kept = self
            .closed_client
            .as_ref()
            .is_some_and(|closed_client| self.client == Some(closed_client.0));
        if !kept {
            self.closed_client = Some(Box::new((client, last())));
        }
    }

    /// Records that a command was executed for another shard or node.
    #[inline]
    pub(crate) fn served(&mut self, command: &[u8]) {
        self.served += 1;
        self.client = None;
        self.last_remote_command_prefix.clear();
        self.last_remote_command_prefix
            .extend_from_slice(&command[..command.len().min(COMMAND_BYTES_MAX)]);
    }

    /// Writes up to `count` entries as a reply, the newest first.
    pub(crate) fn write(&self, count: usize, reply: &mut Reply<'_>) {
        reply.array(self.entries.len().min(count));
        for entry in self.entries.iter().take(count) {
            reply.array(6);
            reply.integer(entry.id as i64);
            reply.integer((entry.at.0 / 1000) as i64);
            reply.integer(entry.micros as i64);
            reply.array(entry.last_command.words.len());
            entry.last_command.words.iter().for_each(|word| reply.bulk(word));
            reply.bulk(entry.last_command.address.as_bytes());
            reply.bulk(&entry.last_command.name);
        }
    }

    /// Counts a slow turn, adds an entry if it executed commands, and resets the per-turn state.
    /// `last_of` returns the last command of a client that is still connected.
    #[inline]
    pub(crate) fn end_turn(
        &mut self,
        counters: &mut Counters,
        at: UnixMillis,
        micros: u64,
        last_of: impl FnOnce(ConnectionId) -> Option<LoggedCommand>,
    ) {
        if u64::try_from(self.slower_than_micros).is_ok_and(|least| micros >= least) {
            counters.slow_turns += 1;
            let commands = counters.commands - self.commands_before_turn + self.served;
            if commands > 0 && self.entries_max > 0 {
                self.add_entry(at, micros, commands, self.client.and_then(last_of));
            }
        }
        (self.commands_before_turn, self.served, self.client) = (counters.commands, 0, None);
        if self.closed_client.is_some() {
            self.closed_client = None;
        }
    }

    /// Adds an entry with the turn's last command, and drops the oldest if the log is full.
    /// `entries_max` must not be zero.
    fn add_entry(
        &mut self,
        at: UnixMillis,
        micros: u64,
        commands: u64,
        of_client: Option<LoggedCommand>,
    ) {
        let closed_client =
            self.closed_client.take().filter(|closed_client| self.client == Some(closed_client.0));
        let mut last_command =
            of_client.or(closed_client.map(|closed_client| closed_client.1)).unwrap_or_default();
        if self.client.is_none() && self.served > 0 {
            last_command.words = redacted_words_of(&self.last_remote_command_prefix);
        }
        if commands > 1 {
            last_command
                .words
                .push(format!("(last of {commands} commands in this turn)").into_bytes());
        }
        self.entries.truncate(self.entries_max - 1);
        self.entries.push_front(SlowEventLoopTurn { id: self.next_id, at, micros, last_command });
        self.next_id += u64::from(self.shards);
    }
}

/// The public name of a command. Nodes forward some commands under internal names.
fn client_facing_command_name(name: &[u8]) -> String {
    internal::public_name(name).map_or_else(|| name.escape_ascii().to_string(), str::to_uppercase)
}

/// Splits a possibly truncated command into words, with passwords redacted.
fn redacted_words_of(command: &[u8]) -> Vec<Vec<u8>> {
    let words = unredacted_words_of(command);
    let Some(command) = words.first().and_then(|name| find(name)) else { return words };
    let command = words.get(1).and_then(|name| command.subcommand(name)).unwrap_or(command);
    command.redact(words.iter().map(Vec::as_slice)).map(<[u8]>::to_vec).collect()
}

/// The first `LOGGED_WORDS_MAX` words of a possibly truncated RESP or inline command.
fn unredacted_words_of(command: &[u8]) -> Vec<Vec<u8>> {
    if command.first() != Some(&b'*') {
        let line = command.split(|byte| *byte == b'\r' || *byte == b'\n').next();
        let words = line.unwrap_or_default().split(|byte| is_space(*byte));
        return words
            .filter(|word| !word.is_empty())
            .take(LOGGED_WORDS_MAX)
            .map(<[u8]>::to_vec)
            .collect();
    }
    let mut words = Vec::new();
    let mut rest = split_line(command).map(|(_, rest)| rest);
    while let Some((head, body)) = rest.and_then(split_line)
        && words.len() < LOGGED_WORDS_MAX
    {
        let bytes = head.get(1..).and_then(number::parse_u64).unwrap_or(0) as usize;
        let available = bytes.min(body.len());
        words.push(body[..available].to_vec());
        rest = body.get(bytes + 2..);
    }
    words
}

/// Whether a byte separates the words of an inline command.
fn is_space(byte: u8) -> bool {
    byte.is_ascii_whitespace() || byte == 0x0b
}

/// Splits off the first line. Returns it and the rest.
fn split_line(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let end = bytes.windows(2).position(|two| two == b"\r\n")?;
    Some((&bytes[..end], &bytes[end + 2..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_truncated_command_shows_the_words_that_were_kept() {
        let words = |command: &[u8]| {
            redacted_words_of(command)
                .iter()
                .map(|word| word.escape_ascii().to_string())
                .collect::<Vec<_>>()
        };
        assert_eq!(words(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n"), ["SET", "k", "v"]);
        assert_eq!(words(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$900\r\nlong"), ["SET", "k", "long"]);
        assert_eq!(words(b"*3\r\n$3\r\nSET\r\n$1"), ["SET"]);
        assert_eq!(words(b"GET  k\r\nGET l\r\n"), ["GET", "k"]);
        assert_eq!(words(b""), [""; 0]);
    }

    #[test]
    fn internal_commands_are_shown_by_their_public_names() {
        let shown = |line: &str| {
            let last_command = LoggedCommand {
                words: redacted_words_of(line.as_bytes()),
                ..LoggedCommand::default()
            };
            SlowEventLoopTurn { id: 0, at: UnixMillis(0), micros: 0, last_command }
                .to_entry()
                .command
        };
        assert_eq!(["n.set k v", "SLOT.COUNT", "get k"].map(shown), ["SET", "DBSIZE", "get"]);
    }

    #[test]
    fn passwords_are_redacted() {
        let words = |line: &str| redacted_words_of(line.as_bytes());
        let redacted = |line: &str| words(line).join(&b' ').escape_ascii().to_string();
        assert_eq!(redacted("AUTH hush"), "AUTH (redacted)");
        assert_eq!(redacted("auth\tdefault  hush"), "auth (redacted) (redacted)");
        let hello = "HELLO 3 AUTH (redacted) (redacted) SETNAME me";
        assert_eq!(redacted("HELLO 3 AUTH default hush SETNAME me"), hello);
        let hello = "hello 3 setname auth (redacted) (redacted) (redacted)";
        assert_eq!(redacted("hello 3 setname auth auth default hush"), hello);
        let config = "CONFIG SET maxmemory 0 RequirePass (redacted)";
        assert_eq!(redacted("CONFIG SET maxmemory 0 RequirePass hush"), config);
        assert_eq!(redacted_words_of(b"*2\r\n$4\r\nAUTH\r\n$9999\r\nhush"), words("AUTH x"));
        let rows = piccolo_admin_api::settings::rows().filter(|it| it.redacted_as.is_some());
        for name in rows.map(|it| it.name).chain(["primaryauth", "tls-key-file-pass"]) {
            assert!(!redacted(&format!("CONFIG SET {name} hush")).contains("hush"), "{name}");
        }
        assert_eq!(redacted("CONFIG GET requirepass"), "CONFIG GET requirepass");
        assert_eq!(redacted("SET auth requirepass"), "SET auth requirepass");
    }
}
