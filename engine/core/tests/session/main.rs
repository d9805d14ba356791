//! Tests of a RESP client's session with one shard, from bytes in to bytes out.

mod blocking;
mod databases;
mod dump;
mod end_of_input;
mod field_expiry;
mod functions;
mod gathering;
mod json;
mod monitor;
mod pubsub;
mod sampling;
mod scripts;
mod server;
mod streams;
mod tools;
mod tracking;
mod transactions;
mod users;

use std::sync::Arc;
use std::time::Duration;

use piccolo_core::shard::{
    Action, ConnectionId, Control, ListenerKind, ListenerSettings, Shard, ShardConfig,
};
use piccolo_schema::ids::{ClusterId, NodeId, Slot};
use piccolo_schema::time::{Moment, Now, UnixMillis};

/// One shard that leads every slot, and one client of it.
struct Node {
    shard: Shard,
    client: ConnectionId,
    now: Now,
}

impl Node {
    fn new(password: Option<&str>) -> Self {
        Self::with(|config| config.password = password.map(Into::into))
    }

    fn with_script_time(max: Duration) -> Self {
        Self::with(|config| config.script_time.max = max)
    }

    fn with(configure: impl FnOnce(&mut ShardConfig)) -> Self {
        let now = Now { moment: Moment(1), wall: UnixMillis(1_700_000_000_000) };
        let mut config = ShardConfig::single_shard(NodeId(1));
        configure(&mut config);
        let mut shard = Shard::new(&config, now);
        shard.control(Control::Enter { cluster: ClusterId(7), create: true });
        let client = shard.accept_client(([127, 0, 0, 1], 1).into(), ListenerKind::Client);
        Self { shard, client, now }
    }

    /// Connects another client.
    fn connect(&mut self) -> ConnectionId {
        self.shard.accept_client(([127, 0, 0, 1], 2).into(), ListenerKind::Client)
    }

    /// Like [`Self::send_as`], with a space in place of each line break.
    fn call(&mut self, client: ConnectionId, lines: &str) -> String {
        let lines = if lines.is_empty() { String::new() } else { format!("{lines}\n") };
        self.send_as(client, &lines).0.trim_end().replace('\n', " ")
    }

    fn wait(&mut self, millis: u64) {
        self.now.moment = self.now.moment + Duration::from_millis(millis);
        self.shard.set_now(self.now);
    }

    /// Sends `lines` as one pipeline. Returns the replies, and whether the connection then closes.
    fn send(&mut self, lines: &str) -> (String, bool) {
        self.send_as(self.client, lines)
    }

    fn send_as(&mut self, client: ConnectionId, lines: &str) -> (String, bool) {
        self.shard.received(client, lines.replace('\n', "\r\n").as_bytes());
        for _ in 0..100 {
            self.shard.turn();
        }
        let mut replies = Vec::new();
        loop {
            let output = self.shard.output(client);
            let length = output.len();
            replies.extend_from_slice(output);
            let closes = self.shard.sent(client, length);
            if closes || length == 0 {
                return (String::from_utf8_lossy(&replies).replace("\r\n", "\n"), closes);
            }
        }
    }
}

fn send(lines: &str) -> (String, bool) {
    Node::new(None).send(lines)
}

/// Like [`send`], for a node that requires a password.
fn send_with_password(password: Option<&str>, lines: &str) -> (String, bool) {
    Node::new(password).send(lines)
}

#[test]
fn a_command_over_several_slots_with_an_argument_too_few_is_not_queued() {
    let (replies, closes) = send("MULTI\nMSET a 1 b\nEXEC\nPING\n");
    assert_eq!(
        replies,
        "+OK\n-ERR wrong number of arguments for 'mset' command\n\
         -EXECABORT Transaction discarded because of previous errors.\n+PONG\n"
    );
    assert!(!closes);
}

