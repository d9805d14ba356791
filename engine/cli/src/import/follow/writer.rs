//! Sends writes that are not idempotent, so it never retries.

use std::io;
use std::time::Duration;

use piccolo_resp::client::{Cause, ServerError, error_text, split_code};

use super::partition;
use super::translate::Write;
use crate::deadline::Deadline;
use crate::import::error::FollowError;
use crate::import::sides::Sides;
use crate::transfer::error::{ImportError, quote};
use crate::transfer::remote::bulk::PIPELINE_COMMANDS_MAX;
use crate::transfer::remote::connection::is_transient;
use crate::transfer::remote::socket::{Request, RespSocket, is_error, status_or_error_text};

/// A connection that was idle for longer is tested before its use. If a `timeout` or a firewall had
/// closed it, the next write would have an unknown outcome.
const IDLE_TIME_MAX: Duration = Duration::from_millis(500);

/// The connections for the replication streams.
#[derive(Default)]
pub(super) struct Writer(Vec<Connection>);

struct Connection {
    socket: RespSocket,
    database: Option<u64>,
    idle: Deadline,
}

impl Writer {
    /// Executes each write at most once, and those on the same key in order. After an error, the
    /// writer must be replaced.
    pub(super) fn write(&mut self, sides: &Sides, writes: &[Write]) -> Result<(), FollowError> {
        // With a `SELECT` before each write, a pipeline is still within a node's limit.
        for round in writes.chunks(PIPELINE_COMMANDS_MAX).flat_map(partition::rounds) {
            let pipelines = partition::pipelines(round);
            self.connect(sides, pipelines.len())?;
            match self.exchange(&pipelines) {
                Ok(None) => {}
                Ok(Some((write, reply))) => return Err(refusal(sides, write, &reply)),
                Err(_) => return Err(FollowError::UnknownOutcome("the connection failed".into())),
            }
        }
        Ok(())
    }

    fn connect(&mut self, sides: &Sides, count: usize) -> Result<(), ImportError> {
        if !self.0.iter_mut().take(count).all(Connection::is_open) {
            self.0.clear();
        }
        while self.0.len() < count {
            let mut target = sides.connect_target();
            // Order across slots would cost mixed writes a round trip each. A target that refuses
            // the command is only slower.
            target.call(&[b"CLIENT", b"CAPA", b"slot-order"])?;
            let socket = target.into_socket()?;
            self.0.push(Connection {
                socket,
                database: None,
                idle: Deadline::after(IDLE_TIME_MAX),
            });
        }
        Ok(())
    }

    /// Reads all replies. Returns an error reply with its write, preferably a transient one, which
    /// may have caused the others.
    fn exchange<'a>(
        &mut self,
        pipelines: &[Vec<&'a Write>],
    ) -> io::Result<Option<(&'a Write, Vec<u8>)>> {
        let sent = self.0.iter_mut().zip(pipelines).map(|(connection, it)| connection.send(it));
        let (sent, mut errors) = (sent.collect::<io::Result<Vec<_>>>()?, Vec::new());
        for (connection, writes) in self.0.iter_mut().zip(sent) {
            for write in writes {
                let reply = connection.socket.receive()?;
                errors.extend(is_error(reply).then(|| (write, reply.to_vec())));
            }
        }
        Ok(errors.into_iter().min_by_key(|(_, reply)| !is_transient(reply)))
    }
}

impl Connection {
    fn is_open(&mut self) -> bool {
        self.idle.remaining().is_some()
            || self.socket.send_bytes(b"PING\r\n").is_ok()
                && self.socket.receive().is_ok_and(|reply| reply == b"+PONG\r\n")
    }

    /// Returns the write that each reply will belong to.
    fn send<'a>(&mut self, writes: &[&'a Write]) -> io::Result<Vec<&'a Write>> {
        let (mut commands, mut sent) = (Request::default(), Vec::new());
        for &write in writes {
            if self.database.replace(write.database) != Some(write.database) {
                commands.push(&[b"SELECT", write.database.to_string().as_bytes()]);
            }
            commands.push(&write.words.iter().map(Vec::as_slice).collect::<Vec<_>>());
            sent.resize(commands.count, write);
        }
        self.idle = Deadline::after(IDLE_TIME_MAX);
        self.socket.send([&commands]).map(|()| sent)
    }
}

/// The command's name and its first argument, which is not a value.
pub(super) fn describe(write: &Write) -> String {
    quote(&write.words[..write.words.len().min(2)].join(&b' '))
}

fn refusal(sides: &Sides, write: &Write, reply: &[u8]) -> FollowError {
    let why = format!("{}: {}", describe(write), status_or_error_text(reply));
    match ServerError::of_reply(reply) {
        Some(ServerError::OutOfMemory { .. } | ServerError::NoPermission { .. }) => {
            ImportError::Refused(sides.target.to_string(), why).into()
        }
        _ if is_transient(reply) => {
            // The rest is advice for clients.
            let (code, _) = split_code(error_text(reply).unwrap_or_default());
            FollowError::UnknownOutcome(format!("{}: {}", describe(write), code.escape_ascii()))
        }
        Some(ServerError::Generic(Cause::UnknownCommand)) => {
            FollowError::Unsupported(describe(write) + ": the target lacks that command")
        }
        // A snapshot has the result of any command, such as a `RENAME` above the size limit.
        _ => FollowError::Diverged(format!("the target refused {why}")),
    }
}
