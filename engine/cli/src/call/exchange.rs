//! Connects, logs in, and sends one command. Nothing is retried, since the command may be a write.

use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::mpsc;
use std::time::Duration;

use piccolo_program::exit::{USAGE, fail, print_stderr};
use piccolo_resp::client::{Commands, Handshake, Session, error_text};
use piccolo_tls::blocking::Stream;

use super::format::escape_line;
use crate::tls::{advice_unless_tls, is_tls_error};
use crate::transfer::remote::address::Address;

/// The time for each address of a host name, and for the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The commands that are answered by an endless stream.
const STREAMING_COMMANDS: [&str; 4] = ["monitor", "psubscribe", "ssubscribe", "subscribe"];

/// One command, and where it goes.
pub(super) struct Call {
    pub(super) address: Address,
    /// Replaces the host, the port and the TLS of `address`.
    pub(super) unix_socket: Option<PathBuf>,
    /// Zero for no limit.
    pub(super) timeout: Duration,
    /// An error of AUTH is only printed, as in redis-cli.
    pub(super) continues_after_failed_login: bool,
    /// The command and its arguments: at least one word.
    pub(super) words: Vec<Vec<u8>>,
}

/// Why there is no reply. A `String` names the server.
#[derive(Debug, thiserror::Error)]
pub(super) enum CallError {
    /// Does not repeat the address, which may hold a password.
    #[error("invalid address: write HOST:PORT or redis://[[USER]:PASSWORD@]HOST[:PORT][/DB]")]
    Address,
    #[error(transparent)]
    TlsFiles(#[from] piccolo_tls::Error),
    #[error("this program prints only one reply: use Redis' own redis-cli for {0}")]
    Streaming(&'static str),
    #[error(
        "cannot connect to {0}: {1}{advice}",
        advice = advice_unless_tls(.1, " (is a node running there?)")
    )]
    Connect(String, io::Error),
    #[error("the reply of {0} is not RESP2: is that a client port?")]
    NotResp(String),
    #[error("no reply from {0}: {1}; the command may have been executed")]
    Lost(String, io::Error),
    #[error("no reply from {0} within the timeout of {1:?}; the command may have been executed")]
    TimedOut(String, Duration),
}

impl CallError {
    pub(super) fn report(&self, program: &str) -> ExitCode {
        let is_usage = matches!(self, Self::Address | Self::TlsFiles(_) | Self::Streaming(_));
        fail(program, &self.to_string(), if is_usage { USAGE } else { 1 })
    }
}

impl Call {
    /// Returns the encoded reply, which may be the error of AUTH or SELECT. It is empty after a
    /// SHUTDOWN. After a timeout, the process must exit to close the connection.
    pub(super) fn run(self) -> Result<Vec<u8>, CallError> {
        if let Some(name) = STREAMING_COMMANDS.into_iter().find(|name| self.is_command(name)) {
            return Err(CallError::Streaming(name));
        }
        if self.timeout.is_zero() {
            return self.connect_and_send();
        }
        // A socket's timeouts would cover neither DNS nor a reply that arrives slowly.
        let (server, timeout, (sender, receiver)) = (self.server(), self.timeout, mpsc::channel());
        std::thread::Builder::new()
            .spawn(move || drop(sender.send(self.connect_and_send())))
            .map_err(|error| CallError::Connect(server.clone(), error))?;
        receiver.recv_timeout(timeout).unwrap_or(Err(CallError::TimedOut(server, timeout)))
    }

    fn connect_and_send(&self) -> Result<Vec<u8>, CallError> {
        let Address { host_and_port, tls, .. } = &self.address;
        let connected = match &self.unix_socket {
            Some(path) => UnixStream::connect(path).map(|it| self.send(it)),
            None => {
                Stream::open(host_and_port, tls.clone(), CONNECT_TIMEOUT).map(|it| self.send(it))
            }
        };
        let reply = connected.map_err(|error| CallError::Connect(self.server(), error))?;
        reply.map_err(|error| match error.kind() {
            // In TLS 1.3, a server refuses a certificate only after the client's handshake.
            _ if is_tls_error(&error) => CallError::Connect(self.server(), error),
            ErrorKind::InvalidData => CallError::NotResp(self.server()),
            _ => CallError::Lost(self.server(), error),
        })
    }

    /// Awaits each reply, so that the command cannot run as another user or in another database.
    fn send(&self, mut stream: impl Read + Write) -> io::Result<Vec<u8>> {
        let mut session = Session::default();
        let mut ask = |command: &Commands| {
            if command.count == 0 {
                return Ok(Vec::new());
            }
            let sent = stream.write_all(&command.bytes).and_then(|()| stream.flush());
            // A server that has closed the connection may have said why.
            let reply = session.receive(|buffer| stream.read(buffer)).map(Vec::from);
            reply.map_err(|error| sent.err().unwrap_or(error))
        };
        let login = ask(Handshake::auth(&self.address.credentials).commands())?;
        if let Some(text) = error_text(&login) {
            if !self.continues_after_failed_login {
                return Ok(login);
            }
            print_stderr(&format!("AUTH failed: {}\n", escape_line(text)));
        }
        let database = self.address.database.unwrap_or(0);
        let selection = ask(Handshake::default().select(database).commands())?;
        if error_text(&selection).is_some() {
            return Ok(selection);
        }
        match ask(&Commands::of(&self.words)) {
            Err(error)
                if error.kind() == ErrorKind::UnexpectedEof && self.is_command("shutdown") =>
            {
                Ok(Vec::new())
            }
            reply => reply,
        }
    }

    fn is_command(&self, name: &str) -> bool {
        self.words[0].eq_ignore_ascii_case(name.as_bytes())
    }

    fn server(&self) -> String {
        let path = self.unix_socket.as_ref().map(|path| path.display().to_string());
        path.unwrap_or_else(|| self.address.host_and_port.clone())
    }
}
