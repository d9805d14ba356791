//! Redis' protected mode: while the default user needs no password, only local clients may connect.

use std::net::IpAddr;

use super::Clients;
use super::session::Session;
use crate::shard::context::Context;
use crate::shard::context::settings::ProtectedMode;
use crate::shard::transport::ConnectionId;

/// Clients match on its first words.
const DENIED_ERROR: &str = "DENIED Redis is running in protected mode: the default user has no \
    password, so Piccolo accepts only clients on loopback. Set --requirepass. To admit other \
    hosts without a password, restart with --protected-mode no, or send CONFIG SET \
    protected-mode no over loopback.";

impl Clients {
    /// Opens the connection of a new session. If protected mode denies it, its input is discarded,
    /// and it is closed after the error.
    pub(super) fn open_or_deny(&mut self, context: &mut Context, session: Session) -> ConnectionId {
        let is_denied = context.settings.protected_mode == ProtectedMode::Yes
            && context.users.is_default_user_nopass()
            && !is_local(session.info.address.ip());
        if is_denied && context.shared[0].state.first_denial.set(()).is_ok() {
            context.warn(format!(
                "protected mode denied the client {}, because the default user has no password: \
                 set --requirepass, or --protected-mode no on a trusted network. Further denials \
                 are not logged",
                session.info.address
            ));
        }
        let connection_id = self.connections.open(session);
        if is_denied && let Some(connection) = self.connections.get_mut(connection_id) {
            connection.cut_off_at = Some(context.now.moment);
            self.connections.send_error(connection_id, DENIED_ERROR);
            self.connections.close_after_replies(connection_id);
        }
        connection_id
    }
}

/// A dual-stack listener sees an IPv4 client at a mapped address.
fn is_local(ip: IpAddr) -> bool {
    ip.to_canonical().is_loopback()
}

#[cfg(test)]
mod tests {
    use piccolo_schema::time::Now;

    use crate::shard::context::TICK_INTERVAL;
    use crate::shard::testing::{leader, wait};
    use crate::shard::{ListenerKind, Shard};

    const LOCAL: &str = "127.0.0.1:1";
    const REMOTE: &str = "192.0.2.1:1";

    /// The replies to a new client, and whether it is closed after them.
    fn call(shard: &mut Shard, from: &str, lines: &str) -> (String, bool) {
        let client = shard.accept_client(from.parse().unwrap(), ListenerKind::Client);
        shard.received(client, format!("{lines}\r\n").as_bytes());
        (0..5).for_each(|_| wait(shard, TICK_INTERVAL));
        let replies = String::from_utf8_lossy(shard.output(client)).into_owned();
        let is_closed = shard.sent(client, replies.len());
        (replies, is_closed)
    }

    #[test]
    fn other_hosts_are_denied_while_the_default_user_has_no_password() {
        let shard = &mut leader(Now::default());
        for (change, expected) in [
            ("PING", "+PONG"),
            ("CONFIG SET protected-mode yes", "-DENIED"),
            ("CONFIG SET requirepass p", "-NOAUTH"),
            ("AUTH p\r\nCONFIG SET requirepass ''", "-DENIED"),
            ("ACL SETUSER default resetpass >q", "-NOAUTH"),
            ("AUTH q\r\nACL SETUSER default nopass", "-DENIED"),
            ("CONFIG SET protected-mode no", "+PONG"),
        ] {
            let (changed, _) = call(shard, LOCAL, change);
            let (reply, is_closed) = call(shard, REMOTE, "PING");
            assert!(reply.starts_with(expected), "{change} ({changed}): {reply}");
            assert_eq!(is_closed, expected == "-DENIED", "{change}");
        }
    }

    #[test]
    fn disabling_the_default_user_admits_no_other_host() {
        let shard = &mut leader(Now::default());
        for line in
            ["CONFIG SET protected-mode yes", "ACL SETUSER a on nopass", "ACL SETUSER default off"]
        {
            call(shard, LOCAL, line);
        }
        assert!(call(shard, LOCAL, "PING").0.starts_with("-NOAUTH"));
        assert!(call(shard, REMOTE, "AUTH a any").0.starts_with("-DENIED"));
    }

    #[test]
    fn only_local_clients_can_run_a_command() {
        let shard = &mut leader(Now::default());
        call(shard, LOCAL, "CONFIG SET protected-mode yes");
        for from in [REMOTE, "[::ffff:192.0.2.1]:1", "[::1]:1", "[::ffff:127.0.0.1]:1"] {
            call(shard, from, "INCR count");
        }
        assert_eq!(call(shard, LOCAL, "GET count").0, "$1\r\n2\r\n");
    }
}
