//! A shard's part of SAVE and BGSAVE: answers once its earlier changes are durable.
//!
//! The same request probes a disk, so a disk that hangs must not answer, even if it is idle.

use std::collections::VecDeque;
use std::time::Duration;

use piccolo_schema::time::Moment;
use piccolo_wal::message::DiskFault;
use piccolo_wal::wal_buffer::WalBuffer;

use crate::shard::env::ShardEnv;
use crate::shard::features::leader::Replicas;
use crate::shard::mesh::work::Requester;
use crate::shard::protocol::direct::READY;

const WAIT_MAX: Duration = Duration::from_secs(30);
const REQUESTS_MAX: usize = 4096;

const NO_DISK_ERROR: &[u8] = b"-ERR the save is incomplete: a node has no --data-dir\r\n";
const BEHIND_ERROR: &[u8] = b"-TRYAGAIN the save is incomplete: the disk of a node is behind\r\n";
const FAULT_ERROR: &[u8] = b"-MISCONF the save is incomplete: the disk of a node is stalled, full \
    or failing; see `piccolo status`\r\n";

/// A request that waits until a block is durable.
#[derive(Debug)]
struct FsyncRequest {
    block_seq: u64,
    deadline: Moment,
    requester: Requester,
    answer: &'static [u8],
}

/// The saves that wait for the disk, oldest first.
#[derive(Debug, Default)]
pub(crate) struct FsyncRequests(VecDeque<FsyncRequest>);

impl FsyncRequests {
    pub(crate) fn request(
        &mut self,
        replicas: &mut Replicas,
        env: &mut ShardEnv,
        requester: Requester,
    ) {
        let Some(disk) = &mut replicas.feed.disk else {
            return env.reply(requester, NO_DISK_ERROR);
        };
        let refusal = disk.wal.fault().map_or(BEHIND_ERROR, |_| FAULT_ERROR);
        if self.0.len() >= REQUESTS_MAX {
            return env.reply(requester, refusal);
        }
        // The changes of an unlogged slot are in no block.
        let answer = if disk.wal.has_unlogged_voters() { refusal } else { READY };
        let (block_seq, deadline) = (disk.wal.force_sync(), env.context.now.moment + WAIT_MAX);
        self.0.push_back(FsyncRequest { block_seq, deadline, requester, answer });
        self.answer(&disk.wal, env);
    }

    /// Answers the requests that are durable, have failed, or have timed out.
    pub(crate) fn answer(&mut self, wal: &WalBuffer, env: &mut ShardEnv) {
        while let Some(request) = self.0.front() {
            // A disk that counts as full still has space for the changes that it has accepted.
            let answer = if wal.fault().is_some_and(|fault| fault != DiskFault::Full) {
                FAULT_ERROR
            } else if wal.has_synced(request.block_seq) {
                request.answer
            } else if request.deadline <= env.context.now.moment {
                BEHIND_ERROR
            } else {
                break;
            };
            // The client may ask for LASTSAVE before the next tick.
            let gauges = &env.context.own_shared_counters().wal;
            gauges.durable_until_unix_millis.set(wal.durable_until_time().0);
            env.reply(request.requester, answer);
            self.0.pop_front();
        }
    }
}
