//! The commands that set up a connection, and which of their errors count.

use std::fmt;

use super::{Commands, ServerError};
use crate::value::{Token, tokens};

/// The first commands of a connection. The default has none.
#[derive(Default)]
pub struct Handshake {
    commands: Commands,
    /// Whether only the reply to a final `PING` counts.
    ends_with_ping: bool,
}

/// Omits the commands, which hold a password.
impl fmt::Debug for Handshake {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Handshake").finish_non_exhaustive()
    }
}

impl Handshake {
    /// `AUTH` with a password, or with a user and a password; nothing without `credentials`.
    pub fn auth(credentials: &[impl AsRef<[u8]>]) -> Self {
        let mut handshake = Self::default();
        if !credentials.is_empty() {
            let mut command = vec![&b"AUTH"[..]];
            command.extend(credentials.iter().map(AsRef::as_ref));
            handshake.commands.push(&command);
        }
        handshake
    }

    /// Logs in, and names the connection. The default user, `None`, is accepted whenever the server
    /// serves it: one without a password rejects `AUTH`, but answers `PING`.
    pub fn login(user: Option<&[u8]>, password: &[u8], name: Option<&[u8]>) -> Self {
        let mut handshake = match (user, name) {
            (Some(user), None) => return Self::auth(&[user, password]),
            (Some(user), Some(name)) => {
                // Unlike CLIENT and PING, HELLO needs no permission.
                let hello = [&b"HELLO"[..], b"2", b"AUTH", user, password, b"SETNAME", name];
                return Self { commands: Commands::of(&hello), ends_with_ping: false };
            }
            (None, _) => Self::auth((!password.is_empty()).then_some(password).as_slice()),
        };
        if let Some(name) = name {
            handshake.commands.push(&[&b"CLIENT"[..], b"SETNAME", name]);
        }
        handshake.commands.push(&["PING"]);
        Self { ends_with_ping: true, ..handshake }
    }

    /// Adds a `SELECT`, unless `database` is 0. Every error then counts.
    #[must_use]
    pub fn select(mut self, database: u64) -> Self {
        if database != 0 {
            self.commands.push(&["SELECT", &database.to_string()]);
            self.ends_with_ping = false;
        }
        self
    }

    /// What to send.
    pub fn commands(&self) -> &Commands {
        &self.commands
    }

    /// Whether the connection is set up in spite of this last reply. A user may lack `PING`.
    pub fn tolerates(&self, error: ServerError) -> bool {
        self.ends_with_ping && matches!(error, ServerError::NoPermission { .. })
    }

    /// The text of the error with which `replies` reject the connection, if any.
    pub fn rejection<'a>(&self, replies: &'a [u8]) -> Option<&'a [u8]> {
        let text = |token| if let Token::Error(text) = token { Some(text) } else { None };
        let error = if self.ends_with_ping {
            tokens(replies).last().and_then(text)
        } else {
            tokens(replies).find_map(text)
        };
        error.filter(|text| !self.tolerates(ServerError::of(text)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_needed_commands_are_sent() {
        let (user, name) = (Some(&b"u"[..]), Some(&b"n"[..]));
        for (handshake, wanted) in [
            (Handshake::auth(&[""; 0]).select(0), ""),
            (Handshake::auth(&["p"]).select(3), "AUTH p SELECT 3"),
            (Handshake::login(None, b"", None), "PING"),
            (Handshake::login(None, b"p", name), "AUTH p CLIENT SETNAME n PING"),
            (Handshake::login(user, b"p", None), "AUTH u p"),
            (Handshake::login(user, b"p", name), "HELLO 2 AUTH u p SETNAME n"),
        ] {
            let words = tokens(&handshake.commands().bytes)
                .filter_map(|token| if let Token::Bulk(word) = token { Some(word) } else { None });
            assert_eq!(words.collect::<Vec<_>>().join(&b' '), wanted.as_bytes());
        }
    }

    #[test]
    fn the_default_user_is_accepted_whenever_it_is_served() {
        let login = Handshake::login(None, b"p", None);
        assert_eq!(login.rejection(b"-ERR no password is set\r\n+PONG\r\n"), None);
        assert_eq!(login.rejection(b"+OK\r\n-NOPERM ping\r\n"), None);
        assert_eq!(login.rejection(b"-WRONGPASS\r\n-NOAUTH\r\n"), Some(&b"NOAUTH"[..]));
    }

    #[test]
    fn any_error_rejects_auth_and_select() {
        let handshake = Handshake::auth(&["p"]).select(1);
        assert_eq!(handshake.rejection(b"-ERR no\r\n+OK\r\n"), Some(&b"ERR no"[..]));
        assert_eq!(handshake.rejection(b"+OK\r\n-NOPERM\r\n"), Some(&b"NOPERM"[..]));
    }
}
