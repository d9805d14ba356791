//! The numbers of subscribers from which PUBLISH and PUBSUB reply inside a script.
//!
//! Only the subscribers' shards know these numbers. A script notes which of them it lacks, and its
//! shard looks them up before the script continues or starts again.

use std::collections::{BTreeMap, BTreeSet};

use piccolo_resp::{Args, Reply};

use super::{MessagingCommand, NAME_BYTES_MAX, TopicKind};
use crate::glob;

/// After this many lookups the next one covers all names, so that a script ends even if it names
/// other channels in each run.
const LOOKUPS_BY_NAME_MAX: usize = 8;
/// A lookup of more names of one kind covers all names instead.
const NAMES_PER_LOOKUP_MAX: usize = 1024;
/// Stands in for a missing number in a run that will be rolled back. Most scripts go on to their
/// other channels if somebody listens, so that one lookup covers them all.
const ASSUMED_COUNT: usize = 1;

/// The names of one [`TopicKind`] whose subscribers must be counted.
#[derive(Debug, Default)]
pub struct MissingCounts {
    /// Empty if `needs_all_names`.
    pub names: BTreeSet<Vec<u8>>,
    /// Every name that has subscribers is needed.
    pub needs_all_names: bool,
}

/// What is known about the cluster's subscribers. The arrays are indexed by [`TopicKind`].
#[derive(Debug, Default)]
pub struct SubscriberCounts {
    known: [BTreeMap<Vec<u8>, usize>; 3],
    has_all_names: [bool; 3],
    missing: Option<Box<[MissingCounts; 3]>>,
    lookup_count: usize,
}

impl SubscriberCounts {
    /// Whether a script has needed a number that is not known.
    #[inline]
    pub fn needs_lookup(&self) -> bool {
        self.missing.is_some()
    }

    /// Forgets which numbers a script has needed. Returns whether there were any.
    #[inline]
    pub fn cancel_lookup(&mut self) -> bool {
        self.missing.take().is_some()
    }

    /// Whether nothing was looked up yet.
    pub fn is_new(&self) -> bool {
        self.lookup_count == 0
    }

    /// Returns what is missing, by [`TopicKind`]. Those numbers are 0 until [`Self::add`].
    pub fn begin_lookup(&mut self) -> [MissingCounts; 3] {
        let mut all = *self.missing.take().unwrap_or_default();
        for (kind, missing) in all.iter_mut().enumerate() {
            if missing.needs_all_names {
                missing.names.clear();
                (self.known[kind], self.has_all_names[kind]) = (BTreeMap::new(), true);
            }
            self.known[kind].extend(missing.names.iter().map(|name| (name.clone(), 0)));
        }
        self.lookup_count += 1;
        all
    }

    /// Adds the subscribers of one shard.
    pub fn add(&mut self, kind: TopicKind, name: Vec<u8>, count: usize) {
        *self.known[kind as usize].entry(name).or_default() += count;
    }

    /// The reply to PUBLISH or SPUBLISH.
    pub(crate) fn receiver_count(&mut self, kind: TopicKind, channel: &[u8]) -> usize {
        let by_name = self.count(kind, channel);
        if kind != TopicKind::Channel {
            return by_name;
        }
        let patterns = self.all(TopicKind::Pattern).filter(|(it, _)| glob::matches(it, channel));
        by_name + patterns.map(|(_, count)| count).sum::<usize>()
    }

    /// Runs a subcommand of PUBSUB. Returns false for any other command.
    pub(crate) fn run_pubsub(
        &mut self,
        command: MessagingCommand,
        args: &Args<'_>,
        reply: &mut Reply<'_>,
    ) -> bool {
        match command {
            MessagingCommand::NumSub(kind) => {
                reply.array(2 * (args.len() - 2));
                for channel in args.iter().skip(2) {
                    reply.bulk(channel);
                    reply.count(self.count(kind, channel));
                }
            }
            MessagingCommand::Channels(_) if args.len() > 3 => {
                reply.error(&super::subcommand_arity_error(args));
            }
            MessagingCommand::Channels(kind) => {
                let pattern = args.iter().nth(2).unwrap_or(b"*");
                let found = self.all(kind).filter(|(name, _)| glob::matches(pattern, name));
                reply.array(found.clone().count());
                found.for_each(|(name, _)| reply.bulk(name));
            }
            MessagingCommand::NumPat => reply.count(self.all(TopicKind::Pattern).count()),
            _ => return false,
        }
        true
    }

    fn count(&mut self, kind: TopicKind, name: &[u8]) -> usize {
        let known = self.known[kind as usize].get(name).copied();
        if known.is_some() || self.has_all_names[kind as usize] || name.len() > NAME_BYTES_MAX {
            return known.unwrap_or(0);
        }
        let missing = &mut self.missing.get_or_insert_default()[kind as usize];
        if self.lookup_count < LOOKUPS_BY_NAME_MAX && missing.names.len() < NAMES_PER_LOOKUP_MAX {
            missing.names.insert(name.to_vec());
        } else {
            missing.needs_all_names = true;
        }
        ASSUMED_COUNT
    }

    /// The names that have subscribers, with their numbers.
    fn all(&mut self, kind: TopicKind) -> impl Iterator<Item = (&Vec<u8>, &usize)> + Clone {
        if !self.has_all_names[kind as usize] {
            self.missing.get_or_insert_default()[kind as usize].needs_all_names = true;
        }
        self.known[kind as usize].iter().filter(|(_, count)| **count > 0)
    }
}