#[test]
fn commands_pipelined_after_quit_are_not_executed() {
    assert_eq!(send("SET k 1\nQUIT\nSET k 2\nGET k\n"), ("+OK\n+OK\n".into(), true));
    assert_eq!(send("MULTI\nQUIT\nSET k 2\nEXEC\n"), ("+OK\n+OK\n".into(), true));
}

#[test]
fn reply_skip_covers_exactly_the_next_command() {
    assert_eq!(send("CLIENT REPLY SKIP\nCLIENT ID\nPING\n").0, "+PONG\n");
    assert_eq!(send("CLIENT REPLY SKIP\nNOSUCH\nPING\n").0, "+PONG\n");
    assert_eq!(send("CLIENT REPLY SKIP\nSET k 1\nGET k\n").0, "$1\n1\n");
    let off = "CLIENT REPLY OFF\nCLIENT REPLY SKIP\nPING\nPING\nCLIENT REPLY ON\nPING\n";
    assert_eq!(send(off).0, "+OK\n+PONG\n");
}

/// Otherwise a client that waits for the reply to RESET would wait forever.
#[test]
fn reset_is_answered_though_replies_were_off() {
    assert_eq!(send("CLIENT REPLY OFF\nPING\nRESET\nPING\n").0, "+RESET\n+PONG\n");
    assert_eq!(send("CLIENT REPLY SKIP\nRESET\nPING\n").0, "+PONG\n", "as in Redis");
}

/// Clients send a stray DISCARD to clean up. That must not cancel a WATCH of other code.
#[test]
fn a_refused_command_keeps_the_watched_keys() {
    for refused in ["DISCARD", "EXEC", "DISCARD x", "UNWATCH x", "RESET x", "WATCH", "HELLO 9"] {
        let mut node = Node::new(None);
        let other = node.shard.accept_client(([127, 0, 0, 1], 2).into(), ListenerKind::Client);
        let (replies, _) = node.send(&format!("WATCH stock\n{refused}\n"));
        assert!(replies.starts_with("+OK\n-"), "{refused}: {replies}");
        node.send_as(other, "SET stock 9\n");
        let (replies, _) = node.send("MULTI\nSET stock 99\nEXEC\nGET stock\n");
        assert_eq!(replies, "+OK\n+QUEUED\n*-1\n$1\n9\n", "{refused}");
    }
}

#[test]
fn an_exec_that_is_called_wrongly_ends_the_transaction() {
    let aborted = "-EXECABORT Transaction discarded because of: wrong number of arguments for \
                   'exec' command\n";
    let (replies, _) = send("MULTI\nSET k 1\nEXEC x\nEXEC\nGET k\n");
    assert_eq!(replies, format!("+OK\n+QUEUED\n{aborted}-ERR EXEC without MULTI\n$-1\n"));
}

#[test]
fn a_scan_with_the_highest_count_finds_everything() {
    let mut node = Node::new(None);
    assert_eq!(node.send("MSET a 1 b 2 c 3\n").0, "+OK\n");
    let (mut cursor, mut keys) = ("0".to_owned(), Vec::new());
    // Whatever the count, a call visits a bounded number of slots, and at least one.
    for _ in 0..Slot::COUNT {
        let (replies, _) = node.send(&format!("SCAN {cursor} COUNT {}\n", i64::MAX));
        assert!(replies.starts_with("*2\n"), "{replies}");
        let mut texts =
            replies.lines().filter(|line| !line.starts_with(['*', '$'])).map(String::from);
        cursor = texts.next().unwrap();
        keys.extend(texts);
        if cursor == "0" {
            break;
        }
    }
    keys.sort();
    assert_eq!(keys, ["a", "b", "c"]);
    assert_eq!(cursor, "0");
}

#[test]
fn a_scan_with_a_negative_count_is_refused() {
    assert_eq!(send("SCAN 0 COUNT -1\n").0, "-ERR syntax error\n");
}

