use std::time::Duration;

use piccolo_gossip::State::{self, Alive, Dead, Joining, Leaving};
use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Now;

use crate::shard::protocol::announcement::Announcement;
use crate::shard::testing::{connect, leader, send_line, show_members, single_shard, wait};
use crate::shard::{ConnectionId, ListenerKind, Members, NodeView, Shard};

const ADDRESS: &str = "SENTINEL get-master-addr-by-name mymaster";

/// Members with ids from 1, and client ports from 7001.
fn members(states: &[State], majority: bool) -> Members {
    let node = |(number, state): (u16, &State)| {
        let client = ([10, 0, 0, 1], 7000 + number).into();
        NodeView {
            id: NodeId(number.into()),
            name: format!("n{number}"),
            client,
            cluster_client: ([10, 0, 0, 1], 1).into(),
            peer: ([10, 0, 0, 1], 2).into(),
            state: *state,
            zone: String::new(),
            weight: 1,
            shards: 1,
        }
    };
    Members { nodes: (1..).zip(states).map(node).collect(), majority, ..Members::default() }
}

/// Node 1, whose peers know no master, and a client of it.
struct Node(Shard, ConnectionId);

impl Node {
    fn new(members: Members) -> Self {
        let mut shard = leader(Now::default());
        for node in &members.nodes[1..] {
            shard.server_commands.announcer.receive(node.id, Announcement::default(), &members);
        }
        show_members(&mut shard, members);
        let client = connect(&mut shard);
        Self(shard, client)
    }

    /// The reply as one line, without the lengths of strings.
    fn send(&mut self, line: &str) -> String {
        let reply = send_line(&mut self.0, self.1, line);
        reply.lines().filter(|line| !line.starts_with('$')).collect::<Vec<_>>().join(" ")
    }

    fn subscribed(members: Members) -> Self {
        let mut node = Self::new(members.clone());
        assert_eq!(node.send("SUBSCRIBE +switch-master"), "*3 subscribe +switch-master :1");
        assert_eq!(node.messages_after(members), "");
        node
    }

    fn messages_after(&mut self, members: Members) -> String {
        show_members(&mut self.0, members);
        wait(&mut self.0, Duration::from_secs(1));
        self.send("").replace("*3 message +switch-master ", "")
    }
}

#[test]
fn a_node_names_the_master_and_lists_the_other_available_nodes() {
    let mut node = Node::new(members(&[Alive, Dead, Alive, Leaving], true));
    assert_eq!(node.send(ADDRESS), "*2 10.0.0.1 7001");
    let master = node.send("SENTINEL MASTER mymaster");
    assert!(master.starts_with("*40 name mymaster ip 10.0.0.1 port 7001 "), "{master}");
    assert!(master.contains(" flags master ") && master.contains(" num-other-sentinels 1 "));
    assert_eq!(node.send("SENTINEL MASTERS"), format!("*1 {master}"));
    let others = node.send("SENTINEL SENTINELS mymaster");
    assert!(others.starts_with("*1 *22 ") && others.contains(" port 7003 "), "{others}");
    assert!(node.send("SENTINEL CKQUORUM mymaster").starts_with("+OK 2 usable Sentinels"));
    assert_eq!(node.send("SENTINEL REPLICAS mymaster\r\nSENTINEL SLAVES mymaster"), "*0 *0");
    assert!(master.contains(&format!(" runid {} ", node.send("SENTINEL MYID"))));
    assert_eq!(node.send("ROLE"), "*3 master :0 *0");
    node.send("HELLO 3");
    assert!(node.send("SENTINEL MASTER mymaster").starts_with("%20 name mymaster "));
}

#[test]
fn the_subcommands_have_the_names_of_valkey_too() {
    let mut node = Node::new(members(&[Alive], true));
    assert_eq!(node.send("SENTINEL GET-PRIMARY-ADDR-BY-NAME mymaster"), node.send(ADDRESS));
    assert_eq!(node.send("SENTINEL PRIMARY mymaster"), node.send("SENTINEL MASTER mymaster"));
    assert_eq!(node.send("SENTINEL PRIMARIES"), node.send("SENTINEL MASTERS"));
}

