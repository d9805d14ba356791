//! HELLO and AUTH: authentication and the choice of RESP version.

use piccolo_resp::{Args, Reply};

use super::client::INVALID_CLIENT_NAME_ERROR;
use super::dispatch::ServerCommandCall;
use crate::shard::clients::session::{ListenerKind, is_valid_name};

/// The version in the reply to HELLO. It is above that of INFO, because redis-py refuses to cache
/// with an older server.
const HELLO_VERSION: &str = "7.4.0";

const WRONG_PASSWORD: &str = "WRONGPASS invalid username-password pair or user is disabled.";
const NO_PASSWORD_CONFIGURED_ERROR: &str = "ERR AUTH <password> called without any password \
     configured for the default user. Are you sure your configuration is correct?";
const UNAUTHENTICATED_HELLO_ERROR: &str = "NOAUTH HELLO must be called with the client already \
     authenticated, otherwise the HELLO <proto> AUTH <user> <pass> option can be used to \
     authenticate the client and select the RESP protocol version at the same time";

impl ServerCommandCall<'_> {
    /// HELLO: sets the RESP version, authenticates and names the client as requested, and replies
    /// with the server's properties. After any error the session is unchanged.
    pub(crate) fn hello(&mut self, args: &Args<'_>) {
        let Some(session) = self.clients.connections.session(self.connection_id) else { return };
        let mut resp3 = session.resp3;
        let mut rest = args.iter().skip(1);
        match rest.next() {
            None => {}
            Some(b"2") => resp3 = false,
            Some(b"3") => resp3 = true,
            Some(version) if version.iter().all(u8::is_ascii_digit) => {
                return self.send_error("NOPROTO unsupported protocol version");
            }
            Some(_) => {
                let text = "ERR Protocol version is not an integer or out of range";
                return self.send_error(text);
            }
        }
        let (mut name, mut granted) = (None, session.authenticated);
        while let Some(option) = rest.next() {
            if option.eq_ignore_ascii_case(b"auth") {
                let (Some(user), Some(password)) = (rest.next(), rest.next()) else {
                    let text = hello_option_syntax_error(option);
                    return self.send_error(&text);
                };
                if !self.env.context.settings.accepts_credentials(user, password) {
                    return self.send_error(WRONG_PASSWORD);
                }
                granted = true;
            } else if option.eq_ignore_ascii_case(b"setname")
                && let Some(given) = rest.next()
            {
                name = Some(given.to_vec());
            } else {
                let text = hello_option_syntax_error(option);
                return self.send_error(&text);
            }
        }
        if !granted {
            return self.send_error(UNAUTHENTICATED_HELLO_ERROR);
        }
        if name.as_deref().is_some_and(|name| !is_valid_name(name)) {
            return self.send_error(INVALID_CLIENT_NAME_ERROR);
        }
        let Some(session) = self.clients.connections.session(self.connection_id) else { return };
        (session.authenticated, session.resp3) = (true, resp3);
        if let Some(name) = name {
            session.info.name = name;
        }
        let (id, listener_kind) = (session.info.id, session.listener_kind);
        self.send_reply(|reply| write_hello(id, resp3, listener_kind, reply));
    }

    pub(super) fn auth(&mut self, args: &Args<'_>) {
        let (user, password) = match args.len() {
            2 if self.env.context.settings.password.is_none() => {
                return self.send_error(NO_PASSWORD_CONFIGURED_ERROR);
            }
            2 => (&b"default"[..], args.get(1)),
            3 => (args.get(1), args.get(2)),
            _ => return self.send_error("ERR syntax error"),
        };
        if !self.env.context.settings.accepts_credentials(user, password) {
            return self.send_error(WRONG_PASSWORD);
        }
        if let Some(session) = self.clients.connections.session(self.connection_id) {
            session.authenticated = true;
        }
        self.send_ok();
    }
}

fn hello_option_syntax_error(option: &[u8]) -> String {
    let option = String::from_utf8_lossy(&option[..option.len().min(128)]);
    format!("ERR Syntax error in HELLO option '{option}'")
}

fn write_hello(id: u64, resp3: bool, listener_kind: ListenerKind, reply: &mut Reply<'_>) {
    let mode = if listener_kind == ListenerKind::Cluster { "cluster" } else { "standalone" };
    reply.map(7);
    for (name, value) in [("server", "redis"), ("version", HELLO_VERSION)] {
        reply.bulk(name.as_bytes());
        reply.bulk(value.as_bytes());
    }
    reply.bulk(b"proto");
    reply.integer(if resp3 { 3 } else { 2 });
    reply.bulk(b"id");
    reply.integer(id as i64);
    for (name, value) in [("mode", mode), ("role", "master")] {
        reply.bulk(name.as_bytes());
        reply.bulk(value.as_bytes());
    }
    reply.bulk(b"modules");
    reply.array(0);
}