#[test]
fn connection_commands_are_refused_inside_multi() {
    let (replies, _) = send("MULTI\nCLIENT ID\nEXEC\nMULTI\nUNWATCH\nSET k 1\nEXEC\n");
    assert_eq!(
        replies,
        "+OK\n-ERR Command not allowed inside a transaction\n\
         -EXECABORT Transaction discarded because of previous errors.\n\
         +OK\n+QUEUED\n+QUEUED\n*2\n+OK\n+OK\n"
    );
}

#[test]
fn an_unauthenticated_client_cannot_send_large_commands() {
    let long = "x".repeat(20_000);
    let set = format!("*3\n$3\nSET\n$1\nk\n$20000\n{long}\n");
    let refused = "-ERR Protocol error: invalid bulk length (before AUTH)\n";
    assert_eq!(send_with_password(Some("secret"), &set), (refused.into(), true));
    let wrong = format!("AUTH wrong\n{set}");
    let (text, closes) = send_with_password(Some("secret"), &wrong);
    assert!(text.starts_with("-WRONGPASS") && text.ends_with(refused) && closes, "{text}");
    // Commands pipelined after AUTH are parsed with the limits of an authenticated client.
    let right = format!("AUTH secret\n{set}STRLEN k\n");
    assert_eq!(send_with_password(Some("secret"), &right), ("+OK\n+OK\n:20000\n".into(), false));
    let many = "*11\n".to_owned() + &"$1\na\n".repeat(11);
    let (text, closes) = send_with_password(Some("secret"), &many);
    assert!(text.contains("invalid multibulk length (before AUTH)") && closes, "{text}");
}

#[test]
fn atomic_two_key_commands_work_across_slots() {
    for (line, replies) in [
        ("MSETNX a 1 b 2", ":0 $1 v $-1"),
        ("MSETNX c 1 b 2", ":1 $1 v $1 2"),
        ("RENAME a b", "+OK $-1 $1 v"),
        ("RENAMENX a b", ":1 $-1 $1 v"),
        ("COPY a b", ":1 $1 v $1 v"),
    ] {
        let mut node = Node::new(None);
        node.send("SET a v\n");
        assert_eq!(node.call(node.client, &format!("{line}\nGET a\nGET b")), replies, "{line}");
    }
}

#[test]
fn subcommands_are_validated_before_forwarding() {
    let (replies, _) = send(
        "OBJECT HELP\nOBJECT ENCODING\nCLIENT NOSUCH\nMEMORY USAGE k\nSET k 12\n\
         OBJECT ENCODING k\nCOMMAND COUNT\n",
    );
    let head = "*13\n+OBJECT <subcommand> [<arg> [value] [opt] ...]. Subcommands are:\n";
    assert!(replies.starts_with(head), "{replies}");
    let rest = "-ERR wrong number of arguments for 'object|encoding' command\n\
                -ERR unknown subcommand 'NOSUCH'. Try CLIENT HELP.\n$-1\n+OK\n$3\nint\n:";
    assert!(replies.contains(rest), "{replies}");
}

#[test]
fn settings_change_all_together_or_not_at_all() {
    let mut node = Node::new(None);
    let (replies, _) = node.send(
        "CONFIG SET maxmemory 1mb slowlog-max-len 5\nCONFIG GET maxmemory slowlog-max-len\n\
         CONFIG SET maxmemory 5 appendonly yes\nCONFIG SET maxmemory 5 maxmemory 6\n\
         CONFIG SET maxmemory lots\nCONFIG SET slowlog-max-len 99999999\nCONFIG SET nosuch 1\n\
         CONFIG SET maxmemory 5 appendonly\nCONFIG SET appendonly no\nCONFIG GET maxmemory\n",
    );
    let failed =
        |name| format!("-ERR CONFIG SET failed (possibly related to argument '{name}') - ");
    let (memory, log) = (failed("maxmemory"), failed("slowlog-max-len"));
    assert_eq!(
        replies,
        format!(
            "+OK\n*4\n$9\nmaxmemory\n$7\n1048576\n$15\nslowlog-max-len\n$1\n5\n\
             {}can't set immutable config\n{memory}duplicate parameter\n\
             {memory}argument must be a memory value\n\
             {log}argument must be between 0 and 16384 inclusive\n\
             -ERR Unknown option or number of arguments for CONFIG SET - 'nosuch'\n\
             -ERR syntax error\n+OK\n*2\n$9\nmaxmemory\n$7\n1048576\n",
            failed("appendonly"),
        )
    );
    let (replies, _) = node.send("CONFIG SET maxmemory 1\nSET k v\nSET k v\nGET k\n");
    assert!(replies.contains("-OOM "), "{replies}");
}

