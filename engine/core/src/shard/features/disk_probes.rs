//! Sends the [probes of disks](crate::shard::replicas::wal::disk_probes). A probe is the request of
//! SAVE, which a relay carries.

use piccolo_command::pubsub::directory::ShardAddress;
use piccolo_schema::ids::NodeId;
use piccolo_wal::message::DiskFault;

use super::leader::Replicas;
use crate::shard::mesh::work::DEADLINE;
use crate::shard::protocol::direct::Direct;
use crate::shard::protocol::failure::{Cause, Reason, cause_of};
use crate::shard::runtime::task_runner::queue::TaskQueue;
use crate::shard::runtime::task_runner::with_shard;
use crate::shard::runtime::{call, task, wait};

/// Starts a task for each disk that a leader has begun to ask about.
pub(crate) fn start(replicas: &mut Replicas, tasks: &mut TaskQueue) {
    for node in replicas.feed.disk.iter_mut().flat_map(|disk| disk.probes.take_new()) {
        tasks.spawn(move || probe_while_wanted(node));
    }
}

async fn probe_while_wanted(node: NodeId) {
    let (to, request) = ([ShardAddress { node, shard: 0 }], Direct::Fsync.encode());
    // A late start counts as latency, or a node that is often paused would trust no answer.
    let mut due_at = task::now().moment;
    loop {
        let (sent_at, mut failure) = (task::now().moment, None);
        call::shards(&to, &request, sent_at + DEADLINE, |_, it| failure = cause_of(&it)).await;
        let next_at = with_shard(|shard| {
            let has_answered = match failure {
                Some(Cause::Refused(Reason::Disk)) => {
                    shard.slots.disk_fault_of(shard.env, node) == Some(DiskFault::Full)
                }
                // SAVE also fails for an unlogged slot, which does not keep a node from voting.
                failure => !failure.is_some_and(Cause::is_unserved),
            };
            let now = shard.now();
            let latency = has_answered.then(|| now.since(due_at));
            shard.slots.feed.disk.as_mut()?.probes.on_result(node, now, latency)
        });
        let Some(next_at) = next_at else { return };
        due_at = next_at;
        wait::until_woken(due_at).await;
    }
}
