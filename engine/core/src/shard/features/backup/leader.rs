//! A shard's part in the backup of a cluster. `docs/backups.md` explains the protocol.

pub(crate) mod capture;
mod cut;
pub(crate) mod fsync_requests;
pub(crate) mod restore;
mod stream;

use std::time::Duration;

use piccolo_resp::Reply;
use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_store::slot_set::SlotSet;
use piccolo_store::{KeyHasher, Tables};
use piccolo_wal::cluster_backup::message::{DONE, OVERFLOWED, Operation, Report, Request};

use crate::shard::context::Context;
use crate::shard::env::ShardEnv;
use crate::shard::mesh::work::{Requester, SlotRequestHeader, SlotWorkRequest};
use crate::shard::replicas::Slots;
use capture::Capture;

/// A backup's state is dropped after this time without a request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
const CONCURRENT_BACKUPS_MAX: usize = 4;
const TOO_MANY_ERROR: &[u8] = b"-TRYAGAIN too many backups are running\r\n";
/// The most of a stream that one reply carries.
const REPLY_BYTES_MAX: usize = 4 << 20;
/// How much one request scans, which bounds the wait of other clients.
const SCAN_BYTES_TARGET: usize = 1 << 20;
/// The key of the last backup's time, in the system database of slot 0.
const TIME_KEY: &[u8] = b"backup";

/// The state of backups, apart from their [captures](Capture), which are in the change feed.
#[derive(Debug, Default)]
pub(crate) struct Backups {
    streams_opened: u64,
    /// The `Commit` steps that wait for the end of a cut: one for each running transaction.
    held_commits: Vec<(SlotRequestHeader, Vec<u8>, Requester)>,
}

impl Slots {
    /// Executes a request that concerns all slots that this shard leads.
    pub(super) fn execute_capture_request(
        &mut self,
        env: &mut ShardEnv,
        request: &Request<'_>,
        requester: Requester,
    ) {
        let answer = self.answer_capture_request(&env.context, request);
        self.feed.update_has_consumers();
        self.held_requests.budget.spend(answer.len());
        env.reply_long(requester, answer);
        self.resume_held_commits(env);
    }

    fn answer_capture_request(&mut self, context: &Context, request: &Request<'_>) -> Vec<u8> {
        let Request { operation, id, number, .. } = *request;
        if operation == Operation::Close {
            self.feed.captures.retain(|it| (it.backup_id, it.stream.id) != (id, number));
            return DONE.to_vec();
        }
        let Some(mut capture) = self.take_or_open_capture(context, id) else {
            return TOO_MANY_ERROR.to_vec();
        };
        if capture.stream.has_overflowed() {
            return OVERFLOWED.to_vec();
        }
        capture.expires_at = context.now.moment + IDLE_TIMEOUT;
        let report = self.advance_capture(context, &mut capture, request);
        self.feed.captures.push(capture);
        let mut answer = Vec::new();
        Reply::new(&mut answer, false).bulk(&report.encode());
        answer
    }

    /// Takes a backup's capture out of the feed; `None` if there is no room for a new one.
    fn take_or_open_capture(&mut self, context: &Context, id: u64) -> Option<Capture> {
        let known = self.feed.captures.extract_if(.., |it| it.backup_id == id).next();
        if known.is_some() || self.feed.captures.len() >= CONCURRENT_BACKUPS_MAX {
            return known;
        }
        self.backups.streams_opened += 1;
        let unique = [context.me.0, context.index.into(), self.backups.streams_opened.into()];
        let stream_id = context.hasher.hash(unique.map(u128::to_le_bytes).as_flattened());
        Some(Capture::new(id, stream_id, context.hasher))
    }

