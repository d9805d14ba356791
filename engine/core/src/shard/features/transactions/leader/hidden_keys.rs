//! Large values, which are replicated in pages before their attempt commits.
//!
//! The pages are ordinary changes of a *hidden key* in the system database. The attempt's writes
//! only rename that key. The numbered rules are those of `docs/internals/large-values.md`.

use piccolo_schema::database::Database;
use piccolo_schema::ids::Version;
use piccolo_schema::shard_message::ValuePage;
use piccolo_store::KeyHasher;
use piccolo_store::records::Rename;
use piccolo_wal::message::DiskFault;

use super::Participant;
use super::execution::SHARD_RECORD_BYTES_MAX;
use super::locks::{LockHolder, Locks};
use super::parallel_commit::Vote;
use super::stored::in_system_database;
use super::votes::Durability;
use crate::shard::env::ShardEnv;
use crate::shard::features::leader::Replicas;
use crate::shard::protocol::step::AttemptId;
use crate::shard::protocol::step::StepAnswer::{Done, Lost};
use crate::shard::replicas::system_keys::VALUE_PREFIX;
use crate::simulation::{Path, Threshold};

/// As in Redis, a command may exceed the memory limit, but only with a value of at most this size.
pub(crate) const EXCESS_VALUE_BYTES_MAX: usize = 64 << 20;
const NO_ROOM_ERROR: &str = "OOM a copy of this value in another slot would exceed 'maxmemory'. \
    Nothing was changed; raise 'maxmemory', or give the keys the same {hashtag}.";

/// The pages wait for the disks and all voters after this many bytes, which bounds their buffers.
const SYNC_INTERVAL_BYTES: Threshold = Threshold { normal: 4 << 20, low: 256 };

/// What a leader knows of a hidden key in its slot.
#[derive(Debug)]
pub(super) struct HiddenKey {
    name: Vec<u8>,
    attempt: AttemptId,
    /// The expected size of the value; 0 if an earlier leader has written it.
    value_bytes: usize,
    /// The length of the pages so far.
    written_bytes: usize,
}

impl HiddenKey {
    /// `None` for any other key of the system database.
    pub(super) fn of_stored(name: &[u8]) -> Option<Self> {
        let attempt = AttemptId(*name.strip_prefix(VALUE_PREFIX)?.first_chunk()?);
        Some(Self { name: name.to_vec(), attempt, value_bytes: 0, written_bytes: 0 })
    }

    fn is_used_by(&self, holder: &LockHolder) -> bool {
        // The holder of an earlier leader's intent does not list its hidden keys.
        holder.id == self.attempt
            && (holder.decision_slot.is_some() || holder.writes.hidden_keys.contains(&self.name))
    }
}

