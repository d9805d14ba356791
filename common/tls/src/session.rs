//! A TLS connection as a state machine without I/O, for event loops with many connections.
//!
//! It uses rustls' unbuffered API: records are decrypted from, and encrypted into, the caller's
//! buffer. So an idle session holds no buffer, and one `recv` can bring any number of records.
//!
//! The buffered API reads only 4 KiB per call, and hides which replies were sent. Kernel TLS is
//! missing on some hosts. A thread pool for handshakes would need overload protection, and another
//! handoff between threads.

use std::fmt;
use std::sync::Arc;

use rustls::client::UnbufferedClientConnection;
use rustls::pki_types::ServerName;
use rustls::server::UnbufferedServerConnection;
use rustls::unbuffered::{ConnectionState, EncodeError, EncodeTlsData, UnbufferedStatus};
use rustls::{ClientConfig, CommonState, Error, ServerConfig};

/// The most plaintext in one record (RFC 8446, section 5.1).
pub const RECORD_PLAINTEXT_BYTES_MAX: usize = 16 << 10;

/// The most input of an unfinished handshake, or of an unfinished message later. A handshake with
/// a chain of three RSA-4096 certificates has about 7 KiB.
pub const HANDSHAKE_BYTES_MAX: usize = 32 << 10;

/// One side of a TLS connection. After an error, every call fails.
pub struct Session {
    side: Side,
    /// The start of a record or handshake message. rustls keeps offsets into these bytes, so every
    /// call into it must pass them.
    incomplete: Vec<u8>,
    handshake_bytes: usize,
    is_closed_by_peer: bool,
    error: Option<Box<Error>>,
}

enum Side {
    Client(UnbufferedClientConnection),
    Server(UnbufferedServerConnection),
}

/// Evaluates `$body` for either side: their connections share no trait.
macro_rules! either {
    ($side:expr, $connection:ident => $body:expr) => {
        match $side {
            Side::Client($connection) => $body,
            Side::Server($connection) => $body,
        }
    };
}

/// What follows one step of rustls.
enum Next {
    Continue,
    NeedsInput,
    PeerClosed,
}

impl Session {
    /// The side that accepts a connection.
    ///
    /// # Errors
    ///
    /// If rustls refuses `config`.
    pub fn server(config: Arc<ServerConfig>) -> Result<Self, Error> {
        UnbufferedServerConnection::new(config).map(Side::Server).map(Self::new)
    }

    /// The side that opens a connection. Its hello is appended to `to_send`.
    ///
    /// # Errors
    ///
    /// If rustls refuses `config`.
    pub fn client(
        config: Arc<ClientConfig>,
        name: ServerName<'static>,
        to_send: &mut Vec<u8>,
    ) -> Result<Self, Error> {
        let mut session = Self::new(Side::Client(UnbufferedClientConnection::new(config, name)?));
        session.receive(&mut [], to_send, |_| {}).map(|()| session)
    }

    fn new(side: Side) -> Self {
        let incomplete = Vec::new();
        Self { side, incomplete, handshake_bytes: 0, is_closed_by_peer: false, error: None }
    }

    /// The state of the handshake, and its results.
    pub fn state(&self) -> &CommonState {
        either!(&self.side, connection => connection)
    }

    /// Whether the peer has sent `close_notify`.
    pub fn is_closed_by_peer(&self) -> bool {
        self.is_closed_by_peer
    }

    /// Why [`receive`](Self::receive) failed.
    pub fn error(&self) -> Option<&Error> {
        self.error.as_deref()
    }

