//! A node's refusals and changes: the entries of ACL LOG, and the events of the audit log.

use std::collections::VecDeque;
use std::fmt;
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use piccolo_resp::Reply;
use piccolo_schema::database::Database;
use piccolo_schema::time::UnixMillis;

use super::{Denial, DenialReason};
use crate::command_names::CommandNames;
use crate::monitor::MonitorFeed;
use crate::refused::RefusedCommands;
use crate::{Command, Executor, Sweep};

/// The highest value of `acllog-max-len`.
pub const LOG_ENTRIES_MAX: usize = 16_384;
/// The longest text in an entry or an event.
const TEXT_BYTES_MAX: usize = 1024;
/// A refusal is counted in an equal entry among this many of the latest (source: redis).
const MERGED_ENTRIES_MAX: usize = 10;
/// The longest time between two refusals that share an entry (source: redis).
const MERGE_MILLIS_MAX: u64 = 60_000;

/// Who has done something.
#[derive(Clone, Copy, Debug)]
pub struct Actor<'a> {
    /// The user's name.
    pub user: &'a [u8],
    /// The client's address; `None` if no client has acted, or the address is not known here.
    pub address: Option<SocketAddr>,
}

/// An event for the audit log. It has no password and no value.
#[derive(Clone, Copy, Debug)]
pub struct AuditEvent<'a> {
    /// What has happened, such as `acl-setuser`.
    pub name: &'static str,
    /// Who has done it.
    pub actor: Actor<'a>,
    /// The object of the event.
    pub detail: &'a [u8],
    /// A failed login or a refused command. Any client can cause many of these.
    pub is_refusal: bool,
}

/// A failed login or a refused command.
#[derive(Debug)]
pub struct Refusal<'a> {
    /// Who was refused.
    pub actor: Actor<'a>,
    /// What was refused.
    pub denial: Denial<'a>,
    /// `toplevel`, `multi` or `lua`.
    pub context: &'static str,
    /// The client, in the format of CLIENT INFO.
    pub client_info: String,
}

type Sink = Box<dyn Fn(&AuditEvent<'_>) + Send + Sync>;

/// The record that all shards of a node share.
#[derive(Default)]
pub struct Audit {
    sink: OnceLock<Sink>,
    log: Mutex<AclLog>,
    /// The commands for the listeners of MONITOR.
    pub monitor: MonitorFeed,
    /// The counts of unknown commands.
    pub refused: RefusedCommands,
    /// Set at startup if any command is renamed or disabled.
    pub command_names: OnceLock<CommandNames>,
}

impl fmt::Debug for Audit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Audit").finish_non_exhaustive()
    }
}