#[test]
fn a_password_set_at_run_time_applies_to_new_connections() {
    let mut node = Node::new(None);
    assert_eq!(node.send("CONFIG SET requirepass secret\nPING\n").0, "+OK\n+PONG\n");
    let later = node.shard.accept_client(([127, 0, 0, 1], 2).into(), ListenerKind::Client);
    let (replies, _) = node.send_as(later, "PING\nAUTH secret\nPING\n");
    assert_eq!(replies, "-NOAUTH Authentication required.\n+OK\n+PONG\n");
}

#[test]
fn config_resetstat_resets_the_info_counters() {
    let mut node = Node::new(None);
    let commands = |node: &mut Node| {
        let (replies, _) = node.send("INFO stats\n");
        let line = replies.lines().find_map(|line| line.strip_prefix("total_commands_processed:"));
        line.unwrap().parse::<u64>().unwrap()
    };
    node.send(&"PING\n".repeat(50));
    assert!(commands(&mut node) >= 50);
    assert_eq!(node.send("CONFIG RESETSTAT\n").0, "+OK\n");
    assert!(commands(&mut node) < 5);
    assert!(node.send("CONFIG REWRITE\n").0.starts_with("-ERR Rewriting config file: "));
}

#[test]
fn a_slow_turn_is_logged_with_its_last_command() {
    let mut node = Node::new(None);
    let took = |node: &mut Node, lines: &str, micros| {
        node.send(lines);
        node.shard.record_turn_duration(Duration::from_micros(micros));
    };
    took(&mut node, "SET k v\n", 9_999);
    assert_eq!(node.send("SLOWLOG LEN\n").0, ":0\n");
    node.shard.record_turn_duration(Duration::ZERO);
    took(&mut node, "CLIENT SETNAME me\nGET k\n", 10_000);
    took(&mut node, "", 20_000_000);
    took(&mut node, "GET k\n", 20_000);
    let entry = |id, micros, words| {
        format!("*6\n:{id}\n:1700000000\n:{micros}\n{words}$11\n127.0.0.1:1\n$2\nme\n")
    };
    let (last, first) = (
        entry(1, 20_000, "*2\n$3\nGET\n$1\nk\n"),
        entry(0, 10_000, "*3\n$3\nGET\n$1\nk\n$33\n(last of 2 commands in this turn)\n"),
    );
    assert_eq!(node.send("SLOWLOG GET 1\nSLOWLOG LEN\n").0, format!("*1\n{last}:2\n"));
    assert_eq!(node.send("SLOWLOG GET\n").0, format!("*2\n{last}{first}"));
    assert_eq!(node.send("SLOWLOG RESET\nSLOWLOG GET -1\n").0, "+OK\n*0\n");
    node.send("CONFIG SET slowlog-log-slower-than -1\n");
    took(&mut node, "GET k\n", 30_000_000);
    node.send("CONFIG SET slowlog-log-slower-than 0 slowlog-max-len 2\n");
    for _ in 0..5 {
        took(&mut node, "GET k\n", 1);
    }
    assert_eq!(node.send("SLOWLOG LEN\n").0, ":2\n");
}

