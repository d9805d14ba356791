//! Logs what a durable voter must remember besides its entries: each slot's term and config.
//!
//! A config is written next to every item that sets the slot's position, in the same block. So a
//! crash never separates the two, however long a checkpoint or a diff takes.

use std::collections::BTreeMap;

use piccolo_schema::ids::{Era, Slot, Term};
use piccolo_schema::slot_message::Config;
use piccolo_store::slot_set::SlotSet;

use super::WalBuffer;
use crate::item::{WalItem, encode_config};

/// The size of a slot's term and of a config of three voters in the WAL.
const SLOT_VOTE_BYTES: usize = 77;

/// The terms and configs of a shard's slots.
#[derive(Debug, Default)]
pub(super) struct Votes {
    /// They are written to the WAL.
    are_stored: bool,
    /// See [`WalBuffer::log_incomplete_replicas`].
    are_incomplete: bool,
    /// Changes count toward a commit before their fsync only once this block is durable.
    /// `u64::MAX` while fsyncs are [required](WalBuffer::require_fsyncs).
    applied_counts_from_block_seq: u64,
    terms: BTreeMap<Slot, (Era, Term)>,
    /// The sequence number of the last block with a term.
    last_term_block_seq: u64,
    configs: Configs,
}

/// The encoded configs of the active replicas.
#[derive(Debug, Default)]
struct Configs {
    /// The first config that was set, and its encoding. On a single node every slot has that one.
    first: Option<(Config, Box<[u8]>)>,
    slots_with_first: SlotSet,
    others: BTreeMap<Slot, Box<[u8]>>,
}

impl Configs {
    fn insert(&mut self, slot: Slot, config: &Config) {
        let (first, _) = self.first.get_or_insert_with(|| (config.clone(), encode_config(config)));
        if first == config {
            self.slots_with_first.insert(slot);
            self.others.remove(&slot);
        } else {
            self.slots_with_first.remove(slot);
            self.others.insert(slot, encode_config(config));
        }
    }

    /// Returns whether the slot had a config.
    fn remove(&mut self, slot: Slot) -> bool {
        let had_first = self.slots_with_first.contains(slot);
        self.slots_with_first.remove(slot);
        self.others.remove(&slot).is_some() || had_first
    }

    /// Empty if the slot has no config.
    fn get(&self, slot: Slot) -> &[u8] {
        match &self.first {
            Some((_, encoded)) if self.slots_with_first.contains(slot) => encoded,
            _ => self.others.get(&slot).map_or(&[], |encoded| encoded),
        }
    }

    #[inline]
    fn len(&self) -> usize {
        self.slots_with_first.len() + self.others.len()
    }
}

impl WalBuffer {
    /// Whether terms and configs are written to the WAL.
    #[inline]
    pub fn stores_votes(&self) -> bool {
        self.votes.are_stored
    }

    /// Whether the WAL has the current state of every slot, as [`Self::store_votes`] requires.
    pub fn has_all_changes(&self) -> bool {
        !self.has_unlogged_slots() && !self.has_open_diffs()
    }

    /// Writes the terms and configs of `slots`, which are all of this shard's, now and from now on.
    /// Once they are durable for every shard, the directory belongs to a durable voter.
    pub fn store_votes(&mut self, slots: impl Iterator<Item = Slot>) {
        debug_assert!(self.has_all_changes() && !self.stores_votes());
        self.votes.are_stored = true;
        for slot in slots {
            self.seal_if_full();
            self.write_term(slot);
            self.write_config(slot);
        }
        self.open_block.completes_votes = true;
        self.request_sync();
    }

    /// As [`Self::store_votes`], for the terms and configs that were just replayed from this WAL.
    pub fn resume_votes(&mut self) {
        self.votes.are_stored = true;
    }

    /// Logs a slot's era and term, unless they are logged already. An unlogged slot is no
    /// exception.
    pub fn log_term(&mut self, slot: Slot, era_and_term: (Era, Term)) {
        let logged = self.votes.terms.entry(slot).or_default();
        if era_and_term > *logged {
            *logged = era_and_term;
            self.write_term(slot);
        }
    }

    /// The highest era and term that were logged for a slot.
    pub fn logged_term(&self, slot: Slot) -> (Era, Term) {
        self.votes.terms.get(&slot).copied().unwrap_or_default()
    }

    /// Whether no logged term waits for an fsync.
    pub fn are_terms_durable(&self) -> bool {
        self.has_synced(self.votes.last_term_block_seq)
    }

    /// Sets the config that is logged with the slot's next position.
    pub fn set_config(&mut self, slot: Slot, config: &Config) {
        self.votes.configs.insert(slot, config);
    }

    /// Logs that the slot's replica has no config, so that a restart leaves it inactive.
    pub fn log_inactive(&mut self, slot: Slot) {
        if self.votes.configs.remove(slot) {
            self.write_config(slot);
        }
    }

    /// Tells the next instance that some replica has not caught up since an earlier crash, although
    /// this instance stops cleanly.
    pub fn log_incomplete_replicas(&mut self) {
        if !std::mem::replace(&mut self.votes.are_incomplete, true) {
            (self.open_block.has_incomplete_replicas, self.open_block.is_urgent) = (true, true);
        }
    }

    /// Starts or ends a period in which only durable changes count toward a commit. While all
    /// shards are in one, the directory records that a crash forgets no acknowledged change. It
    /// starts only if the WAL has all changes, and no replica may be incomplete from a crash.
    pub fn require_fsyncs(&mut self, is_required: bool) {
        let was_required = self.votes.applied_counts_from_block_seq == u64::MAX;
        if is_required != was_required && (was_required || self.has_all_changes()) {
            (self.open_block.requires_fsyncs, self.open_block.is_urgent) =
                (Some(is_required), true);
            self.votes.applied_counts_from_block_seq =
                if is_required { u64::MAX } else { self.open_block.block_seq };
        }
    }

    /// Whether the directory may still record such a [period](Self::require_fsyncs).
    #[inline]
    pub fn requires_fsyncs(&self) -> bool {
        !self.has_synced(self.votes.applied_counts_from_block_seq)
    }

    /// About how many bytes a rewrite needs for terms and configs.
    #[inline]
    pub fn vote_bytes(&self) -> usize {
        if self.stores_votes() { self.votes.configs.len() * SLOT_VOTE_BYTES } else { 0 }
    }

    pub(super) fn write_term(&mut self, slot: Slot) {
        if self.stores_votes() {
            self.votes.last_term_block_seq = self.open_block.block_seq;
            let (era, term) = self.logged_term(slot);
            WalItem::Term(era, term).write(slot, &mut self.open_block.bytes);
        }
    }

    pub(super) fn write_config(&mut self, slot: Slot) {
        if self.stores_votes() {
            let config = self.votes.configs.get(slot);
            WalItem::Config(config).write(slot, &mut self.open_block.bytes);
        }
    }
}
