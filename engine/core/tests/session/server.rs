//! The counts of refused commands, MEMORY, and the filters of CLIENT.

use crate::{Node, send};

/// The lines of INFO refusedstats, as `name=count`.
fn refused(node: &mut Node) -> Vec<String> {
    let (info, _) = node.send("INFO refusedstats\n");
    let lines = info.lines().filter_map(|line| line.strip_prefix("refusedstat_"));
    lines.map(|line| line.replace(":count", "")).collect()
}

#[test]
fn refused_commands_are_counted_by_name_until_resetstat() {
    let mut node = Node::new(None);
    node.send("FT.INFO k\nMULTI\nft.info k\nEXEC\nEVAL \"redis.call('FT.INFO','k')\" 0\n");
    node.send("LolWut\nCL.THROTTLE k\nCLIENT MAINT_NOTIFICATIONS on\nGET\n");
    let expected = ["cl.throttle=1", "client|maint_notifications=1", "ft.info=3", "lolwut=1"];
    assert_eq!(refused(&mut node), expected);
    node.send("CONFIG RESETSTAT\nLOLWUT\n");
    assert_eq!(refused(&mut node), ["lolwut=1"]);
}

#[test]
fn text_that_may_be_a_password_or_break_a_line_becomes_no_name() {
    let mut node = Node::new(Some("hush"));
    node.send("open sesame\nAUTH hush\nhush\nauthhush x\nHush x\nhush2 x\nACL >hush\n");
    node.send(&format!("\"a\\nb:c\" x\n{} x\n\"ft.\\n\" x\n", "a".repeat(33)));
    assert_eq!(refused(&mut node), ["ft.*=1", "other=8"]);
}

#[test]
fn made_up_names_are_bounded_and_displace_no_command_of_redis() {
    let mut node = Node::new(None);
    for first in 'a'..='j' {
        let lines: Vec<_> = ('a'..='t').map(|second| format!("z{first}{second} k\n")).collect();
        node.send(&lines.concat());
    }
    node.send("zaa k\nFAILOVER h\nTS.ADD k\n");
    let names = refused(&mut node);
    assert_eq!(names[..4], ["failover=1", "other=72", "ts.*=1", "zaa=2"]);
    assert_eq!(names.len(), 128 + 3);
}

#[test]
fn memory_stats_agree_with_the_keys_and_with_info() {
    let mut node = Node::new(None);
    node.send("SETRANGE a 100000 x\nSELECT 16\nSETRANGE b 100000 x\n");
    let stats = node.call(node.client, "MULTI\nMEMORY STATS\nEXEC");
    let field = |name| -> u64 {
        stats.split(' ').skip_while(|it| *it != name).nth(1).unwrap()[1..].parse().unwrap()
    };
    let used = field("total.allocated");
    assert!(node.send("INFO memory\n").0.contains(&format!("used_memory:{used}\n")));
    assert!((200_000..=used).contains(&field("dataset.bytes")), "{stats}");
    assert_eq!((field("keys.count"), field("keys.bytes-per-key")), (2, field("dataset.bytes") / 2));
}

#[test]
fn memory_doctor_reports_a_node_near_its_limit() {
    let mut node = Node::new(None);
    assert!(node.send("SETRANGE a 3000000 x\nMEMORY DOCTOR\n").0.contains("No memory problem"));
    assert!(node.send("CONFIG SET maxmemory 3mb\nMEMORY DOCTOR\n").0.contains("90 % of maxmemory"));
}

#[test]
fn routine_commands_of_clients_are_answered() {
    assert_eq!(send("CLIENT CAPA redirect\nMEMORY PURGE\n").0, "+OK\n+OK\n");
}

#[test]
fn a_node_without_a_data_directory_refuses_to_save() {
    let error = "-ERR nothing can be saved: this node has no --data-dir\n";
    assert_eq!(send("SAVE\nBGSAVE\nBGSAVE SCHEDULE\nBGREWRITEAOF\n").0, error.repeat(4));
}

#[test]
fn waitaof_for_no_copy_needs_no_disk() {
    let mut node = Node::new(None);
    assert_eq!(node.send("WAITAOF 0 0 0\nWAITAOF 0 0 50\n").0, "*2\n:0\n:0\n".repeat(2));
    assert!(node.send("WAITAOF 0 1 0\n").0.starts_with("-ERR WAITAOF cannot be used"));
}

#[test]
fn clients_are_killed_by_age_idle_time_and_ip() {
    let mut node = Node::new(None);
    let [_idle, active] = [node.connect(), node.connect()];
    node.wait(5000);
    node.call(active, "PING");
    node.connect();
    let filters =
        ["IDLE 6", "IDLE 5", "MAXAGE 6", "MAXAGE 5", "IP 127.0.0", "IP 127.0.0.1 FLAGS N"];
    let killed = filters.map(|filter| node.call(node.client, &format!("CLIENT KILL {filter}")));
    assert_eq!(killed, [":0", ":1", ":0", ":1", ":0", ":1"]);
}

#[test]
fn client_kill_says_that_an_id_is_invalid() {
    let mut node = Node::new(None);
    for id in ["x", "1.5", "0", "99999999999999999999", "x TYPE normal"] {
        let reply = node.call(node.client, &format!("CLIENT KILL ID {id}"));
        assert_eq!(reply, "-ERR client-id should be greater than 0", "{id}");
    }
}

#[test]
fn exec_without_authentication_is_aborted() {
    assert_eq!(
        Node::new(Some("secret")).send("EXEC\n").0,
        "-EXECABORT Transaction discarded because of: NOAUTH Authentication required.\n"
    );
}

#[test]
fn info_has_the_used_share_of_the_peak_memory() {
    let (info, _) = Node::new(None).send("INFO memory\n");
    assert!(info.contains("\nused_memory_peak_perc:100.00%\n"), "{info}");
}
