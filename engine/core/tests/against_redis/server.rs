//! Compares MONITOR, the filters of CLIENT, and COMMAND GETKEYSANDFLAGS with Valkey.

use piccolo_schema::time::UnixMillis;

use crate::escape;
use crate::generate::Random;
use crate::ours::Node;
use crate::redis::{Redis, words};

/// The lines of MONITOR, without times and addresses.
fn comparable_lines(output: &[u8]) -> Vec<String> {
    let comparable = |line: &str| {
        let (origin, command) = line.split_once(" [")?.1.split_once("] ")?;
        let (database, client) = origin.split_once(' ')?;
        Some(format!("{database} {} {command}", client == "lua"))
    };
    String::from_utf8_lossy(output).lines().filter_map(comparable).collect()
}

#[test]
#[ignore = "needs Valkey 9.1"]
fn monitor_shows_the_lines_of_valkey() {
    const LINES: &str = "SET a 1|get a|LPUSH a x|GET|NOSUCH a|MSET a 1 b 2|SELECT 3|DBSIZE|\
        CONFIG GET x|ACL SETUSER u >hush|AUTH hush|AUTH u hush|HELLO 2 AUTH u hush SETNAME n|\
        MULTI|INCR a|SELECT 4|INCR b|EXEC|MULTI|INCR a|DISCARD|MULTI|INCR a|NOSUCH|EXEC|\
        EVAL redis.call('set',KEYS[1],1) 1 a|EVAL redis.call('ping') 0|\
        EVAL redis.call('ping');redis.call('get','a') 0|EVAL redis.call('publish','c','m') 0|\
        EVAL redis.call('incr',KEYS[1]);redis.call('select',1);redis.call('incr','b') 1 a|\
        EVAL redis.call('mget',unpack(KEYS));redis.pcall('nosuch') 2 a b";
    let (valkey, mut node) = (Redis::valkey("monitor"), Node::start(UnixMillis(0)));
    let (mut client, mut their_listener, listener) =
        (valkey.connect(), valkey.connect(), node.connect());
    assert_eq!(node.send_from(listener, &words(["MONITOR"])), their_listener.send_line("MONITOR"));
    let every_byte = vec![b"ECHO".to_vec(), (0..=255).collect()];
    for command in LINES.split('|').map(|line| words(line.split(' '))).chain([every_byte]) {
        client.send(&command);
        node.send(&command);
    }
    let theirs = their_listener.send_and_read(&words(["RESET"]), |it| it.ends_with(b"+RESET\r\n"));
    assert_eq!(comparable_lines(&node.messages(listener)), comparable_lines(&theirs));
}

#[test]
#[ignore = "needs Valkey 9.1"]
fn random_filters_select_the_same_clients() {
    const CLIENTS: [&str; 4] = [
        "CLIENT SETNAME a|CLIENT SETINFO LIB-NAME l|CLIENT CAPA x redirect|SELECT 1",
        "CLIENT SETNAME b|CLIENT SETINFO LIB-VER 1|CLIENT NO-EVICT on|MULTI",
        "CLIENT SETNAME c|READONLY|CLIENT CAPA x|CLIENT NO-TOUCH on|SUBSCRIBE s",
        "CLIENT SETNAME d|ACL SETUSER u on >p +@all|AUTH u p|CLIENT NO-EVICT on",
    ];
    const OPTIONS: &str = "TYPE normal|type PUBSUB|TYPE primary|TYPE x|USER u|USER default|USER x|\
        NAME a|NAME |LIB-NAME l|LIB-VER 1|DB 0|DB 1|DB 32|DB x|FLAGS e|FLAGS xe|FLAGS TP|\
        FLAGS r|FLAGS Q|FLAGS |CAPA r|CAPA x|IP 10.0.0.1|ADDR x|LADDR x|ID 999 998|ID x|ID|\
        MAXAGE 9999|MAXAGE 0|MAXAGE x|IDLE 9999|IDLE -1|IDLE x|SKIPME yes|SKIPME no|SKIPME x|\
        NAME|X y";
    let (valkey, mut node) = (Redis::valkey("filters"), Node::start(UnixMillis(0)));
    let mut theirs = valkey.connect();
    let _open = CLIENTS.map(|lines| {
        let (mut theirs, ours) = (valkey.connect(), node.connect());
        for line in lines.split('|') {
            assert_eq!(node.send_from(ours, &words(line.split(' '))), theirs.send_line(line));
        }
        theirs
    });
    let selected = |reply: &[u8]| {
        let text = escape(reply);
        let names = text.split(' ').filter(|it| text.starts_with('-') || it.starts_with("name="));
        names.collect::<Vec<_>>().join(" ")
    };
    let options: Vec<_> = OPTIONS.split('|').collect();
    let mut random = Random(1);
    for _ in 0..2000 {
        let mut line =
            random.pick(&["CLIENT LIST", "CLIENT LIST", "CLIENT KILL ID 997"]).to_owned();
        for _ in 0..=random.below(3) {
            line.extend([random.pick(&[" ", " NOT-"]), random.pick(&options)]);
        }
        let reply = node.send(&words(line.split(' ')));
        assert_eq!(selected(&reply), selected(&theirs.send_line(&line)), "{line}");
    }
}

#[test]
#[ignore = "needs Valkey 9.1"]
fn keys_have_the_flags_of_valkey() {
    const CALLS: &str = "GET a|SET a 1|SET a 1 GET|MSET a 1 b 2|DEL a b|RENAME a b|SORT a|\
        SORT a STORE b|BITFIELD a GET u8 0|BITFIELD a SET u8 0 1|BITOP AND a b c|SMOVE a b c|\
        ZUNIONSTORE a 2 b c|ZUNION 3 a|XREAD STREAMS a b 0 0|EVAL x 2 a b c|EVAL_RO x 1 a|EVAL x 0|\
        BLPOP a b 0|MEMORY USAGE a|SPUBLISH a b|CLUSTERSCAN 0|PING|NOSUCH a|GET a b";
    let (valkey, mut node) = (Redis::valkey("key-flags"), Node::start(UnixMillis(0)));
    let mut theirs = valkey.connect();
    for protocol in ["2", "3"] {
        node.send(&words(["HELLO", protocol]));
        theirs.send(&words(["HELLO", protocol]));
        for call in CALLS.split('|') {
            let command = words(["COMMAND", "GETKEYSANDFLAGS"].into_iter().chain(call.split(' ')));
            assert_eq!(escape(&node.send(&command)), escape(&theirs.send(&command)), "{call}");
        }
    }
}