#[test]
fn a_leaving_node_names_a_node_that_is_ready() {
    let mut node = Node::new(members(&[Leaving, Dead, Joining, Leaving, Alive], true));
    assert_eq!(node.send(ADDRESS), "*2 10.0.0.1 7005");
    assert_eq!(Node::new(members(&[Leaving], true)).send(ADDRESS), "*-1");
}

#[test]
fn a_node_without_a_quorum_names_no_master() {
    let mut node = Node::new(members(&[Alive, Dead, Dead], false));
    assert_eq!(node.send(ADDRESS), "*-1");
    assert_eq!(node.send("SENTINEL MASTERS"), "*0");
    assert!(node.send("SENTINEL MASTER mymaster").starts_with("-NOQUORUM "));
    assert!(node.send("SENTINEL CKQUORUM mymaster").starts_with("-NOQUORUM "));
    let mut outside = single_shard(NodeId(1), Now::default());
    let client = connect(&mut outside);
    assert_eq!(Node(outside, client).send(ADDRESS), "*-1");
}

#[test]
fn only_a_majority_wins_a_tie_or_stops_counting_gone_nodes() {
    let has_master = |members| Node::new(members).send(ADDRESS) != "*-1";
    for majority in [false, true] {
        assert!(has_master(members(&[Alive, Alive, Dead], majority)));
        assert_eq!(has_master(members(&[Alive, Dead], majority)), majority);
        let gone = [NodeId(2), NodeId(3)].into();
        let shrunk = Members { gone, ..members(&[Alive, Dead, Dead], majority) };
        assert_eq!(has_master(shrunk), majority);
    }
}

#[test]
fn only_the_configured_names_are_known() {
    let mut node = Node::new(members(&[Alive], true));
    node.0.env.context.settings.sentinel_names = ["jobs".into(), "cache".into()].into();
    assert_eq!(node.send("SENTINEL get-master-addr-by-name cache"), "*2 10.0.0.1 7001");
    assert!(node.send("SENTINEL MASTERS").starts_with("*2 *40 name cache "));
    for subcommand in ["get-master-addr-by-name", "master", "replicas", "sentinels", "ckquorum"] {
        let reply = node.send(&format!("SENTINEL {subcommand} mymaster"));
        assert!(reply.starts_with("-ERR No such master with that name"), "{reply}");
    }
}

#[test]
fn the_cluster_port_has_a_role_but_is_no_sentinel() {
    let mut node = Node::new(members(&[Alive], true));
    node.1 = node.0.accept_client(([127, 0, 0, 1], 2).into(), ListenerKind::Cluster);
    assert_eq!(node.send("ROLE"), "*3 master :0 *0");
    assert!(node.send("SENTINEL MASTERS").starts_with("-ERR SENTINEL is not available"));
}

#[test]
fn only_a_new_master_is_reported() {
    let mut node = Node::subscribed(members(&[Alive, Alive, Alive], true));
    let mut after = |states: [State; 3]| node.messages_after(members(&states, true));
    assert_eq!(after([Alive, Leaving, Alive]), "");
    assert_eq!(after([Alive, Alive, Dead]), "");
    assert_eq!(after([Leaving, Alive, Dead]), "mymaster 10.0.0.1 7001 10.0.0.1 7002");
    assert_eq!(after([Leaving, Alive, Alive]), "");
}

#[test]
fn a_new_master_is_not_reported_until_there_is_a_quorum() {
    let mut node = Node::subscribed(members(&[Alive, Alive, Alive], true));
    assert_eq!(node.messages_after(members(&[Leaving, Dead, Dead], false)), "");
    let back = members(&[Leaving, Dead, Alive], false);
    assert_eq!(node.messages_after(back), "mymaster 10.0.0.1 7001 10.0.0.1 7003");
}
