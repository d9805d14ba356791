//! Slows down the writes of `piccolo redis-server` while they outpace its own export. Otherwise no
//! save would succeed under such a load. The backups of other processes never delay a write.

use std::time::Duration;

use piccolo_schema::time::Moment;
use piccolo_wal::cluster_backup::message::OWN_BACKUP_ID_PREFIX;

use super::capture::Capture;
use super::{Backups, IDLE_TIMEOUT, REPLY_BYTES_MAX};
use crate::shard::context::Context;
use crate::shard::features::leader::Replicas;

/// Writes do not wait for an export that has been silent for so long, as on a stalled disk.
const SILENCE_MAX: Duration = Duration::from_secs(1);

impl Backups {
    /// Returns whether writes must wait in any shard.
    #[inline]
    pub(crate) fn update_backpressure(&mut self, replicas: &Replicas, context: &Context) -> bool {
        let captures = &replicas.observers.captures;
        (self.is_delaying_writes || !captures.is_empty()) && self.publish_lag(captures, context)
    }

    #[cold]
    fn publish_lag(&mut self, captures: &[Capture], context: &Context) -> bool {
        let waits = context.settings.redis.is_some()
            && captures.iter().any(|it| is_lagging_export(it, context.now.moment));
        context.node_state().rdb.shards_delaying_writes.update(&mut self.is_delaying_writes, waits)
    }
}

fn is_lagging_export(capture: &Capture, now: Moment) -> bool {
    capture.backup_id >= OWN_BACKUP_ID_PREFIX
        && now + IDLE_TIMEOUT < capture.expires_at + SILENCE_MAX
        && (capture.is_behind || capture.stream.unread_bytes() > 2 * REPLY_BYTES_MAX)
}
