//! A node and its shard, without a driver.

use std::time::Duration;

use piccolo_gossip::{Config, Gossip, Me, Start};
use piccolo_schema::features::SUPPORTED;
use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::limits::PROTOCOL;
use piccolo_schema::time::{Moment, Now};

use crate::node::{Node, NodeAction, NodeConfig, NodeOutput, Persistence, TickInput};
use crate::shard::{Shard, ShardConfig};

#[test]
fn a_shard_gets_the_whole_view() {
    let (id, peer, mut now) = (NodeId(1), ([127, 0, 0, 1], 7380).into(), Now::default());
    let me = Me {
        name: "a".into(),
        id,
        generation: 1,
        peer,
        client: peer,
        cluster_client: peer,
        admin: peer,
        zone: String::new(),
        weight: 1,
        shards: 1,
        copies: 1,
        protocol: PROTOCOL,
        features: SUPPORTED,
    };
    let gossip = Gossip::new(me, Start::Create(ClusterId(7)), Config::default(), now.moment, 1);
    let config = NodeConfig { down_grace: Duration::from_secs(30), keeps: Persistence::Nothing };
    let mut node = Node::new(config, gossip.unwrap(), now.moment);
    let mut shard = Shard::new(&ShardConfig::single_shard(id), now);
    let shared = shard.env.context.shared.clone();
    node.set_seeds(&[], now.moment);
    node.pause_rebalancing(true);
    while let Some(reason) = node.not_ready_because() {
        assert!(now.moment < Moment(10_000_000), "{reason}");
        now.moment = now.moment + Node::POLL_INTERVAL;
        shard.set_now(now);
        node.tick(now, TickInput::default(), &shared, |_| None);
        while let Some(output) = node.next_output() {
            match output {
                NodeOutput::View(view) => shard.set_view(view),
                NodeOutput::Action(NodeAction::Control(control)) => shard.control(control),
                NodeOutput::Action(_) => {}
            }
        }
        shard.turn();
    }
    let context = &shard.env.context;
    assert!(context.members.majority && context.target.settled);
    assert!(context.conditions.disks.is_member(id));
    assert!(shard.maintenance.migrations.queue.is_paused);
}
