//! A shard's part of SAVE and BGSAVE: answers once its earlier changes are durable.

use std::time::Duration;

use piccolo_schema::time::Moment;
use piccolo_wal::message::DiskFault;

use crate::shard::env::ShardEnv;
use crate::shard::mesh::work::Requester;
use crate::shard::protocol::direct::READY;
use crate::shard::replicas::Slots;

const WAIT_MAX: Duration = Duration::from_secs(30);
const REQUESTS_MAX: usize = 4096;

const NO_DISK_ERROR: &[u8] = b"-ERR the save is incomplete: a node has no --data-dir\r\n";
const BEHIND_ERROR: &[u8] = b"-TRYAGAIN the save is incomplete: the disk of a node is behind\r\n";
const FAULT_ERROR: &[u8] = b"-MISCONF the save is incomplete: the disk of a node is stalled, full \
    or failing; see `piccolo status`\r\n";

/// A request that waits until a block is durable.
#[derive(Debug)]
pub(crate) struct FsyncRequest {
    block_seq: u64,
    deadline: Moment,
    requester: Requester,
}

impl Slots {
    pub(crate) fn request_fsync(&mut self, env: &mut ShardEnv, requester: Requester) {
        let Some(disk) = &mut self.feed.disk else { return env.reply(requester, NO_DISK_ERROR) };
        // The changes of an unlogged slot are in no block.
        if disk.wal.has_unlogged_slots() || disk.fsync_requests.len() >= REQUESTS_MAX {
            return env.reply(requester, disk.wal.fault().map_or(BEHIND_ERROR, |_| FAULT_ERROR));
        }
        let (block_seq, deadline) = (disk.wal.request_sync(), env.context.now.moment + WAIT_MAX);
        disk.fsync_requests.push_back(FsyncRequest { block_seq, deadline, requester });
        self.answer_fsync_requests(env);
    }

    /// Answers the requests that are durable, have failed, or have timed out.
    pub(crate) fn answer_fsync_requests(&mut self, env: &mut ShardEnv) {
        let Some(disk) = &mut self.feed.disk else { return };
        while let Some(request) = disk.fsync_requests.front() {
            // A disk that counts as full still has space for the changes that it has accepted.
            let answer = if disk.wal.fault().is_some_and(|fault| fault != DiskFault::Full) {
                FAULT_ERROR
            } else if disk.wal.has_synced(request.block_seq) {
                READY
            } else if request.deadline <= env.context.now.moment {
                BEHIND_ERROR
            } else {
                break;
            };
            // The client may ask for LASTSAVE before the next tick.
            let gauges = &env.context.own_shared_counters().wal;
            gauges.durable_until_unix_millis.set(disk.wal.durable_until_time().0);
            env.reply(request.requester, answer);
            disk.fsync_requests.pop_front();
        }
    }
}
