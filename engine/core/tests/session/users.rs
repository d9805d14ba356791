//! Users on one shard: logins, changes that affect open connections, and the audit log.

use std::sync::Mutex;

use super::*;

const NO_KEY: &str = "-NOPERM No permissions to access a key";

impl Node {
    fn admin(&mut self, lines: &str) -> String {
        self.call(self.client, lines)
    }

    /// Adds rules to the user `u`, and connects as that user.
    fn user_with(&mut self, rules: &str) -> ConnectionId {
        assert_eq!(self.admin(&format!("ACL SETUSER u on >p {rules}")), "+OK");
        let client = self.connect();
        assert_eq!(self.call(client, "AUTH u p"), "+OK");
        client
    }

    fn closed_clients(&mut self) -> Vec<ConnectionId> {
        let actions = std::iter::from_fn(|| self.shard.next_action());
        actions.filter_map(|it| if let Action::Close(id) = it { Some(id) } else { None }).collect()
    }
}

#[test]
fn a_change_applies_to_the_next_command_of_an_open_connection() {
    let mut node = Node::new(None);
    let user = node.user_with("+@all ~a*");
    assert_eq!(node.call(user, "SET a 1\nGET b\nGET a"), format!("+OK {NO_KEY} $1 1"));
    let switches = node.admin("GET b\nAUTH u p\nGET b\nRESET\nGET b");
    assert_eq!(switches, format!("$-1 +OK {NO_KEY} +RESET $-1"));
    assert_eq!(node.call(user, "ACL SETUSER u resetkeys\nGET a"), format!("+OK {NO_KEY}"));
    assert_eq!(node.admin("ACL SETUSER default resetkeys\nGET a"), format!("+OK {NO_KEY}"));
}

#[test]
fn exec_runs_nothing_if_a_queued_command_is_no_longer_allowed() {
    let mut node = Node::new(None);
    let user = node.user_with("+@all ~*");
    node.call(user, "MULTI\nSET a 1\nINCR b");
    node.admin("ACL SETUSER u -incr");
    assert!(node.call(user, "EXEC").starts_with("-EXECABORT"));
    node.call(user, "MULTI\nEVAL \"return redis.call('set','a',1)\" 1 a");
    node.admin("ACL SETUSER u -set");
    assert!(node.call(user, "EXEC").contains("ACL failure in script"));
    assert_eq!(node.call(user, "EXISTS a b"), ":0");
}

#[test]
fn a_client_cannot_name_the_caller_of_its_script() {
    let mut node = Node::new(None);
    let user = node.user_with("+@all ~a");
    let eval = "EVAL \"return redis.call('set','b',1)\" \"0 127.0.0.1:1 u +@all ~*\"";
    for lines in [eval, &format!("MULTI\n{eval}\nEXEC"), &format!("SELECT 16\n{eval}")] {
        assert!(node.call(user, lines).contains("not an integer"), "{lines}");
    }
    let check = "EVAL \"return {redis.acl_check_cmd('get','a'),redis.acl_check_cmd('get','b')}\" 0";
    assert_eq!(node.call(user, check), "*2 :1 $-1");
}

#[test]
fn blocked_clients_and_subscribers_get_nothing_after_they_lose_the_permission() {
    let mut node = Node::new(None);
    let [blocked, kept, revoked] = [(); 3].map(|()| node.user_with("+@all ~q &a &b"));
    assert_eq!(node.call(blocked, "BLPOP q 0"), "");
    node.call(kept, "SUBSCRIBE a");
    node.call(revoked, "SUBSCRIBE b");
    let replies = node.admin("ACL SETUSER u resetkeys resetchannels &a\nPUBLISH b m\nRPUSH q 1");
    assert!(replies.starts_with("+OK"), "{replies}");
    assert_eq!(node.closed_clients(), [revoked]);
    assert_eq!(node.call(blocked, ""), NO_KEY);
    let rejected =
        "cmdstat_blpop:calls=0,usec=0,usec_per_call=0.00,rejected_calls=1,failed_calls=0";
    assert!(node.admin("INFO commandstats").contains(rejected));
    assert_eq!(node.admin("LLEN q\nPUBLISH a m\nPUBLISH b m"), ":1 :1 :0");
}

#[test]
fn a_user_that_is_deleted_and_created_in_one_turn_loses_its_connections() {
    let mut node = Node::new(None);
    let (user, second) = (node.user_with("+@all"), node.connect());
    node.shard.received(node.client, b"ACL DELUSER u\r\n");
    assert_eq!(node.call(second, "ACL SETUSER u on >other +@all"), "+OK");
    assert_eq!(node.closed_clients(), [user]);
    assert_eq!(
        node.send_as(second, "AUTH u other\nACL DELUSER u\nPING\n"),
        ("+OK\n:1\n".into(), true)
    );
}

#[test]
fn requirepass_is_the_password_of_the_default_user() {
    let mut node = Node::new(Some("a"));
    node.admin("AUTH a");
    for (change, accepted) in [
        ("ACL SETUSER default -flushall", "a"),
        ("CONFIG SET requirepass b", "b"),
        ("ACL SETUSER default >c", "bc"),
        ("CONFIG SET requirepass a", "a"),
        ("ACL SETUSER default off", ""),
        ("ACL SETUSER default on >b requirepass", "a"),
    ] {
        assert_eq!(node.admin(change), "+OK");
        let client = node.connect();
        assert!(node.call(client, "GET k").starts_with("-NOAUTH"), "{change}");
        let found = "abc".chars().filter(|it| node.call(client, &format!("AUTH {it}")) == "+OK");
        assert_eq!(found.collect::<String>(), accepted, "{change}");
    }
}