    fn advance_capture(
        &mut self,
        context: &Context,
        capture: &mut Capture,
        &Request { operation, number: attempt, .. }: &Request<'_>,
    ) -> Report {
        let (stream, offset) = (capture.stream.id, capture.stream.offset());
        let slots = self.update_captured_slots(context, capture);
        let mut report =
            Report { stream, offset, slots, time: context.now.wall, ..Report::default() };
        if operation == Operation::Read {
            let has_room = capture.stream.unread_bytes() < REPLY_BYTES_MAX;
            capture.scan(if has_room { SCAN_BYTES_TARGET } else { 0 }, |slot| self.tables_of(slot));
            report.bytes = capture.stream.read(REPLY_BYTES_MAX);
            report.pending = (capture.unscanned_count() + capture.stream.unread_bytes()) as u64;
        } else {
            self.advance_cut(context.now.moment, capture, (operation, attempt), &mut report);
        }
        for tables in report.slots.iter().map(|slot| self.tables_of(slot)) {
            report.key_count += tables.len() as u64;
            report.slot_bytes += tables.bytes() as u64;
        }
        report
    }

    /// Tells a capture which slots this shard leads. Returns those that it may serve now.
    fn update_captured_slots(&mut self, context: &Context, capture: &mut Capture) -> SlotSet {
        let mut served = SlotSet::default();
        for slot_index in 0..self.local_slots.len() {
            let slot = self.slot_at(slot_index);
            let group = self.local_slots[slot_index].group.as_ref().filter(|it| it.is_leader());
            capture.set_leadership(slot, group.map(|it| (it.era(), it.term())));
            if group.is_some() && self.may_serve(context, slot_index) {
                served.insert(slot);
            }
        }
        served
    }

    fn tables_of(&self, slot: Slot) -> &Tables {
        &self.local_slots[self.slot_index(slot)].table
    }

    /// Holds a `Commit` step if a backup is making its cut. Returns whether it did.
    pub(crate) fn hold_commit(&mut self, work: &SlotWorkRequest<'_>, requester: Requester) -> bool {
        let holds = self.holds_commits();
        if holds {
            self.backups.held_commits.push((work.head, work.body.to_vec(), requester));
        }
        holds
    }

    fn holds_commits(&self) -> bool {
        self.feed.captures.iter().any(|capture| capture.cut.holds_commits())
    }

    fn resume_held_commits(&mut self, env: &mut ShardEnv) {
        if !self.holds_commits() {
            for (head, body, requester) in std::mem::take(&mut self.backups.held_commits) {
                self.serve(env, &SlotWorkRequest { head, body: &body }, requester);
            }
        }
    }

    /// Ends the holds and captures of interrupted backups, and updates the last backup's gauges.
    #[inline(never)]
    pub(crate) fn tick_backups(&mut self, env: &mut ShardEnv) {
        if !self.feed.captures.is_empty() {
            let now = env.context.now.moment;
            self.feed.captures.retain(|capture| now < capture.expires_at);
            self.feed.captures.iter_mut().for_each(|capture| capture.cut.expire(now));
            self.feed.update_has_consumers();
            self.resume_held_commits(env);
        }
        if self.shard_of(Slot::default()) == env.context.index {
            let millis = backup_time(self.tables_of(Slot::default()), &env.context.hasher);
            let age = if millis == 0 { 0 } else { env.context.now.wall.0.saturating_sub(millis) };
            env.context.own_shared_counters().backup_unix_seconds.set(millis / 1000);
            env.context.own_shared_counters().backup_age_seconds.set(age / 1000);
        }
    }

    /// Stores the time of a backup. A time in the future would silence the alert.
    pub(super) fn record_backup_time(&mut self, env: &mut ShardEnv, slot_index: usize, time: u64) {
        let stored = backup_time(&self.local_slots[slot_index].table, &env.context.hasher);
        let time = time.max(stored).min(env.context.now.wall.0);
        self.mutate_and_replicate(env, slot_index, |keyspace, _| {
            keyspace.select(Database::SYSTEM);
            keyspace.put(keyspace.key(TIME_KEY), &time.to_le_bytes(), None);
        });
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

/// The stored time in Unix milliseconds, or 0.
fn backup_time(tables: &Tables, hasher: &KeyHasher) -> u64 {
    let value = system_value(tables, hasher, TIME_KEY).and_then(<[u8]>::first_chunk);
    value.map_or(0, |bytes| u64::from_le_bytes(*bytes))
}
