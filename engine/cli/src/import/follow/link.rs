//! The replica's side of Redis' replication protocol, on one connection.

use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::time::Duration;

use clap::Args;
use piccolo_resp::client::ServerError;

use super::spool::temporary_file;
use crate::import::error::FollowError;
use crate::transfer::error::ImportError;
use crate::transfer::remote::address::Address;
use crate::transfer::remote::connection::RetryingConnection;
use crate::transfer::remote::info::Info;
use crate::transfer::remote::socket::{RespSocket, encode_command, is_error, status_or_error_text};

/// A diskless transfer ends with a random mark of this length.
const EOF_MARK_BYTES: usize = 40;
const LINE_BYTES_MAX: usize = 4096;
const POLL_TIMEOUT: Duration = Duration::from_millis(50);
/// The subcommand of `REPLCONF` that a master sends when a client blocks in `WAIT`.
const ACKNOWLEDGMENT_REQUEST: &[u8] = b"GETACK";

/// The flags that affect the replication protocol.
#[derive(Args, Debug, Clone, Default)]
pub(in crate::import) struct LinkFlags {
    /// Acknowledge received writes, so that WAIT at the source counts this command as a replica
    #[arg(long, requires = "follow")]
    pub(super) acknowledge: bool,
    /// The source's name for PSYNC, if its provider has renamed the command
    #[arg(long, requires = "follow", value_name = "NAME")]
    psync_command: Option<String>,
}

/// A position in the history of a master.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Position {
    pub(super) replication_id: String,
    pub(super) offset: u64,
}

impl Position {
    /// Whether the server has all writes up to here.
    pub(super) fn is_reached_by(&self, server: &Info) -> bool {
        server.has_history(&self.replication_id, self.offset)
    }
}

/// Why a link has ended.
pub(super) enum LinkError {
    /// Connecting again may help.
    Lost(String),
    Fatal(FollowError),
}

impl From<io::Error> for LinkError {
    fn from(error: io::Error) -> Self {
        Self::Lost(match error.kind() {
            ErrorKind::UnexpectedEof => "it closed the connection".into(),
            ErrorKind::WouldBlock => "it does not answer".into(),
            _ => error.to_string(),
        })
    }
}

impl From<ImportError> for LinkError {
    fn from(error: ImportError) -> Self {
        match error {
            ImportError::GaveUp(_, why, _) => Self::Lost(why),
            other => Self::Fatal(other.into()),
        }
    }
}

impl LinkError {
    pub(super) fn disk(error: io::Error) -> Self {
        Self::Fatal(FollowError::TemporaryFile(error))
    }
}

/// A connection on which a master sends its snapshot and its writes.
pub(super) struct Link {
    socket: RespSocket,
    name: String,
    flags: LinkFlags,
    received_offset: u64,
    is_acknowledgment_due: bool,
}

impl Link {
    /// Announces no port, so that Sentinel cannot reach and promote this replica.
    ///
    /// Ends the session if the master has not reached `copied`. The next session's
    /// [history](super::history) then tells whether it lacks data, or only pings and the like.
    pub(super) fn connect(
        address: &Address,
        flags: &LinkFlags,
        copied: Option<&Position>,
    ) -> Result<Self, LinkError> {
        let mut connection = RetryingConnection::to_known_server(address.clone(), Duration::ZERO);
        let info = Info::fetch(&mut connection)?;
        if copied.is_some_and(|it| !it.is_reached_by(&info)) {
            let why = format!("{address} lacks a part of the replication stream");
            return Err(LinkError::Fatal(FollowError::Diverged(why)));
        }
        // Without this, Valkey picks an RDB version without the TTLs of fields. Redis refuses it.
        connection.call(&[b"REPLCONF", b"version", b"9.1.0"])?;
        let reply = connection.call(&[b"REPLCONF", b"capa", b"eof", b"capa", b"psync2"])?;
        let link = Self {
            socket: connection.into_socket()?,
            name: address.to_string(),
            flags: flags.clone(),
            received_offset: 0,
            is_acknowledgment_due: false,
        };
        if is_error(&reply) { Err(link.refusal(&reply)) } else { Ok(link) }
    }