#[test]
fn the_slow_log_has_the_last_command_of_a_closed_connection() {
    let mut node = Node::new(None);
    let (_, closes) = node.send("CLIENT SETNAME me\nAUTH hush\nQUIT\n");
    assert!(closes);
    node.shard.closed(node.client);
    node.shard.record_turn_duration(Duration::from_secs(1));
    let other = node.shard.accept_client(([127, 0, 0, 1], 2).into(), ListenerKind::Client);
    let entry = "*1\n*6\n:0\n:1700000000\n:1000000\n*2\n$4\nQUIT\n\
                 $33\n(last of 3 commands in this turn)\n$11\n127.0.0.1:1\n$2\nme\n";
    assert_eq!(node.send_as(other, "SLOWLOG GET\n").0, entry);
}

#[test]
fn the_slow_log_has_the_client_kill_that_closed_its_own_connection() {
    let mut node = Node::new(None);
    node.send("CLIENT KILL 127.0.0.1:1\n");
    node.shard.record_turn_duration(Duration::from_secs(1));
    let other = node.shard.accept_client(([127, 0, 0, 1], 2).into(), ListenerKind::Client);
    let (replies, _) = node.send_as(other, "SLOWLOG GET\n");
    let words = "*3\n$6\nCLIENT\n$4\nKILL\n$11\n127.0.0.1:1\n$11\n127.0.0.1:1\n$0\n\n";
    assert!(replies.ends_with(words), "{replies}");
}

#[test]
fn the_slow_log_omits_passwords() {
    let mut node = Node::new(Some("hush"));
    for lines in ["AUTH hush\n", "HELLO 2 AUTH default hush\n", "CONFIG SET requirepass hush\n"] {
        node.send(lines);
        node.shard.record_turn_duration(Duration::from_secs(1));
    }
    let (replies, _) = node.send("SLOWLOG GET\n");
    assert!(replies.starts_with("*3\n") && !replies.contains("hush"), "{replies}");
}

#[test]
fn a_node_that_other_machines_reach_keeps_a_password() {
    let mut node = Node::with(|config| {
        config.password = Some("hush".into());
        config.listeners = ListenerSettings { clients_max: 77, open: true };
    });
    let (replies, _) = node.send("AUTH hush\nCONFIG SET requirepass \"\"\nCONFIG GET maxclients\n");
    assert_eq!(
        replies,
        "+OK\n-ERR CONFIG SET failed (possibly related to argument 'requirepass') - this node is \
         reachable from other machines, so it needs a password\n*2\n$10\nmaxclients\n$2\n77\n"
    );
    let mut closed = Node::new(Some("hush"));
    assert_eq!(closed.send("AUTH hush\nCONFIG SET requirepass \"\"\n").0, "+OK\n+OK\n");
}

#[test]
fn paused_clients_wait_and_lose_nothing() {
    let mut node = Node::new(None);
    let other = node.shard.accept_client(([127, 0, 0, 1], 2).into(), ListenerKind::Client);
    let lines = "SET k 1\nCLIENT PAUSE 1000 WRITE\nGET k\nMULTI\nGET k\nEXEC\nINCR k\nGET k\n";
    let read = "+OK\n+OK\n$1\n1\n+OK\n+QUEUED\n*1\n$1\n1\n";
    assert_eq!(node.send(lines).0, read);
    let (reader, _) = node.send_as(other, "GET k\nNOSUCH\nCLIENT PAUSE 500 ALL\nPING\n");
    assert!(reader.starts_with("$1\n1\n-ERR unknown ") && reader.ends_with("\n+OK\n"), "{reader}");
    // The longer pause applies.
    node.wait(999);
    assert_eq!(node.send_as(other, "GET k\n").0, "");
    assert_eq!(node.shard.deadline(), Moment(1) + Duration::from_secs(1));
    node.wait(1);
    let (other_replies, _) = node.send_as(other, "");
    assert!(other_replies.starts_with("+PONG\n$1\n"), "{other_replies}");
    assert_eq!(node.send("").0, ":2\n$1\n2\n");
    node.send("CLIENT PAUSE 1000 WRITE\n");
    assert_eq!(node.send_as(other, "INCR k\n").0, "");
    assert_eq!(node.send("CLIENT UNPAUSE\n").0, "+OK\n");
    assert_eq!(node.send_as(other, "").0, ":3\n");
    let wrong = "CLIENT PAUSE x\nCLIENT PAUSE -1\nCLIENT PAUSE 3600001\nCLIENT PAUSE 1 FOO\n";
    assert_eq!(
        node.send(wrong).0,
        "-ERR timeout is not an integer or out of range\n-ERR timeout is negative\n\
         -ERR timeout of 3600001 ms exceeds the limit of 3600000\n\
         -ERR CLIENT PAUSE mode must be WRITE or ALL\n"
    );
}

