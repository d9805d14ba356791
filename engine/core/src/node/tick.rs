//! The node's periodic work, in the one order and on the one schedule that all drivers use.

use std::net::SocketAddr;
use std::time::Duration;

use piccolo_gossip::{HeartbeatMessage, Member, State};
use piccolo_schema::time::{Moment, Now};

use super::slowness::FsyncTotals;
use super::{Node, NodeAction, Observed, Progress, TICK_INTERVAL, pacing};
use crate::admin_status::node_report;
use crate::cluster_time::Offset;
use crate::interface::ShardReports;
use crate::lease_grants::Heartbeat;
use crate::shard::{Gauge, PollMode, SharedCounters};
use crate::stats::load::LoadMeter;

/// What the driver knows at a [`Node::tick`].
#[derive(Clone, Copy, Debug, Default)]
pub struct TickInput {
    /// The WAL is being replayed. The node joins its cluster only afterward.
    pub is_replaying: bool,
    /// An RDB file is being loaded, so the node accepts no clients.
    pub is_loading_dump: bool,
    /// The number of the last roster that is durable; `None` without a directory.
    pub written_roster: Option<u64>,
    /// See [`Node::on_votes_stored`].
    pub stores_votes: bool,
    /// See [`Observed::visitors`].
    pub visitors: u64,
    /// A status follows, which must not combine new routes with old counts of slots.
    pub is_status_wanted: bool,
}

/// When the shards' reports are next read, and the rates that are measured between readings.
#[derive(Debug, Default)]
pub(super) struct Polling {
    pub(super) next_at: Moment,
    pub(super) is_loading_dump: bool,
    is_replaying: bool,
    migration_progress: Progress,
    load: LoadMeter,
}

impl Node {
    /// The interval at which [`Self::tick`] reads the shards' reports.
    pub const POLL_INTERVAL: Duration = Duration::from_millis(50);

    /// Does all work that is due, and returns whether it has read the shards' reports. Call it at
    /// [`Self::tick_deadline`] or earlier, and before the first [`Self::next_output`]. `system` is
    /// the uncorrected time, and `tls_error` tells why handshakes with an address fail.
    pub fn tick(
        &mut self,
        system: Now,
        input: TickInput,
        shared: &[SharedCounters],
        tls_error: impl Fn(SocketAddr) -> Option<String>,
    ) -> bool {
        let (now, mut observes) = (system.moment, input.is_status_wanted);
        // The node must know the time of the WAL's last block before it enters its cluster.
        observes |= self.polling.is_replaying && !input.is_replaying;
        self.state.retirements.wall_time =
            self.time_offset().map_or(system, |it| it.correct(system)).wall;
        self.polling.is_replaying = input.is_replaying;
        self.polling.is_loading_dump = input.is_loading_dump;
        if self.is_poll_due(now) {
            self.polling.next_at = now + Self::POLL_INTERVAL;
            observes |= self.take_due_observation(now, shared);
        }
        if observes {
            let shards = ShardReports::read(shared);
            self.clock.observe(&self.state, &mut self.outputs, system, shards.wal_time);
            if let Some(number) = input.written_roster {
                self.roster_written(now, number);
            }
            if input.stores_votes {
                self.on_votes_stored(now);
            }
            if let Some(first) = shared.first() {
                self.slowness.fsync_totals = FsyncTotals::of(&first.wal_writer);
            }
            self.leave.observe_submissions(now, shared.iter().any(|it| it.submission_count() > 0));
            self.observe(now, Observed::sum(&shards, input.visitors));
            self.observe_peers(now, &shards, tls_error);
            let elsewhere = self.are_others_migrating();
            let mut report =
                node_report(shared, elsewhere, &mut self.polling.migration_progress, now);
            report.load = Some(self.polling.load.measure(now, shared));
            report.lacks_vote_space = shards.iter().any(|it| it.lacks_vote_space);
            report.loading = input.is_replaying;
            self.set_report(report);
        }
        if input.is_replaying {
            self.advance_replay(now);
        } else {
            self.advance(now);
        }
        observes
    }

