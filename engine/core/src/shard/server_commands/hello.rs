//! HELLO and AUTH: authentication and the choice of RESP version.

use piccolo_command::acl::DEFAULT_USER;
use piccolo_resp::client::IdentityQuery;
use piccolo_resp::{Args, Reply};

use super::client::INVALID_CLIENT_NAME_ERROR;
use super::dispatch::ServerCommandCall;
use crate::shard::clients::session::is_valid_name;
use crate::shard::features::keyspace::migrate;
use crate::shard::features::users::checks::Hold;
use crate::shard::features::users::login::{Credentials, LoginError};

/// The version in the reply to HELLO. It is above that of INFO, because redis-py refuses to cache
/// with an older server.
const HELLO_VERSION: &str = "7.4.0";

const WRONG_PASSWORD: &str = "WRONGPASS invalid username-password pair or user is disabled.";
const NO_PASSWORD_CONFIGURED_ERROR: &str = "ERR AUTH <password> called without any password \
     configured for the default user. Are you sure your configuration is correct?";
const UNAUTHENTICATED_HELLO_ERROR: &str = "NOAUTH HELLO must be called with the client already \
     authenticated, otherwise the HELLO <proto> AUTH <user> <pass> option can be used to \
     authenticate the client and select the RESP protocol version at the same time";

/// The arguments of HELLO; `None` for one that is not given.
#[derive(Default)]
struct HelloOptions<'a> {
    resp3: Option<bool>,
    credentials: Option<Credentials>,
    name: Option<&'a [u8]>,
    /// Other clients get exactly the fields of Redis.
    asks_for_cluster: bool,
}

impl ServerCommandCall<'_> {
    /// HELLO: sets the RESP version, authenticates and names the client as requested, and replies
    /// with the server's properties. After any error the session is unchanged. Returns false if the
    /// command must wait.
    pub(crate) fn hello(&mut self, args: &Args<'_>) -> bool {
        let Some(session) = self.clients.connections.session(self.connection_id) else {
            return true;
        };
        let context = &self.env.context;
        let options = match parse_hello(args) {
            Ok(options) => options,
            Err(text) => return self.refuse(&text),
        };
        let source = options.name.and_then(migrate::source_node);
        if source.is_some_and(|id| id == context.me || context.members.node(id).is_some()) {
            return self.refuse(migrate::SAME_CLUSTER_ERROR);
        }
        let is_undecided =
            !session.authenticated && session.login.may_become_authenticated(&context.users);
        let credentials = options.credentials.or(is_undecided.then_some(Credentials::Implicit));
        match credentials.map(|it| session.log_in(context, "HELLO", it)) {
            Some(Err(error)) => return self.on_login_error(error),
            None if !session.authenticated => return self.refuse(UNAUTHENTICATED_HELLO_ERROR),
            _ => {}
        }
        session.resp3 = options.resp3.unwrap_or(session.resp3);
        if let Some(name) = options.name {
            session.info.name = name.to_vec();
        }
        let (id, resp3, mode) = (session.info.id, session.resp3, session.server_mode());
        let zone = context.users.shared.settings.zone();
        let mut more_fields = Vec::new();
        if !zone.is_empty() {
            more_fields.push(("availability_zone", zone));
        }
        if options.asks_for_cluster {
            let name = context.users.shared.cluster_name().unwrap_or_default();
            more_fields.push((IdentityQuery::CLUSTER_FIELD, format!("{:032x}", context.cluster.0)));
            more_fields.push((IdentityQuery::CLUSTER_NAME_FIELD, name.to_owned()));
        }
        self.send_reply(|reply| write_hello(id, resp3, mode, &more_fields, reply));
        true
    }

    /// AUTH. Returns false if the command must wait.
    pub(super) fn auth(&mut self, args: &Args<'_>) -> bool {
        let Some(session) = self.clients.connections.session(self.connection_id) else {
            return true;
        };
        let view = &self.env.context.users;
        let credentials = match args.len() {
            2 if view.is_confirmed && view.is_default_user_nopass() => {
                return self.refuse(NO_PASSWORD_CONFIGURED_ERROR);
            }
            2 => Credentials::password(DEFAULT_USER, args.get(1)),
            3 => Credentials::password(args.get(1), args.get(2)),
            _ => return self.refuse("ERR syntax error"),
        };
        if let Err(error) = session.log_in(&self.env.context, "AUTH", credentials) {
            return self.on_login_error(error);
        }
        self.send_ok();
        true
    }

    /// Replies to a failed login. Returns false if the command must wait instead.
    fn on_login_error(&mut self, error: LoginError) -> bool {
        match error {
            LoginError::WrongCredentials => self.refuse(WRONG_PASSWORD),
            LoginError::Unconfirmed(Hold::TimedOut(text)) => self.refuse(text),
            LoginError::Unconfirmed(Hold::Waiting) => false,
        }
    }
}

fn parse_hello<'a>(args: &Args<'a>) -> Result<HelloOptions<'a>, String> {
    let mut rest = args.iter().skip(1);
    let resp3 = match rest.next() {
        None => None,
        Some(b"2") => Some(false),
        Some(b"3") => Some(true),
        Some(version) if version.iter().all(u8::is_ascii_digit) => {
            return Err("NOPROTO unsupported protocol version".into());
        }
        Some(_) => return Err("ERR Protocol version is not an integer or out of range".into()),
    };
    let mut options = HelloOptions { resp3, ..HelloOptions::default() };
    while let Some(option) = rest.next() {
        let mut operand = || rest.next().ok_or_else(|| hello_option_syntax_error(option));
        if option.eq_ignore_ascii_case(b"auth") {
            options.credentials = Some(Credentials::password(operand()?, operand()?));
        } else if option.eq_ignore_ascii_case(b"setname") {
            options.name = Some(operand()?);
        } else if option.eq_ignore_ascii_case(IdentityQuery::HELLO_OPTION.as_bytes()) {
            options.asks_for_cluster = true;
        } else {
            return Err(hello_option_syntax_error(option));
        }
    }
    if options.name.is_some_and(|name| !is_valid_name(name)) {
        return Err(INVALID_CLIENT_NAME_ERROR.into());
    }
    Ok(options)
}

fn hello_option_syntax_error(option: &[u8]) -> String {
    let option = String::from_utf8_lossy(&option[..option.len().min(128)]);
    format!("ERR Syntax error in HELLO option '{option}'")
}

fn write_hello(
    id: u64,
    resp3: bool,
    mode: &str,
    more_fields: &[(&str, String)],
    reply: &mut Reply<'_>,
) {
    reply.map(7 + more_fields.len());
    reply.field("server").bulk(b"redis");
    reply.field("version").bulk(HELLO_VERSION.as_bytes());
    reply.field("proto").integer(if resp3 { 3 } else { 2 });
    reply.field("id").integer(id as i64);
    reply.field("mode").bulk(mode.as_bytes());
    reply.field("role").bulk(b"master");
    piccolo_command::modules::write_list(reply.field("modules"));
    for (name, value) in more_fields {
        reply.field(name).bulk(value.as_bytes());
    }
}