#[test]
fn shutdown_closes_the_connection_and_stops_the_node() {
    for line in [
        "SHUTDOWN\n",
        "shutdown nosave now force\n",
        "SHUTDOWN FAILOVER\n",
        "SHUTDOWN SAFE FORCE\n",
    ] {
        let mut node = Node::new(None);
        assert_eq!(node.send(&format!("PING\n{line}PING\n")), ("+PONG\n".into(), true));
        assert_eq!(node.shard.next_action(), Some(Action::Stop));
    }
    let mut node = Node::new(None);
    let refused = ["SAVE", "ABORT", "SAVE NOSAVE", "ABORT NOW", "LATER", "SAFE"];
    for words in refused {
        let (replies, closes) = node.send(&format!("SHUTDOWN {words}\n"));
        assert!(replies.starts_with("-ERR ") && !closes, "{words}: {replies}");
    }
    assert_eq!(
        node.send("MULTI\nSHUTDOWN\nEXEC\n").0,
        "+OK\n-ERR Command not allowed inside a transaction\n\
         -EXECABORT Transaction discarded because of previous errors.\n"
    );
    assert_eq!(node.shard.next_action(), None);
}

#[test]
fn commands_of_unsupported_features_get_empty_replies_or_errors() {
    let (replies, _) = send(
        "WAIT 1 0\nLATENCY LATEST\nLATENCY HISTORY command\nLATENCY RESET\nLATENCY HISTOGRAM\n\
         CLIENT GETREDIR\nCLIENT UNBLOCK 7\nCLIENT NO-EVICT on\nCLIENT NO-TOUCH off\n\
         CLIENT TRACKING off\nCLIENT NO-EVICT maybe\nWAITAOF 1 0 0\n",
    );
    assert_eq!(
        replies,
        ":0\n*0\n*0\n:0\n*0\n:-1\n:0\n+OK\n+OK\n+OK\n\
         -ERR syntax error\n-ERR WAITAOF cannot be used: this node has no --data-dir\n"
    );
}

#[test]
fn clients_are_listed_by_id() {
    let mut node = Node::new(None);
    let other = node.shard.accept_client(([127, 0, 0, 1], 2).into(), ListenerKind::Client);
    let third = node.shard.accept_client(([127, 0, 0, 1], 3).into(), ListenerKind::Client);
    let id_of = |node: &mut Node, client| {
        node.send_as(client, "CLIENT ID\n").0.trim_matches([':', '\n']).to_owned()
    };
    let (other, third) = (id_of(&mut node, other), id_of(&mut node, third));
    let (replies, _) = node.send(&format!("CLIENT LIST ID {other} {third} 999\n"));
    let ids: Vec<&str> = replies.lines().filter_map(|line| line.strip_prefix("id=")).collect();
    assert_eq!(ids.len(), 2, "{replies}");
    assert!(ids[0].starts_with(&format!("{other} ")) && ids[1].starts_with(&format!("{third} ")));
}