    /// Whether [`Self::POLL_INTERVAL`] has passed, for periodic work of the driver.
    pub fn is_poll_due(&self, now: Moment) -> bool {
        now >= self.polling.next_at
    }

    /// When [`Self::tick`] next has work.
    pub fn tick_deadline(&self) -> Moment {
        match self.polling {
            Polling { is_replaying: true, next_at, .. } => next_at,
            _ if self.batches_datagrams() => self.deadline(),
            Polling { next_at, .. } => next_at.min(self.deadline()),
        }
    }

    /// Whether the `observe` methods and [`Self::set_report`] have to run on this tick.
    fn take_due_observation(&mut self, now: Moment, shared: &[SharedCounters]) -> bool {
        self.pacing.take_due_observation(&self.state, now, || actionable_gauges(shared))
    }

    /// Updates what depends on the shards' links and load, and then the shards' view.
    pub(super) fn observe_peers(
        &mut self,
        now: Moment,
        shards: &ShardReports,
        tls_error: impl Fn(SocketAddr) -> Option<String>,
    ) {
        self.pacing.is_view_stale |= self.lease_peers.observe_slot_sharers(shards);
        if let Some(home) = self.home.end_window(&self.state, &mut self.outputs, now, shards) {
            self.needs_view_refresh |= home.generation != self.state.own_report().home.generation;
            self.update_own_report(|own| own.home = home);
        }
        let (load, home) = (shards.leader_load(), self.home.node());
        let hot_slots = self.hot_slots.balance(&self.state, &mut self.outputs, now, load, home);
        self.needs_view_refresh |= hot_slots.claims != self.state.own_report().hot_slots.claims;
        self.update_own_report(|own| own.hot_slots = hot_slots);
        if let Some(pace) = self.pace_meter.sample_if_due(&self.state, now, shards) {
            self.update_own_report(|own| own.rebalancing_pace = pace as u8);
        }
        let gives_up_leases = self.slowness.gives_up_leases;
        self.links.observe(
            &mut self.state,
            &mut self.outputs,
            now,
            shards,
            gives_up_leases,
            tls_error,
        );
        let members = &self.state.members;
        self.needs_view_refresh |=
            self.links.peers_with_link_down(&self.state, &members.peers) != members.unlinked;
        self.failovers_to_log.log(&self.state, &mut self.outputs, now);
        self.service.observe(&self.state, now, &self.links, self.are_users_unconfirmed(), shards);
        self.update_conditions(now);
    }

    /// Takes the shards' current counts and updates disk health and readiness. A joining node
    /// announces that it is alive once every slot has a known leader, or the creator is lost.
    pub fn observe(&mut self, now: Moment, observed: Observed) {
        self.state.shard_totals = observed;
        self.leaderless_since =
            (observed.leaderless > 0).then(|| self.leaderless_since.unwrap_or(now));
        self.roster_state.is_resuming &= observed.unrouted > 0;
        self.slowness.observe(&self.state, &mut self.outputs, now, self.links.has_stalled_shard);
        // By frequent heartbeats, a cache also notices soon that a read will get no answer.
        self.state.heartbeats.set_measures_loss(self.slowness.measures_loss || self.is_cache());
        self.observe_disk(now);
        self.connect_users_once_routed(now, observed.unrouted);
        let inside = self.state.gossip.cluster().is_some() && !self.state.is_leaving;
        if inside && self.state.gossip.me().said == State::Joining {
            let knows_all = observed.unrouted == 0;
            if (knows_all || self.is_bootstrap_node_lost(now))
                && !self.join_refusal.holds_back(&self.state, &mut self.outputs, now)
            {
                self.state.gossip.ready(now);
                self.drain_gossip_actions(now);
            }
        }
        self.log_first_readiness();
    }