    /// Asks for the writes after `position`. Returns where the stream starts, and the snapshot up
    /// to there if the master cannot continue.
    pub(super) fn synchronize(
        &mut self,
        position: Option<&Position>,
        is_stopped: impl Fn() -> bool,
    ) -> Result<(Position, Option<File>), LinkError> {
        let id = position.map_or("?", |position| &position.replication_id);
        let next = position.map_or(-1, |position| position.offset as i64 + 1).to_string();
        let psync = self.flags.psync_command.as_deref().unwrap_or("PSYNC");
        self.socket.send([&encode_command(&[psync.as_bytes(), id.as_bytes(), next.as_bytes()])])?;
        let line = self.read_line()?;
        let (id, offset, snapshot) = match (&line.split(' ').collect::<Vec<_>>()[..], position) {
            (["+CONTINUE"], Some(position)) => (id, position.offset, None),
            (["+CONTINUE", id], Some(position)) => (*id, position.offset, None),
            (["+FULLRESYNC", id, offset], _) => {
                let offset = offset.parse().map_err(|_| self.refusal(line.as_bytes()))?;
                (*id, offset, Some(self.download(is_stopped)?))
            }
            _ => return Err(self.refusal(line.as_bytes())),
        };
        self.socket.set_timeout(POLL_TIMEOUT)?;
        self.received_offset = offset;
        Ok((Position { replication_id: id.into(), offset }, snapshot))
    }

    /// The next bytes of the stream; none if nothing arrives for a moment. First acknowledges the
    /// previous bytes if they ask for that.
    pub(super) fn poll(&mut self) -> io::Result<&[u8]> {
        if self.is_acknowledgment_due {
            self.acknowledge()?;
        }
        let bytes = match self.socket.receive_raw(usize::MAX) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => &[],
            outcome => outcome?,
        };
        self.received_offset += bytes.len() as u64;
        // A match in a value is harmless, and a split request gets the periodic acknowledgment.
        self.is_acknowledgment_due = self.flags.acknowledge
            && bytes.windows(ACKNOWLEDGMENT_REQUEST.len()).any(|it| it == ACKNOWLEDGMENT_REQUEST);
        Ok(bytes)
    }

    /// Keeps the link alive. By default the offset is 0, so that `WAIT` and `FAILOVER` do not count
    /// on a replica that cannot take over.
    pub(super) fn acknowledge(&mut self) -> io::Result<()> {
        let offset = if self.flags.acknowledge { self.received_offset } else { 0 }.to_string();
        self.socket.send([&encode_command(&[b"REPLCONF", b"ACK", offset.as_bytes()])])
    }

    fn download(&mut self, is_stopped: impl Fn() -> bool) -> Result<File, LinkError> {
        let line = self.read_line()?;
        let mark = line.strip_prefix("$EOF:").filter(|mark| mark.len() == EOF_MARK_BYTES);
        let length = line.strip_prefix('$').and_then(|length| length.parse().ok());
        let mut bytes_left =
            length.or(mark.map(|_| usize::MAX)).ok_or_else(|| self.refusal(line.as_bytes()))?;
        let (mut file, mut tail) = (temporary_file().map_err(LinkError::disk)?, Vec::new());
        // Nothing follows the mark until the first acknowledgment. The RDB reader accepts the mark.
        while bytes_left > 0 && mark.is_none_or(|mark| tail != mark.as_bytes()) {
            if is_stopped() {
                return Err(LinkError::Fatal(FollowError::Interrupted));
            }
            let bytes = self.socket.receive_raw(bytes_left)?;
            file.write_all(bytes).map_err(LinkError::disk)?;
            bytes_left -= bytes.len();
            tail.extend_from_slice(&bytes[bytes.len().saturating_sub(EOF_MARK_BYTES)..]);
            tail.drain(..tail.len().saturating_sub(EOF_MARK_BYTES));
        }
        Ok(file)
    }

    /// Skips the empty lines that a master sends while it prepares a snapshot.
    fn read_line(&mut self) -> io::Result<String> {
        let mut line = Vec::new();
        while line.len() < LINE_BYTES_MAX {
            match self.socket.receive_raw(1)? {
                b"\n" if line.is_empty() => {}
                b"\n" => break,
                byte => line.extend_from_slice(byte),
            }
        }
        Ok(String::from_utf8_lossy(line.trim_ascii_end()).into_owned())
    }

    fn refusal(&self, reply: &[u8]) -> LinkError {
        use ServerError::{Busy, Loading, MasterDown, NoMasterLink};
        let why = status_or_error_text(reply);
        match ServerError::of_reply(reply) {
            Some(Loading | NoMasterLink | Busy | MasterDown) => LinkError::Lost(why),
            _ => LinkError::Fatal(FollowError::ReplicationRefused(self.name.clone(), why)),
        }
    }
}