impl Participant<'_> {
    /// Executes `WritePage`. Fails with the error for the client.
    pub(super) fn write_page(
        &mut self,
        id: AttemptId,
        page: &ValuePage,
    ) -> Result<Vote, &'static str> {
        let fault = self.replicas.disk_fault(self.env, self.slot).map(DiskFault::text);
        if let Some(error) = fault.or_else(|| self.replicas.read_only_error(&self.env.context)) {
            return Err(error);
        }
        let now = self.env.context.now.moment;
        let is_next = |holder: &&mut LockHolder| {
            holder.steps.len() == page.step_count as usize && holder.decision_slot.is_none()
        };
        let Some(holder) = self.locks().holder(id).filter(is_next) else {
            return Ok((Lost, Durability::None));
        };
        holder.active_at = now;
        if page.offset == 0 {
            self.add_hidden_key(id, page)?;
        }
        Ok(self
            .continue_value(id, page)
            .map_or((Lost, Durability::None), |durability| (Done, durability)))
    }

    fn add_hidden_key(&mut self, id: AttemptId, page: &ValuePage) -> Result<(), &'static str> {
        remove_unused(self.replicas, self.env, self.slot_index);
        if !self.has_room_for(page.value_bytes) {
            return Err(NO_ROOM_ERROR);
        }
        Path::HiddenKey.count();
        let name = name_for(&self.env.context.hasher, id, page);
        let locks = self.locks();
        if let Some(holder) = locks.holder(id) {
            holder.writes.hidden_keys.push(name.clone());
        }
        let value_bytes = page.value_bytes;
        locks.hidden_keys.push(HiddenKey { name, attempt: id, value_bytes, written_bytes: 0 });
        Ok(())
    }

    /// Applies a page to the attempt's latest hidden key, or adds the rename of that key to its
    /// writes. `None` if the page does not fit.
    fn continue_value(&mut self, id: AttemptId, page: &ValuePage) -> Option<Durability> {
        let &ValuePage { database, ref key, offset, ref records, .. } = page;
        let hidden = self.locks().hidden_keys.iter_mut().rfind(|hidden| hidden.attempt == id);
        let hidden = hidden.filter(|hidden| hidden.written_bytes == offset)?;
        hidden.written_bytes += records.len();
        let (name, mut result) = (&hidden.name.clone(), None);
        if records.is_empty() {
            // The commit could not rename an absent key.
            let key_hash = self.env.context.hasher.hash(name);
            let (_, table) = self.tables().iter().find(|(of, _)| *of == Database::SYSTEM)?;
            table.get(key_hash, name)?;
            // The commit takes the expiry from the hidden key.
            let rename =
                Rename { key: name, database, target: key, expires: None, version: Version::ZERO };
            self.locks().holder(id)?.writes.append_rename_of_hidden_key(rename);
            return Some(Durability::None);
        }
        self.mutate(|keyspace| {
            in_system_database(keyspace, |keyspace| {
                result = keyspace.restore_part(keyspace.key(name), records).ok();
            });
        });
        self.replicas.charge_turn(records.len());
        let interval = SYNC_INTERVAL_BYTES.get();
        let ends_interval = (offset + records.len()) / interval > offset / interval;
        result.map(|()| {
            if ends_interval { Durability::SyncedAndReplicated } else { Durability::Committed }
        })
    }

    /// Rule 5: whether the node can take another value, beside those that this shard has yet to
    /// receive.
    fn has_room_for(&self, value_bytes: usize) -> bool {
        let Self { replicas, env: ShardEnv { context, .. }, .. } = self;
        let locks_of = |slot| Locks::of(&replicas.local_slots[replicas.slot_index(slot)]);
        let (mut total_bytes, mut missing_bytes) = (value_bytes, value_bytes);
        for hidden in
            replicas.locked_slots.iter().filter_map(locks_of).flat_map(|locks| &locks.hidden_keys)
        {
            total_bytes = total_bytes.saturating_add(hidden.value_bytes);
            missing_bytes = missing_bytes
                .saturating_add(hidden.value_bytes.saturating_sub(hidden.written_bytes));
        }
        if value_bytes <= EXCESS_VALUE_BYTES_MAX && total_bytes <= SHARD_RECORD_BYTES_MAX {
            return true;
        }
        let memory = &context.memory;
        // Eviction skips the source, which is locked. Other policies may find nothing to evict.
        let kept_bytes = if memory.policy.evicts() && !memory.policy.is_volatile() {
            context.unevictable_node_bytes().saturating_add(value_bytes)
        } else {
            context.measure_memory()
        };
        kept_bytes.saturating_add(missing_bytes) <= memory.limit()
            && value_bytes <= memory.smallest_node_limit_bytes
    }
}

/// Rules 1 and 2: deletes the hidden keys that no attempt is going to rename, and forgets the
/// renamed ones.
pub(super) fn remove_unused(replicas: &mut Replicas, env: &mut ShardEnv, slot_index: usize) {
    if Locks::of(&replicas.local_slots[slot_index]).is_none_or(|locks| locks.hidden_keys.is_empty())
        || !replicas.may_serve(&env.context, slot_index)
        || !replicas.has_disks_for_change(env, replicas.slot_at(slot_index))
    {
        return;
    }
    let transition = &mut replicas.local_slots[slot_index].transition_state;
    let Some(Locks { holders, hidden_keys, .. }) = Locks::of_mut(transition) else { return };
    let is_unused = |key: &mut HiddenKey| !holders.iter().any(|holder| key.is_used_by(holder));
    for HiddenKey { name, .. } in hidden_keys.extract_if(.., is_unused).collect::<Vec<_>>() {
        replicas.mutate_and_replicate(env, slot_index, |keyspace| {
            in_system_database(keyspace, |keyspace| {
                Path::UnusedHiddenKey.count_if(keyspace.remove(keyspace.key(&name)));
            });
        });
    }
}

/// Rule 3: a name whose hash is below that of the page's key, unless hardly any is. A snapshot or a
/// checkpoint that has passed the key then has the whole value, and needs only the rename.
fn name_for(hasher: &KeyHasher, id: AttemptId, page: &ValuePage) -> Vec<u8> {
    let mut name = [VALUE_PREFIX, &id.0, &page.step_count.to_le_bytes(), &[0; 2]].concat();
    let (key_hash, nonce_start) = (hasher.hash(&page.key), name.len() - size_of::<u16>());
    for nonce in 0..=u16::MAX {
        name[nonce_start..].copy_from_slice(&nonce.to_le_bytes());
        if hasher.hash(&name) < key_hash {
            break;
        }
    }
    name
}
