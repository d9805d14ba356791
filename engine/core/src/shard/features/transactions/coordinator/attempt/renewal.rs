//! Renews the locks of an attempt with many slots or long replies, by one message to each shard.
//!
//! A task of its own sends them, because one round of such an attempt can outlast its locks. No
//! answer matters: the commit finds out whether a slot has lost its locks.

use std::sync::{Arc, Weak};
use std::time::Duration;

use piccolo_command::script::ScriptMemoryLimit;
use piccolo_schema::shard_message::ShardMessage;

use crate::shard::protocol::step::{AttemptId, ReplyFormat};
use crate::shard::runtime::task_runner::with_shard;
use crate::shard::runtime::{call, task, wait};
use crate::simulation::{Path, Threshold};

/// With fewer slots, a step to each of them is cheap enough.
const SLOTS_MIN: Threshold = Threshold { normal: 128, low: 4 };
/// Less than the time after which each prepared slot would ask for the decision.
const INTERVAL: Duration = Duration::from_millis(200);

/// The locks are renewed until this is dropped.
#[derive(Debug)]
pub(super) struct Renewal {
    _alive: Arc<()>,
}

impl Renewal {
    /// `None` if the attempt has to renew its locks in each slot.
    pub(super) fn start(id: AttemptId, slot_count: usize, format: ReplyFormat) -> Option<Self> {
        let allows_long_replies = format.is_for_script
            && with_shard(|shard| shard.slots.scripts.memory_limit > ScriptMemoryLimit::default());
        (slot_count >= SLOTS_MIN.get() || allows_long_replies).then(|| {
            let alive = Arc::new(());
            let renewal = Arc::downgrade(&alive);
            with_shard(|shard| shard.tasks().spawn(move || renew_periodically(id, renewal)));
            Self { _alive: alive }
        })
    }
}

async fn renew_periodically(id: AttemptId, renewal: Weak<()>) {
    let mut due_at = task::now().moment + INTERVAL;
    while renewal.strong_count() > 0 {
        if task::now().moment < due_at {
            wait::until_woken(due_at).await;
            continue;
        }
        due_at = task::now().moment + INTERVAL;
        Path::LockRenewal.count();
        let shards = with_shard(|shard| shard.reachable_shards());
        call::shards(&shards, &ShardMessage::RenewLocks(id.0).encode(), due_at, |_, _| {}).await;
    }
}
