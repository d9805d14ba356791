//! When a node lets an empty namesake replace a durable voter. These are real `Node`s on a perfect
//! network, and the tests stand in for their shards.

use piccolo_admin_api::verdict::{Grade, Verdict};
use piccolo_core::node::{Node, NodeAction, NodeConfig, NodeOutput, Observed, Persistence};
use piccolo_gossip::{Config, Gossip, Me, Report, Start};
use piccolo_schema::features::{DATA_DIRECTORY, STORES_VOTES, SUPPORTED};
use piccolo_schema::ids::{ClusterId, NodeId, Slot};
use piccolo_schema::limits::PROTOCOL;
use piccolo_schema::time::Moment;
use piccolo_sim::membership::{address, seconds};

const HALF: u16 = Slot::COUNT / 2;

struct Cluster {
    now: Moment,
    nodes: Vec<Node>,
    warnings: [Vec<String>; 3],
}

impl Cluster {
    /// Three voters, of which the first has just restarted on an empty directory. The other two
    /// have been leading all slots.
    fn with_wiped_node() -> Self {
        let now = Moment(1_000_000);
        let nodes = (0..3).map(|index| start(index, now, STORES_VOTES)).collect();
        let mut cluster = Self { now, nodes, warnings: Default::default() };
        cluster.run(10, [0, HALF, HALF]);
        assert!(cluster.is_admitted());
        cluster.nodes[0] = start(0, cluster.now, 0);
        cluster
    }

    /// Runs for `time` seconds, in which the nodes report that they lead `led` slots with a quorum.
    fn run(&mut self, time: u64, led: [u16; 3]) {
        for _ in 0..time * 100 {
            self.now = self.now + seconds(1) / 100;
            for (index, led) in led.into_iter().enumerate().take(self.nodes.len()) {
                self.nodes[index].observe(self.now, Observed::default());
                self.nodes[index].set_report(Report { led, ..Report::default() });
                self.nodes[index].advance(self.now);
                self.perform_actions(index);
            }
        }
    }

    fn perform_actions(&mut self, index: usize) {
        while let Some(output) = self.nodes[index].next_output() {
            let NodeOutput::Action(action) = output else { continue };
            match action {
                NodeAction::Send { to, datagram } => {
                    let mut nodes = self.nodes.iter_mut().zip(1..);
                    if let Some((node, _)) = nodes.find(|(_, host)| address(*host) == to) {
                        drop(node.receive(self.now, address(index as u16 + 1), &datagram));
                    }
                }
                NodeAction::Warn(text) => self.warnings[index].push(text),
                NodeAction::Stop(stop) => panic!("n{index} stopped: {stop:?}"),
                _ => {}
            }
        }
    }

    fn is_admitted(&self) -> bool {
        self.nodes[1].members().any(|member| member.id == self.nodes[0].me())
    }
}

fn start(index: u16, now: Moment, features: u64) -> Node {
    let (peer, seed) = (address(index + 1), now.0 + u64::from(index));
    let me = Me {
        name: format!("n{index}"),
        id: NodeId(u128::wrapping_pow(3, 90).wrapping_mul(seed.into())),
        generation: now.0,
        peer,
        client: peer,
        cluster_client: peer,
        admin: peer,
        zone: String::new(),
        weight: 1,
        shards: 1,
        copies: 3,
        protocol: PROTOCOL,
        features: SUPPORTED | DATA_DIRECTORY | features,
    };
    let start = Start::Join { expect: 3, cluster_if_created: ClusterId(seed.into()) };
    let gossip = Gossip::new(me, start, Config::default(), now, seed).expect("a valid identity");
    let config = NodeConfig { down_grace: seconds(30), keeps: Persistence::Members };
    let mut node = Node::new(config, gossip, now);
    node.set_seeds(&[1, 2, 3].map(address), now);
    node
}

#[test]
fn one_wiped_disk_of_three_is_replaced_in_seconds() {
    let mut cluster = Cluster::with_wiped_node();
    cluster.run(4, [0, HALF, HALF]);
    assert!(cluster.is_admitted());
    assert!(cluster.nodes.iter().all(|node| node.refused_nodes().is_empty()));
}

#[test]
fn one_unserved_slot_delays_a_takeover_and_every_node_says_so() {
    let mut cluster = Cluster::with_wiped_node();
    cluster.run(1, [0, HALF, HALF]);
    cluster.run(20, [0, HALF, HALF - 1]);
    assert!(!cluster.is_admitted());
    let says_why = |text: &String| text.contains("waits for the name n0");
    assert!(cluster.nodes[0].not_ready_because().iter().any(says_why));
    for (node, warnings) in cluster.nodes.iter().zip(&cluster.warnings) {
        assert_eq!(warnings.iter().filter(|text| says_why(text)).count(), 1, "{warnings:?}");
        let verdict = Verdict { state: Grade::Ok, findings: Vec::new() };
        let verdict = verdict.with_refused_nodes(&node.refused_nodes());
        assert!(verdict.state == Grade::Degraded && says_why(&verdict.findings[0].text));
    }
    cluster.run(2, [0, HALF, HALF]);
    assert!(cluster.is_admitted());
}

#[test]
fn the_last_report_of_a_silent_member_allows_no_takeover() {
    let mut cluster = Cluster::with_wiped_node();
    cluster.nodes.truncate(2);
    cluster.run(40, [0, HALF, HALF]);
    assert!(!cluster.is_admitted());
    cluster.nodes[1].remove(cluster.now, "n0").unwrap();
    cluster.run(2, [0, HALF, HALF]);
    assert!(cluster.is_admitted());
}