#[test]
fn a_certificate_logs_in_only_an_enabled_user() {
    let mut node = Node::new(None);
    node.admin("ACL SETUSER u on +acl\nACL SETUSER disabled +acl");
    for (name, expected) in [("u", "$1 u"), ("disabled", "-NOAUTH"), ("unknown", "-NOAUTH")] {
        let client = node.connect();
        node.shard.authenticate_by_certificate(client, name.as_bytes());
        assert!(node.call(client, "ACL WHOAMI").starts_with(expected), "{name}");
    }
}

#[test]
fn the_audit_log_says_who_did_what_and_has_no_password_or_value() {
    let (config, now) = (ShardConfig::single_shard(NodeId(1)), Now::default());
    let lines = Arc::new(Mutex::new(Vec::new()));
    let sink = lines.clone();
    config.shared[0].users().audit.set_sink(move |event| {
        assert_eq!(event.actor.address, Some(([127, 0, 0, 1], 9).into()), "{event:?}");
        let (user, detail) = (event.actor.user.escape_ascii(), event.detail.escape_ascii());
        sink.lock().unwrap().push(format!("{user}: {} {detail}", event.name).trim_end().to_owned());
    });
    let mut shard = Shard::new(&config, now);
    shard.control(Control::Enter { cluster: ClusterId(7), create: true });
    let client = shard.accept_client(([127, 0, 0, 1], 9).into(), ListenerKind::Client);
    let mut node = Node { shard, client, now };
    for (command, expected) in [
        ("ACL SETUSER u on >secret +@all", "default: acl-setuser u on >(redacted) +@all"),
        ("ACL SETUSER u secret", ""),
        ("CONFIG SET requirepas secret", ""),
        ("CONFIG SET requirepass secret", "default: config-set requirepass (redacted)"),
        ("AUTH u secreT\nAUTH u secret", "u: auth-failed AUTH"),
        ("SET k secret", "u: denied key k"),
        ("FLUSHALL nonsense\nSELECT 16\nFLUSHDB", "u: flushdb database 16"),
        ("MULTI\nFLUSHALL\nDISCARD\nMULTI\nFLUSHDB\nEXEC", "u: flushdb database 16"),
        ("EVAL \"redis.call('flushdb')\" 0", "u: flushdb database 16"),
        ("CLIENT KILL USER default", "u: client-kill USER default"),
        ("SHUTDOWN", "u: shutdown"),
    ] {
        node.admin(command);
        assert_eq!(std::mem::take(&mut *lines.lock().unwrap()).join("\n"), expected, "{command}");
    }
}

#[test]
fn an_operator_can_remove_the_password_of_a_node() {
    for lines in ["ACL SETUSER default nopass", "ACL SETUSER default >b\nCONFIG SET requirepass ''"]
    {
        let mut node = Node::new(Some("a"));
        node.admin(&format!("AUTH a\n{lines}"));
        let client = node.connect();
        assert_eq!(node.call(client, "GET k"), "$-1", "{lines}");
    }
}

#[test]
fn a_command_with_a_pointer_removes_another_type_only_with_del_or_its_own_grant() {
    for command in ["PICCOLO.JSON.DEL long-name ''", "PICCOLO.JSON.SET long-name '' 1 PERSIST"] {
        for (rules, is_removed) in [
            ("+@json", false),
            ("+@all -del", false),
            ("+@json (+del ~other)", false),
            ("+@json +del", true),
            ("+piccolo.json.del +piccolo.json.set", true),
        ] {
            let mut node = Node::new(None);
            let user = node.user_with(&format!("~* {rules}"));
            node.admin("RPUSH long-name 1");
            let reply = node.call(user, command);
            assert_eq!(reply.starts_with("-WRONGTYPE"), !is_removed, "{rules}: {reply}");
            assert_eq!(node.admin("TYPE long-name") != "+list", is_removed, "{rules}");
            node.admin("DEL long-name\nJSON.SET long-name $ 2");
            assert!(node.call(user, command).starts_with("*2"), "{rules}");
        }
    }
}

#[test]
fn a_script_removes_another_type_with_a_pointer_only_with_del() {
    for call in ["'PICCOLO.JSON.DEL', KEYS[1], ''", "'PICCOLO.JSON.SET', KEYS[1], '', 1"] {
        for keys in ["1 jobs", "2 jobs other"] {
            for (rules, is_removed) in [("", false), ("+del", true)] {
                let mut node = Node::new(None);
                let user = node.user_with(format!("~* +@json +eval {rules}").trim());
                node.admin("RPUSH jobs 1");
                let reply = node.call(user, &format!("EVAL \"return redis.call({call})\" {keys}"));
                assert_eq!(reply.starts_with("-NOPERM"), !is_removed, "{keys} {rules}: {reply}");
                assert_eq!(node.admin("TYPE jobs") != "+list", is_removed, "{keys} {rules}");
            }
        }
    }
}

#[test]
fn a_command_with_a_pointer_obeys_the_denial_of_a_command_for_ttls() {
    let mut node = Node::new(None);
    let user = node.user_with("~* +@all -@keyspace");
    assert!(node.call(user, "PICCOLO.JSON.SET document '' {} PERSIST").starts_with("*2"));
    for option in ["EX 1", "PX 1", "EXAT 1", "IFMATCH * PXAT 1", "PERSIST"] {
        let reply = node.call(user, &format!("PICCOLO.JSON.MERGE document '' 1 {option}"));
        assert!(reply.starts_with("-NOPERM"), "{option}: {reply}");
    }
}