    /// Whether no member has served for a whole grace period, though a majority is present. Then
    /// the cluster's creator died before it migrated any slot, and the others must start without
    /// it.
    fn is_bootstrap_node_lost(&mut self, now: Moment) -> bool {
        let serves = |m: &Member| m.state.is_live() && m.said != State::Joining;
        if self.state.gossip.members().any(serves)
            || !self.state.members.majority
            || self.state.members.roll.calls != PollMode::Never
        {
            self.no_serving_member_since = None;
            return false;
        }
        let since = *self.no_serving_member_since.get_or_insert(now);
        now.since(since) >= self.state.config.down_grace
    }

    /// Runs the timers that are due.
    pub fn advance(&mut self, now: Moment) {
        self.warn_of_local_problems(now);
        if now >= self.state.gossip.deadline() {
            self.state.gossip.advance(now);
        }
        for Heartbeat { to, address, request } in self.state.heartbeats.take_due_heartbeats(now) {
            let question = Some(request);
            self.state.gossip.send_heartbeat(
                address,
                to,
                HeartbeatMessage { question, answer: None },
            );
        }
        if now.since(self.state.last_tick) >= TICK_INTERVAL {
            self.state.last_tick = now;
            self.warn_of_name_refusals(now);
            if let Some(credentials) = &mut self.credentials {
                credentials.update_passwords(&mut self.state.gossip);
            }
            self.needs_view_refresh |= self.pacing.take_due_view_refresh(&self.state, now);
        }
        self.needs_view_refresh |=
            self.state.has_new_active_list() || self.has_new_settings_table();
        self.drain_gossip_actions(now);
        if !self.state.has_left {
            self.outputs.extend(
                self.warning_state
                    .take_no_cluster_warning(now, &self.state.gossip)
                    .map(NodeAction::Warn),
            );
        }
        self.depart_if_done(now);
    }

    /// When [`Self::advance`] next has work.
    pub fn deadline(&self) -> Moment {
        let next_tick = self.state.last_tick + TICK_INTERVAL;
        if self.batches_datagrams() {
            return next_tick;
        }
        self.state.gossip.deadline().min(next_tick).min(self.state.heartbeats.deadline())
    }

    /// Replaces [`Self::advance`] while this node replays its WAL. It only announces the replay
    /// periodically, and postpones the warning that no cluster was found.
    pub fn advance_replay(&mut self, now: Moment) {
        self.warning_state.restart_no_cluster_timer(now);
        if !self.state.has_left && self.wal_replay_announcements.take_due(now) {
            self.state.gossip.announce_replay(now);
            self.drain_gossip_actions(now);
        }
    }

    /// Whether the driver may leave datagrams in the socket until the next [`Self::deadline`],
    /// which is at most 100 ms away. Waking a thread costs far more than handling a heartbeat.
    pub fn batches_datagrams(&self) -> bool {
        pacing::batches_datagrams(&self.state)
    }

    /// The offset with which the driver corrects the time that it gives to shards. The driver must
    /// apply a new offset before it performs the pending actions.
    pub fn time_offset(&self) -> Option<Offset> {
        self.clock.time_offset()
    }
}

fn actionable_gauges(shared: &[SharedCounters]) -> (Observed, [u64; 5]) {
    let sum = |of: fn(&SharedCounters) -> &Gauge| shared.iter().map(|it| of(it).get()).sum::<u64>();
    let shards = ShardReports::read(shared);
    let gauges = [
        sum(|it| &it.slots_backed),
        sum(|it| &it.slots_short),
        sum(|it| &it.slots_moving) + sum(|it| &it.slots_waiting),
        SharedCounters::disk_fault(shared),
        (100 * shards.memory_bytes).checked_div(shards.memory_bytes_max()).unwrap_or(0),
    ];
    (Observed::sum(&shards, 0), gauges)
}
