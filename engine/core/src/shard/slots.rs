//! The slots of a shard: its replicas, and the state that features keep at a slot's leader.
//!
//! A request that cannot take the fast path enters through [`Slots::serve`], which holds or
//! redirects it, or passes it to its feature. This module calls no higher part: it queues answers.

mod admission;
mod dispatch;
mod follower_reads;
mod messages;
mod resume;
mod serve;
pub(crate) mod siblings;
pub(crate) mod subscriber_lookups;
mod used_keys;

use std::collections::VecDeque;
use std::ops::{Deref, DerefMut};
use std::time::Duration;

use piccolo_command::script::ScriptingState;
use piccolo_wal::message::DiskStatus;

use crate::shard::context::Context;
use crate::shard::env::ShardEnv;
use crate::shard::features::backup::leader::{Backups, holds_commits, tick_backups};
use crate::shard::features::leader::Replicas;
use crate::shard::features::messaging::leader::ClientsRequest;
use crate::shard::features::pubsub::leader::markers::MarkerWriter;
use crate::shard::features::scripts::leader::LibraryLeases;
use crate::shard::features::scripts::leader::code_copy::CodeCopy;
use crate::shard::features::transactions::leader::sequences::Sequences;
use crate::shard::features::transactions::leader::submissions::Submissions;
use crate::shard::features::transactions::leader::{Participants, Unresolved};
use crate::shard::mesh::work::DEADLINE;
use subscriber_lookups::SubscriberLookups;
use used_keys::UsedKeys;

/// The slots of one shard. It dereferences to its replicas.
#[derive(Debug)]
pub(crate) struct Slots {
    pub(crate) replicas: Replicas,
    /// The Lua VM and the script cache, and the sources of TIME and LASTSAVE.
    pub(crate) scripts: Box<ScriptingState>,
    /// Requests from other shards that concern this shard's clients, for the `clients` part to
    /// handle.
    pub(crate) clients_requests: VecDeque<ClientsRequest>,
    /// The direct requests about users, which the clients layer answers.
    pub(crate) user_requests: Vec<ClientsRequest>,
    /// The direct requests for `server_commands`, until the input that has them is handled.
    pub(crate) server_requests: Vec<ClientsRequest>,
    pub(crate) marker_writer: MarkerWriter,
    pub(crate) library_leases: Box<LibraryLeases>,
    /// Used only in the first shard of a cache node.
    pub(crate) code_copy: Box<CodeCopy>,
    pub(crate) subscriber_lookups: Box<SubscriberLookups>,
    /// This shard's state as a participant in transactions across slots.
    pub(crate) participants: Participants,
    pub(crate) submissions: Box<Submissions>,
    pub(crate) sequences: Box<Sequences>,
    backups: Backups,
    pub(crate) used_keys: UsedKeys,
    /// The timeout of requests: `--leader-wait`.
    pub(crate) leader_wait: Duration,
}

impl Slots {
    /// Creates the slots of a shard that holds no replicas and knows no leaders.
    pub(crate) fn new(context: &Context) -> Self {
        let seed = context.me.0 as u64 ^ u64::from(context.index) << 48;
        Self {
            replicas: Replicas::new(context),
            scripts: Box::new(ScriptingState::new(
                seed,
                context.started_at_wall,
                context.own_shared_counters().scripts.clone(),
                context.users.shared.audit.clone(),
            )),
            clients_requests: VecDeque::new(),
            user_requests: Vec::new(),
            server_requests: Vec::new(),
            marker_writer: MarkerWriter::default(),
            library_leases: Box::default(),
            code_copy: Box::default(),
            subscriber_lookups: Box::default(),
            participants: Participants::default(),
            submissions: Box::default(),
            sequences: Box::default(),
            backups: Backups::default(),
            used_keys: UsedKeys::default(),
            leader_wait: DEADLINE,
        }
    }

    /// Must follow the turn's tasks, whose `Stage` steps make the postponed ones due.
    #[inline]
    pub(crate) fn serve_postponed_steps(&mut self, env: &mut ShardEnv) {
        let (postponed, now) = (&mut self.participants.postponed_steps, env.context.now.moment);
        // A backup's cut holds every `Stage` until these steps have run.
        if !postponed.is_empty() && holds_commits(&self.replicas) {
            postponed.make_due(now);
        }
        while let Some(step) = self.participants.postponed_steps.take_due(now) {
            self.serve_again(env, &step);
        }
    }

    /// Sends the held answers to steps whose commit, fsync or revocation is done.
    #[inline]
    pub(crate) fn send_durable_votes(&mut self, env: &mut ShardEnv) {
        self.participants.votes.send_durable(&mut self.replicas, env);
        if !self.participants.delayed_answers.is_empty() {
            self.participants.delayed_answers.send_due(&self.replicas, env);
        }
    }

    /// Releases abandoned locks, and returns the intents and decisions that need resolving.
    pub(crate) fn tick_transactions(&mut self, env: &mut ShardEnv) -> Vec<Unresolved> {
        self.sequences.remove_expired(env.context.now.moment);
        self.participants.tick(&mut self.replicas, env)
    }

    /// Returns whether writes must wait for an export.
    #[inline]
    pub(crate) fn update_export_backpressure(&mut self, env: &ShardEnv) -> bool {
        self.backups.update_backpressure(&self.replicas, &env.context)
    }

    pub(crate) fn tick_backups(&mut self, env: &mut ShardEnv) {
        tick_backups(self, env);
        self.backups.merges.tick(&mut self.replicas, env.context.now.moment);
        self.resume_held_commits(env);
    }

    /// Answers the saves that are durable, have failed, or have timed out.
    pub(crate) fn answer_fsync_requests(&mut self, env: &mut ShardEnv) {
        if let Some(disk) = &self.replicas.feed.disk {
            self.backups.fsyncs.answer(&disk.wal, env);
        }
    }

    /// Handles a status report from the WAL writer.
    pub(crate) fn on_disk_status(&mut self, env: &mut ShardEnv, status: DiskStatus) {
        self.replicas.on_disk_status(env, status, |wal, env| self.backups.fsyncs.answer(wal, env));
    }
}

impl Deref for Slots {
    type Target = Replicas;

    #[inline]
    fn deref(&self) -> &Replicas {
        &self.replicas
    }
}

impl DerefMut for Slots {
    #[inline]
    fn deref_mut(&mut self) -> &mut Replicas {
        &mut self.replicas
    }
}
