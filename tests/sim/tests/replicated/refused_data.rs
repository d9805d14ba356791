//! A pipeline announces no data that was refused, whichever node or shard has refused it.

use piccolo_core::shard::PipelineOrder;
use piccolo_sim::client::Expected;
use piccolo_sim::for_seeds;
use piccolo_sim::reply::{Value, line};
use piccolo_sim::world::{World, start_all};

use crate::SECOND;

const WRITES: [&str; 6] = [
    "SET KEY 1",
    "HSET KEY f 1;EXPIRE KEY 9;GET other",
    "SET KEY 1;DEL lock",
    "MSET KEY 1 other 2",
    "MULTI;SET KEY 1;EXEC",
    "EVAL return(redis.call('set','KEY',1)) 1 KEY",
];

/// Sends commands in one packet, and returns whether each has got `OOM`.
fn refusals(world: &mut World, client: usize, lines: &str) -> Vec<bool> {
    // The client sends its entries at random times, so the last one has all bytes.
    let packet = lines.split(';').flat_map(line).collect();
    let entries = lines.matches(';').map(|_| Vec::new()).chain([packet]);
    let commands = entries.map(|bytes| (bytes, Expected::Recorded));
    world.clients[client].script.extend(commands);
    world.finish_script(client);
    let replies = world.clients[client].replies.drain(..);
    replies.map(|it| matches!(it, Value::Error(text) if text.contains("OOM"))).collect()
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn no_job_is_queued_without_its_data() {
    for_seeds("no_job_is_queued_without_its_data", 0..2, |seed| {
        let mut world = World::with_replicas(seed, &[1 + seed as u16 % 2, 1], 1);
        start_all(&mut world, 2);
        world.settle(60 * SECOND);
        world.network.conditions.fragmentation = 0.0;
        world.network.conditions.window_bytes = 1 << 16;
        let client = world.add_scripted_client(0);
        let keys = || (0..16).map(|it| format!("key{it}"));
        for key in keys() {
            refusals(&mut world, client, &format!("SET {{{key}}}filler 1"));
        }
        refusals(&mut world, client, "CONFIG SET maxmemory 1");
        world.run(SECOND);
        let (full, queues): (Vec<_>, Vec<_>) =
            keys().partition(|key| refusals(&mut world, client, &format!("RPUSH {key} 1"))[0]);
        assert!(full.len() > 1);
        let job = format!("RPUSH {} 1;PUBLISH news 1", queues[0]);
        for order in [PipelineOrder::AcquireRelease, PipelineOrder::Strict] {
            for host in 0..2 {
                world.instance(host).change_setting("pipeline-order", &order.to_string());
                let client = world.add_scripted_client(host);
                for key in &full {
                    let lines = format!("XADD {key} * f 1;DEL lock;PUBLISH news 1");
                    assert_eq!(refusals(&mut world, client, &lines), [true, false, true]);
                }
                for write in full.iter().flat_map(|key| WRITES.map(|it| it.replace("KEY", key))) {
                    let refused = refusals(&mut world, client, &format!("{write};{job}"));
                    assert!(refused.ends_with(&[true; 2]), "{order} {host} {write}: {refused:?}");
                    assert_eq!(refusals(&mut world, client, &job), [false; 2]);
                }
            }
        }
    });
}