    /// Consumes and overwrites `input`. Passes the plaintext of each complete record to `deliver`,
    /// and appends handshake messages and alerts to `to_send`, also on an error.
    ///
    /// # Errors
    ///
    /// If the handshake fails, or the peer violates the protocol or [`HANDSHAKE_BYTES_MAX`].
    pub fn receive(
        &mut self,
        input: &mut [u8],
        to_send: &mut Vec<u8>,
        mut deliver: impl FnMut(&[u8]),
    ) -> Result<(), Error> {
        if let Some(error) = self.error() {
            return Err(error.clone());
        }
        let (input_bytes, mut joined) = (input.len(), std::mem::take(&mut self.incomplete));
        let mut rest = input;
        if !joined.is_empty() {
            joined.extend_from_slice(rest);
            rest = &mut joined;
        }
        let mut result = Ok(());
        // After an error, only the alert is left to take.
        while result.is_ok() || self.state().wants_write() {
            let (consumed, next) = either!(&mut self.side, connection => {
                let UnbufferedStatus { discard, state } = connection.process_tls_records(rest);
                (discard, state.and_then(|state| step(state, to_send, &mut deliver)))
            });
            rest = &mut rest[consumed..];
            match next {
                Ok(Next::Continue) => {}
                Ok(Next::NeedsInput) => break,
                Ok(Next::PeerClosed) => self.is_closed_by_peer = true,
                Err(error) => result = result.and(Err(error)),
            }
        }
        result
            .and_then(|()| self.keep_incomplete(rest, input_bytes))
            .inspect_err(|error| self.error = Some(Box::new(error.clone())))
    }

    /// Encrypts `plaintext` into `output`, which needs 1 KiB more, and returns the length. `None`
    /// during the handshake, after an error, or when a TLS 1.2 key is used up.
    pub fn encrypt(&mut self, plaintext: &[u8], output: &mut [u8]) -> Option<usize> {
        self.write(Some(plaintext), output)
    }

    /// Like [`encrypt`](Self::encrypt), for `close_notify`.
    pub fn close(&mut self, output: &mut [u8]) -> Option<usize> {
        self.write(None, output)
    }

    fn write(&mut self, plaintext: Option<&[u8]>, output: &mut [u8]) -> Option<usize> {
        if self.error.is_some() {
            return None;
        }
        either!(&mut self.side, connection => {
            let state = connection.process_tls_records(&mut self.incomplete).state;
            let Ok(ConnectionState::WriteTraffic(mut writer)) = state else { return None };
            match plaintext {
                Some(plaintext) => writer.encrypt(plaintext, output).ok(),
                None => writer.queue_close_notify(output).ok(),
            }
        })
    }

    #[inline]
    fn keep_incomplete(&mut self, rest: &[u8], input_bytes: usize) -> Result<(), Error> {
        if self.state().is_handshaking() {
            self.handshake_bytes += input_bytes;
        }
        if self.handshake_bytes.max(rest.len()) > HANDSHAKE_BYTES_MAX {
            return Err(Error::General(format!(
                "the peer's handshake exceeds {HANDSHAKE_BYTES_MAX} bytes; shorten its chain"
            )));
        }
        self.incomplete.extend_from_slice(rest);
        Ok(())
    }
}

impl fmt::Debug for Session {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Session").field("error", &self.error).finish_non_exhaustive()
    }
}

fn step<Data>(
    state: ConnectionState<'_, '_, Data>,
    to_send: &mut Vec<u8>,
    deliver: &mut impl FnMut(&[u8]),
) -> Result<Next, Error> {
    match state {
        ConnectionState::ReadTraffic(mut records) => {
            while let Some(record) = records.next_record() {
                deliver(record?.payload);
            }
        }
        ConnectionState::EncodeTlsData(message) => append(message, to_send)?,
        // The caller sends `to_send` before any later record.
        ConnectionState::TransmitTlsData(transmit) => transmit.done(),
        ConnectionState::PeerClosed => return Ok(Next::PeerClosed),
        _ => return Ok(Next::NeedsInput),
    }
    Ok(Next::Continue)
}

fn append<Data>(mut message: EncodeTlsData<'_, Data>, to_send: &mut Vec<u8>) -> Result<(), Error> {
    let start = to_send.len();
    if let Err(EncodeError::InsufficientSize(size)) = message.encode(&mut []) {
        to_send.resize(start + size.required_size, 0);
    }
    message.encode(&mut to_send[start..]).map(drop).or(Err(Error::EncryptError))
}
