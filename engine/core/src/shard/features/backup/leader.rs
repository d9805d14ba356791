//! A shard's part in the backup of a cluster. `docs/internals/backup-protocol.md` explains the
//! protocol.

mod backpressure;
pub(crate) mod capture;
mod cut;
mod fsync_requests;
mod last_backup;
mod merge;
mod restore;
mod stream;

use std::time::Duration;

use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_store::slot_set::SlotSet;
use piccolo_store::{KeyHasher, Tables};
use piccolo_wal::cluster_backup::message::{
    DONE, IMPORT_ID_PREFIX, OVERFLOWED, Operation, Report, Request,
};
use piccolo_wal::message::DiskFault;

use crate::shard::context::Context;
use crate::shard::env::ShardEnv;
use crate::shard::features::leader::Replicas;
use crate::shard::features::transactions::leader::Participant;
use crate::shard::features::transactions::leader::votes::Durability;
use crate::shard::mesh::work::{PostponedRequest, Requester, SlotRequestHeader, SlotWorkRequest};
use crate::shard::protocol::write_reply;
use capture::Capture;
use cut::advance_cut;
use fsync_requests::FsyncRequests;
use merge::Merges;
use restore::{EvictionBaseline, lock_id, restore};

/// A backup's state is dropped after this time without a request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
const CONCURRENT_BACKUPS_MAX: usize = 4;
const TOO_MANY_ERROR: &[u8] = b"-TRYAGAIN too many backups are running\r\n";
/// The most of a stream that one reply carries.
const REPLY_BYTES_MAX: usize = 4 << 20;
/// How much one request scans, which bounds the wait of other clients.
const SCAN_BYTES_TARGET: usize = 1 << 20;
/// While a recorder runs, leader transfers pause at the start of each period of cluster time.
const TRANSFER_PERIOD_MILLIS: u64 = 1500;
const TRANSFER_PAUSE_MILLIS: u64 = 700;

/// The state of backups, apart from their [captures](Capture), which observe the replicas.
#[derive(Debug, Default)]
pub(crate) struct Backups {
    streams_opened: u64,
    /// Whether this shard is counted among those whose writes wait for an export.
    is_delaying_writes: bool,
    /// The `Commit` steps that wait for the end of a cut: one for each running transaction.
    held_commits: Vec<PostponedRequest>,
    eviction_baseline: EvictionBaseline,
    pub(crate) fsyncs: FsyncRequests,
    pub(crate) merges: Merges,
}

impl Backups {
    /// Executes a request of a backup or a restore.
    pub(crate) fn execute(
        &mut self,
        leader: &mut Participant<'_>,
        head: &SlotRequestHeader,
        request: &Request<'_>,
        requester: Requester,
    ) {
        let fault = leader.replicas.disk_fault(leader.env, leader.slot);
        let (answer, durability) = if request.operation == Operation::RecordTime {
            last_backup::record(leader, request);
            (DONE, if fault.is_none() { Durability::Synced } else { Durability::None })
        } else if !request.operation.restores() {
            leader.replicas.update_read_only(&mut leader.env.context);
            let answer = self.answer_capture_request(leader.replicas, &leader.env.context, request);
            leader.replicas.update_has_consumers();
            leader.replicas.charge_turn(answer.len());
            return leader.env.reply_long(requester, answer);
        } else if request.operation == Operation::Abort {
            leader.unlock(lock_id(&leader.env.context, request.id));
            (DONE, Durability::None)
        } else if let Some(error) = restore_refusal(leader) {
            return leader.env.reply(requester, format!("-{error}\r\n").as_bytes());
        } else {
            restore(leader, request, &mut self.eviction_baseline)
        };
        leader.local_slot().free_idle_transition();
        leader.answer_when_durable(head, requester, answer, durability, None);
    }

    fn answer_capture_request(
        &mut self,
        replicas: &mut Replicas,
        context: &Context,
        request: &Request<'_>,
    ) -> Vec<u8> {
        let Request { operation, id, number, .. } = *request;
        if operation == Operation::Close {
            replicas.observers.captures.retain(|it| (it.backup_id, it.stream.id) != (id, number));
            return DONE.to_vec();
        }
        let Some(mut capture) = self.take_or_open_capture(replicas, context, id) else {
            return TOO_MANY_ERROR.to_vec();
        };
        if capture.stream.has_overflowed() {
            return OVERFLOWED.to_vec();
        }
        capture.expires_at = context.now.moment + IDLE_TIMEOUT;
        let report = advance_capture(replicas, context, &mut capture, request);
        replicas.observers.captures.push(capture);
        write_reply(false, |reply| reply.bulk(&report.encode()))
    }

    /// Takes a backup's capture out of the observers; `None` if there is no room for a new one.
    fn take_or_open_capture(
        &mut self,
        replicas: &mut Replicas,
        context: &Context,
        id: u64,
    ) -> Option<Capture> {
        let known = replicas.observers.captures.extract_if(.., |it| it.backup_id == id).next();
        if known.is_some() || replicas.observers.captures.len() >= CONCURRENT_BACKUPS_MAX {
            return known;
        }
        self.streams_opened += 1;
        let unique = [context.me.0, context.index.into(), self.streams_opened.into()];
        let stream_id = context.hasher.hash(unique.map(u128::to_le_bytes).as_flattened());
        Some(Capture::new(id, stream_id, context.hasher))
    }

