//! Whether a RESP connection is usable, and what its failures mean, for both clients. No I/O.

use std::io;

use piccolo_resp::client::{Cause, Commands, Handshake, ServerError, Session};
use piccolo_schema::database::Database;
use piccolo_schema::ids::ClusterId;

use super::value::Decoder;
use super::{Pipeline, Value};
use crate::error::{Error, error_from_reply};

pub(crate) type Replies = Vec<Result<Value, Error>>;

/// Makes sure that no command gets the reply to another.
#[derive(Default)]
pub(crate) struct ConnectionState {
    address: String,
    /// The cluster to which the connection was admitted.
    pub(crate) cluster: ClusterId,
    /// Only a shared connection relies on this, and there the caller cannot send `SELECT`.
    database: Database,
    session: Session,
    decoder: Decoder,
    /// The replies of the current exchange.
    replies: Replies,
    /// Stays set if an exchange fails or is canceled.
    is_exchanging: bool,
    has_unpaired_replies: bool,
    has_connection_error: bool,
}

/// Omits the replies, which hold values.
impl std::fmt::Debug for ConnectionState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ConnectionState").field("address", &self.address).finish_non_exhaustive()
    }
}

impl ConnectionState {
    pub(crate) fn new(address: &str) -> Self {
        Self { address: address.to_owned(), ..Self::default() }
    }

    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    pub(crate) fn is_reusable(&self) -> bool {
        let has_input = !self.session.is_empty() || !self.decoder.is_empty();
        !self.is_exchanging && !self.has_connection_error && !has_input
    }

    /// Fails if an exchange has not ended.
    pub(crate) fn check_usable(&self) -> Result<(), Error> {
        let why = "an earlier call failed or was canceled: open another connection";
        let unreachable = || Error::unreachable(&self.address, &io::Error::other(why));
        if self.is_exchanging { Err(unreachable()) } else { Ok(()) }
    }

    /// Must succeed before the first byte of `pipeline` is written.
    pub(crate) fn begin(&mut self, pipeline: &Pipeline) -> Result<(), Error> {
        self.check_usable()?;
        let is_unpaired = pipeline.windows.iter().any(|window| window.replies == 0);
        if self.has_unpaired_replies && !is_unpaired {
            return Err(Error::Usage {
                detail: "after Connection::send, use only send and receive".to_owned(),
            });
        }
        (self.is_exchanging, self.has_unpaired_replies) = (true, is_unpaired);
        Ok(())
    }

    pub(crate) fn read_buffer(&mut self) -> &mut [u8] {
        self.session.read_buffer()
    }

    /// Takes the result of a read into [`Self::read_buffer`].
    pub(crate) fn received(&mut self, bytes: usize) -> io::Result<()> {
        self.session.received(bytes);
        if bytes == 0 { Err(io::Error::other("the node closed the connection")) } else { Ok(()) }
    }

    pub(crate) fn next_value(&mut self) -> io::Result<Option<Value>> {
        let value = self.decoder.next_value(&mut self.session);
        if self.session.is_empty() {
            self.session.discard_consumed();
        }
        value
    }

    pub(crate) fn add_reply(&mut self, value: Value) {
        if let Value::Error(message) = &value {
            self.has_connection_error |= is_connection_error(ServerError::of(message));
        }
        self.replies.push(value.into_result());
    }

    /// Ends an exchange whose reads and writes had this result.
    pub(crate) fn finish(&mut self, transfer: io::Result<()>) -> Result<Replies, Error> {
        let replies = std::mem::take(&mut self.replies);
        self.is_exchanging = transfer.is_err();
        let Err(error) = transfer else { return Ok(replies) };
        let error = if is_timeout(&error) { io::ErrorKind::TimedOut.into() } else { error };
        let detail = match replies.last() {
            // A node says why it closes a connection.
            Some(Err(last)) => format!("{}: {error}, after the reply: {last}", self.address),
            _ => format!("{}: {error}", self.address),
        };
        Err(Error::Unknown { detail })
    }

    /// Converts the result of waiting for a value outside an exchange; a timeout is `None`.
    pub(crate) fn finish_receive(&self, value: io::Result<Value>) -> Result<Option<Value>, Error> {
        match value {
            Ok(value) => value.into_result().map(Some),
            Err(error) if is_timeout(&error) => Ok(None),
            Err(error) => Err(Error::Unknown { detail: format!("{}: {error}", self.address) }),
        }
    }

    /// Checks the replies to `login`.
    pub(crate) fn finish_login(
        login: &Handshake,
        replies: Result<Replies, Error>,
    ) -> Result<(), Error> {
        match check_setup(replies) {
            Err(Error::Refused { detail, .. }) if login.tolerates(ServerError::of(&detail)) => {
                Ok(())
            }
            result => result,
        }
    }

    /// The `SELECT` for `database`, if one is needed. It takes an exchange of its own, since
    /// commands behind a refused `SELECT` would run in the wrong database.
    pub(crate) fn select_command(&self, database: Database) -> Option<Pipeline> {
        (database != self.database)
            .then(|| Pipeline::of(&Commands::of(&["SELECT", &database.to_string()])))
    }

    pub(crate) fn finish_select(
        &mut self,
        database: Database,
        replies: Result<Replies, Error>,
    ) -> Result<(), Error> {
        check_setup(replies).map(|()| self.database = database)
    }
}

/// Checks the last reply to commands that change no data, and so have no unknown outcome.
fn check_setup(replies: Result<Replies, Error>) -> Result<(), Error> {
    match replies.and_then(|mut replies| replies.pop().transpose()) {
        Err(Error::Unknown { detail }) => Err(Error::Unreachable { detail }),
        Err(Error::Reply { message }) => Err(error_from_reply(message.as_bytes())),
        result => result.map(drop),
    }
}

/// After these errors, the node may be partitioned, or closes the connection.
fn is_connection_error(error: ServerError) -> bool {
    use ServerError::{ClusterDown, Generic, Loading, NoAuth, OutcomeUnknown};
    matches!(
        error,
        OutcomeUnknown
            | ClusterDown
            | Loading
            | NoAuth
            | Generic(Cause::Protocol | Cause::ArgumentTooLong)
    )
}

fn is_timeout(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_input_of_a_long_array_is_not_kept_until_its_end() {
        const ITEMS: usize = 10_000;
        let item = format!("$100\r\n{}\r\n", "x".repeat(100));
        let reply = format!("*{ITEMS}\r\n{}", item.repeat(ITEMS));
        let (mut state, mut value) = (ConnectionState::new("node"), None);
        for read in reply.as_bytes().chunks(item.len() * 10) {
            state.read_buffer()[..read.len()].copy_from_slice(read);
            state.received(read.len()).unwrap();
            value = state.next_value().unwrap();
            assert!(state.session.input().len() < item.len());
        }
        assert_eq!(value.unwrap().as_array().unwrap().len(), ITEMS);
    }

    #[test]
    fn a_connection_within_an_array_is_not_reusable() {
        let mut state = ConnectionState::new("node");
        state.session.input().extend(b"*2\r\n:1\r\n");
        assert_eq!(state.next_value().unwrap(), None);
        assert!(!state.is_reusable());
    }
}