impl Audit {
    /// Passes all later events to `sink`, which must not block. Only the first call has an effect.
    pub fn set_sink(&self, sink: impl Fn(&AuditEvent<'_>) + Send + Sync + 'static) {
        self.sink.get_or_init(|| Box::new(sink));
    }

    /// Records a change. A long detail takes several events, so that the log cuts nothing off.
    pub fn record(&self, name: &'static str, actor: Actor<'_>, detail: &[u8]) {
        let Some(sink) = self.sink.get() else { return };
        for detail in detail.chunks(TEXT_BYTES_MAX).chain(detail.is_empty().then_some(detail)) {
            sink(&AuditEvent { name, actor, detail, is_refusal: false });
        }
    }

    /// Records `command` if it is FLUSHALL or FLUSHDB.
    pub fn record_if_flush(&self, command: &Command, database: Database, actor: Actor<'_>) {
        match command.executor {
            Executor::Sweep(Sweep::FlushAll) => self.record(command.name, actor, b""),
            Executor::Sweep(Sweep::FlushDb) => {
                self.record(command.name, actor, format!("database {database}").as_bytes());
            }
            _ => {}
        }
    }

    /// Records a refusal, also in ACL LOG.
    #[cold]
    pub fn record_refusal(&self, refusal: Refusal<'_>, now: UnixMillis) {
        let Refusal { actor, denial: Denial { reason, object, .. }, .. } = refusal;
        let (name, detail) = &match reason {
            DenialReason::Auth => ("auth-failed", object.to_vec()),
            _ => ("denied", [reason.name().as_bytes(), truncate(object)].join(&b' ')),
        };
        self.sink.get().inspect(|sink| sink(&AuditEvent { name, actor, detail, is_refusal: true }));
        self.log().add(refusal, now);
    }

    /// Locks the entries of ACL LOG.
    pub fn log(&self) -> MutexGuard<'_, AclLog> {
        self.log.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The latest refusals.
#[derive(Debug)]
pub struct AclLog {
    /// `acllog-max-len`.
    pub entries_max: usize,
    /// The newest first.
    entries: VecDeque<Entry>,
    next_id: u64,
    counts_by_reason: [u64; DenialReason::SortOption as usize + 1],
}

#[derive(Debug)]
struct Entry {
    id: u64,
    count: u64,
    /// The values of the fields `reason`, `context`, `object` and `username`.
    key: [Vec<u8>; 4],
    client_info: String,
    created_at: UnixMillis,
    updated_at: UnixMillis,
}

impl Default for AclLog {
    fn default() -> Self {
        Self { entries_max: 128, entries: VecDeque::new(), next_id: 0, counts_by_reason: [0; _] }
    }
}

impl AclLog {
    /// The number of refusals for this reason since the node started.
    pub fn count(&self, reason: DenialReason) -> u64 {
        self.counts_by_reason[reason as usize]
    }

    /// ACL LOG RESET.
    pub fn clear(&mut self) {
        self.entries.clear();
    }

    fn add(&mut self, refusal: Refusal<'_>, now: UnixMillis) {
        let Refusal { actor, denial: Denial { reason, object, .. }, context, client_info } =
            refusal;
        self.counts_by_reason[reason as usize] += 1;
        let key = [reason.name().as_bytes(), context.as_bytes(), object, actor.user];
        let key = key.map(|text| truncate(text).to_vec());
        let is_same = |it: &Entry| it.key == key && now.0 <= it.updated_at.0 + MERGE_MILLIS_MAX;
        let same = self.entries.iter().take(MERGED_ENTRIES_MAX).position(is_same);
        let same = same.and_then(|index| self.entries.remove(index));
        let (id, count, created_at) =
            same.map_or((self.next_id, 1, now), |it| (it.id, it.count + 1, it.created_at));
        self.next_id += u64::from(count == 1);
        let client_info = String::from_utf8_lossy(truncate(client_info.as_bytes())).into_owned();
        self.entries.push_front(Entry { id, count, key, client_info, created_at, updated_at: now });
        self.entries.truncate(self.entries_max);
    }

    /// Writes the reply to ACL LOG, with at most `count` entries.
    pub fn write(&self, count: usize, now: UnixMillis, reply: &mut Reply<'_>) {
        reply.array(count.min(self.entries.len()));
        for entry in self.entries.iter().take(count) {
            reply.map(10);
            reply.field("count").integer(entry.count as i64);
            for (name, text) in ["reason", "context", "object", "username"].iter().zip(&entry.key) {
                reply.field(name).bulk(text);
            }
            let age_millis = now.0.saturating_sub(entry.updated_at.0);
            reply.field("age-seconds").double(age_millis as f64 / 1000.0);
            reply.field("client-info").bulk(entry.client_info.trim_end().as_bytes());
            for (name, number) in [
                ("entry-id", entry.id),
                ("timestamp-created", entry.created_at.0),
                ("timestamp-last-updated", entry.updated_at.0),
            ] {
                reply.field(name).integer(number as i64);
            }
        }
    }
}

fn truncate(text: &[u8]) -> &[u8] {
    &text[..text.len().min(TEXT_BYTES_MAX)]
}