    /// Holds a `Commit` or `Stage` step if a backup is making its cut. Returns whether it did.
    pub(crate) fn hold_commit(
        &mut self,
        replicas: &Replicas,
        work: &SlotWorkRequest<'_>,
        requester: Requester,
    ) -> bool {
        let holds = holds_commits(replicas);
        if holds {
            let (head, body) = (work.head, work.body.to_vec());
            self.held_commits.push(PostponedRequest { head, body, requester });
        }
        holds
    }

    /// Removes the held `Commit` steps if no backup is making its cut any more.
    pub(crate) fn take_released_commits(&mut self, replicas: &Replicas) -> Vec<PostponedRequest> {
        if holds_commits(replicas) { Vec::new() } else { std::mem::take(&mut self.held_commits) }
    }
}

fn restore_refusal(
    Participant { replicas, env, slot, .. }: &Participant<'_>,
) -> Option<&'static str> {
    let fault = replicas.disk_fault(env, *slot);
    fault.map(DiskFault::text).or_else(|| replicas.read_only_error(&env.context))
}

fn advance_capture(
    replicas: &mut Replicas,
    context: &Context,
    capture: &mut Capture,
    request: &Request<'_>,
) -> Report {
    let (stream, offset) = (capture.stream.id, capture.stream.offset());
    let slots = update_captured_slots(replicas, context, capture);
    let mut report = Report { stream, offset, slots, time: context.now.wall, ..Report::default() };
    if request.operation == Operation::Read {
        let has_room = capture.stream.unread_bytes() < REPLY_BYTES_MAX;
        // After a failed cut, the burst of resumed writes would fail the next one too.
        capture.is_behind = !has_room || capture.is_behind && capture.cut.was_attempted();
        capture
            .scan(if has_room { SCAN_BYTES_TARGET } else { 0 }, |slot| tables_of(replicas, slot));
        report.bytes = capture.stream.read(REPLY_BYTES_MAX);
        report.pending = (capture.unscanned_count() + capture.stream.unread_bytes()) as u64;
    } else {
        advance_cut(replicas, context, capture, request, &mut report);
    }
    for tables in report.slots.iter().map(|slot| tables_of(replicas, slot)) {
        report.key_count += tables.len() as u64;
        report.slot_bytes += tables.uncompressed_bytes() as u64;
    }
    report
}

/// Tells a capture which slots this shard leads. Returns those that it may serve now.
fn update_captured_slots(
    replicas: &mut Replicas,
    context: &Context,
    capture: &mut Capture,
) -> SlotSet {
    let mut served = SlotSet::default();
    for slot_index in 0..replicas.local_slots.len() {
        let slot = replicas.slot_at(slot_index);
        let group = replicas.local_slots[slot_index].group.as_ref().filter(|it| it.is_leader());
        capture.set_leadership(slot, group.map(|it| (it.era(), it.term())));
        if group.is_some() && replicas.may_serve(context, slot_index) {
            served.insert(slot);
        }
    }
    served
}

fn tables_of(replicas: &Replicas, slot: Slot) -> &Tables {
    &replicas.local_slots[replicas.slot_index(slot)].table
}

pub(crate) fn holds_commits(replicas: &Replicas) -> bool {
    replicas.observers.captures.iter().any(|capture| capture.cut.holds_commits())
}

pub(crate) fn is_recorded(replicas: &Replicas) -> bool {
    replicas.observers.captures.iter().any(|capture| capture.cut.is_for_recorder)
}

/// Whether `piccolo import --follow` reads this shard's changes.
pub(crate) fn is_followed(replicas: &Replicas) -> bool {
    replicas.observers.captures.iter().any(|it| it.backup_id >> 32 == IMPORT_ID_PREFIX >> 32)
}

/// Whether leader transfers have to wait. Each one fails a recorder's cut, so all shards pause them
/// at the same times. The pauses do not depend on the recorder's speed.
pub(crate) fn pauses_transfers(replicas: &Replicas, context: &Context) -> bool {
    is_recorded(replicas)
        && context.now.wall.0 % TRANSFER_PERIOD_MILLIS < TRANSFER_PAUSE_MILLIS
        && !context.members.is_about_to_depart
}

/// Ends the holds and captures of interrupted backups, and updates the last backup's gauges.
#[inline(never)]
pub(crate) fn tick_backups(replicas: &mut Replicas, env: &mut ShardEnv) {
    if !replicas.observers.captures.is_empty() {
        let now = env.context.now.moment;
        replicas.observers.captures.retain(|capture| now < capture.expires_at);
        replicas.observers.captures.iter_mut().for_each(|capture| capture.cut.expire(now));
        replicas.update_has_consumers();
    }
    if replicas.shard_of(Slot::default()) == env.context.index {
        last_backup::update_gauges(tables_of(replicas, Slot::default()), &env.context);
    }
}

/// The value of a key in a slot's system database.
pub(super) fn system_value<'a>(
    tables: &'a Tables,
    hasher: &KeyHasher,
    key: &[u8],
) -> Option<&'a [u8]> {
    let (_, table) = tables.iter().find(|(database, _)| *database == Database::SYSTEM)?;
    Some(table.get(hasher.hash(key), key)?.value)
}
