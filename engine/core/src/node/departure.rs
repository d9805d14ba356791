//! Graceful leave and shutdown: the node migrates its slots away, lingers to redirect clients, and
//! exits.

use std::time::Duration;

use piccolo_admin_api::status::LeaveProgress;
use piccolo_gossip::{LeaveMessage, Member, State};
use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;
use piccolo_text::plural::join_names;

use super::{Node, NodeAction, Observed, Persistence, Stop, advice, shortage};

/// How long a node without slots keeps redirecting clients. Redis Cluster clients learn of a
/// migration only from a `MOVED`, and most then reload the whole slot map. This leaves time for the
/// slowest client to send one request.
const LINGER_FOR_CLIENTS: Duration = Duration::from_secs(2);

/// How long a node without slots stays if no client needs a redirect: time for the requester of the
/// leave to see that the node is empty.
const LINGER_MIN: Duration = Duration::from_millis(500);

/// Why a leave makes no progress.
const NO_OTHER_MEMBER: &str = "no other member is alive to take the slots: start one";

/// Why a node that has paused its pops has not left.
const POPS_UNFINISHED: &str = "it must finish the pops of blocked clients, and their slots do not \
    answer: see `piccolo status`";

/// How long the paused pops may take before they count as blocking the leave.
const POPS_OVERDUE_AFTER: Duration = Duration::from_secs(2);

/// The state of this node's leave or shutdown.
#[derive(Debug, Default)]
pub(super) struct DepartureState {
    /// The node was still joining when it was asked.
    was_joining: bool,
    /// The process is to exit even if no other member can take its slots.
    pub(super) must_exit: bool,
    /// The machine ends soon, so migrations must not yield to clients.
    pub(super) is_urgent: bool,
    /// The drain may time out, so the pops must be finished without waiting for it.
    pub(super) is_drain_slow: bool,
    /// Since when the node has held no slots.
    drained_since: Option<Moment>,
    /// When the shards were told to pause the blocking commands that pop.
    pub(super) pops_paused_at: Option<Moment>,
    /// The pops have been paused for [`POPS_OVERDUE_AFTER`].
    are_pops_overdue: bool,
    /// The shards coordinate transactions that were submitted to them.
    has_submissions: bool,
    /// When the last of them was found answered.
    submissions_ended_at: Option<Moment>,
    lost_slots: u64,
}

impl DepartureState {
    pub(super) fn observe_submissions(&mut self, now: Moment, has_submissions: bool) {
        if std::mem::replace(&mut self.has_submissions, has_submissions) {
            self.submissions_ended_at = Some(now);
        }
    }

    /// Whether the other nodes have had time to read all answers to their submissions. They close
    /// their links to a node that has left, and its leave message can overtake an answer.
    fn have_answers_arrived(&self, now: Moment) -> bool {
        !self.has_submissions
            && self.submissions_ended_at.is_none_or(|at| now.since(at) >= LINGER_MIN)
    }

    /// Whether the node has been drained for long enough to redirect its `visitors`. Starts the
    /// timer when the node is first drained, and resets it when it is not.
    fn has_lingered(&mut self, now: Moment, is_drained: bool, visitors: u64) -> bool {
        if !is_drained {
            self.drained_since = None;
            return false;
        }
        let since = *self.drained_since.get_or_insert(now);
        now.since(since) >= if visitors == 0 { LINGER_MIN } else { LINGER_FOR_CLIENTS }
    }
}

impl Node {
    /// Starts handing this node's slots over, and stops when that is done. `returns` means that it
    /// will restart soon: it keeps its position on the ring for the grace period, and only slots
    /// without another replica are copied elsewhere. Otherwise the node serves until other members
    /// hold all its slots, however long that takes.
    pub fn leave(&mut self, now: Moment, returns: bool) {
        // A leave may be waiting for room, and needs the whole drain to save its last replicas.
        self.leave.is_drain_slow |= returns && self.state.is_leaving && !self.leave.must_exit;
        self.leave.must_exit |= returns;
        self.leave.was_joining |= self.state.gossip.me().said == State::Joining;
        self.state.gossip.leave(now, returns);
        if !std::mem::replace(&mut self.state.is_leaving, true) {
            self.needs_view_refresh = true;
            self.drain_gossip_actions(now);
            // A node in no cluster, or alone in one, has nowhere to migrate slots to.
            if !self.state.gossip.cluster().is_some()
                || (self.must_exit_as_last_member() && !self.has_dead_member())
            {
                self.depart_as_last_member(now);
            }
        }
    }

    /// Keeps the migrations of this node's leave from yielding to clients.
    pub fn make_leave_urgent(&mut self) {
        self.leave.is_urgent = self.state.is_leaving;
    }

    /// Cancels a leave: the node returns to the ring, and its slots migrate back. Does nothing if
    /// the node has left already, or was also told to stop.
    pub fn cancel_leave(&mut self, now: Moment) {
        if self.state.is_leaving && !self.leave.must_exit && !self.state.has_left {
            self.state.is_leaving = false;
            let canceled = std::mem::take(&mut self.leave);
            self.outputs.push(NodeAction::Say("the leave was canceled by an operator".into()));
            self.state.gossip.cancel_leave(now, !canceled.was_joining);
            self.needs_view_refresh = true;
            self.drain_gossip_actions(now);
        }
    }

    /// Sends an operator's leave request, or its answer, to a member.
    pub fn send_leave_message(&mut self, now: Moment, to: NodeId, message: LeaveMessage) {
        self.state.gossip.send_leave_message(to, message);
        self.drain_gossip_actions(now);
    }

    /// Takes such a message, and its sender. Call it after each [`Self::receive`].
    pub fn take_leave_message(&mut self) -> Option<(NodeId, LeaveMessage)> {
        self.state.gossip.take_leave_message()
    }

    /// How far this node's leave or shutdown has got; `None` unless one was requested.
    pub fn departure(&self) -> Option<LeaveProgress> {
        let Observed { replicas, shelved, sole, .. } = self.state.shard_totals;
        self.state.is_leaving.then(|| LeaveProgress {
            slots_left: (replicas + shelved) as u32,
            slots_without_other_replica: sole as u32,
            stays_member: self.state.gossip.me().returns,
            finished: self.state.has_left,
            blocked_because: self.leave_blocked_because(),
        })
    }

    /// The number of slots whose last replica was in this node's memory when it departed, while
    /// other members stayed.
    pub fn slots_lost_at_departure(&self) -> u64 {
        self.leave.lost_slots
    }

    /// Why the node cannot leave: a link is down, no member can take its slots, or its pops do not
    /// finish.
    fn leave_blocked_because(&self) -> Option<String> {
        if self.state.has_left {
            return None;
        }
        if self.leave.are_pops_overdue {
            return Some(POPS_UNFINISHED.to_owned());
        }
        if self.state.shard_totals.replicas + self.state.shard_totals.shelved == 0 {
            return None;
        }
        let unlinked = self.links.peer_names_with_link_down(&self.state);
        if unlinked.is_empty() {
            self.no_other_member_can_take_slots().then(|| NO_OTHER_MEMBER.to_owned()).or_else(
                || shortage::lasting_memory_shortage(&self.state).filter(|_| !self.leave.must_exit),
            )
        } else {
            Some(format!("the link to {} is down: see `piccolo status`", join_names(&unlinked)))
        }
    }

    /// Finishes the pops of blocked clients while slots still migrate, because the shutdown may
    /// time out. After that, the node could not put popped elements back reliably.
    pub fn on_slow_drain(&mut self) {
        self.leave.is_drain_slow = true;
    }

    /// Stops migrating slots away because the shutdown has timed out. Still sends the leave
    /// message, so that the other members need not detect a failure.
    pub fn leave_without_draining(&mut self, now: Moment) {
        if self.no_other_member_can_take_slots() {
            return self.depart_as_last_member(now);
        }
        let Observed { replicas: held, sole, .. } = self.state.shard_totals;
        let warning = advice::unfinished_drain_warning(sole as usize, held as usize);
        self.depart_holding_slots(now, warning);
    }

    /// Departs if the node is leaving and has nothing left to wait for. Warns, rate-limited, if the
    /// leave is blocked.
    pub(super) fn depart_if_done(&mut self, now: Moment) {
        if !self.state.is_leaving {
            return;
        }
        let is_drained = self.is_drained_and_lingered(now);
        let is_last = self.must_exit_as_last_member();
        self.pause_pops(now, is_drained || is_last || self.leave.is_drain_slow);
        // Only a member can open links, which it needs to put popped elements back.
        let have_pops_ended = self.state.shard_totals.popping_shards == 0;
        let is_done = is_drained
            && have_pops_ended
            && self.leave.have_answers_arrived(now)
            && !self.awaits_vote_handover(now);
        if self.state.has_resigned(is_done, now) {
            self.depart(now);
        } else if is_last && (have_pops_ended || !self.has_dead_member()) {
            self.depart_as_last_member(now);
        } else if (!is_last || self.leave.are_pops_overdue)
            && let Some(reason) = self.leave_blocked_because()
            && self.warning_state.blocked_leave_limiter.allow(now)
        {
            let text = format!("this node cannot leave yet, and keeps serving: {reason}");
            self.outputs.push(NodeAction::Warn(text));
        }
    }

    /// Tells the shards to pause or resume the blocking commands that pop, if that is a change.
    fn pause_pops(&mut self, now: Moment, paused: bool) {
        if !self.state.has_left && self.leave.pops_paused_at.is_some() != paused {
            self.leave.pops_paused_at = paused.then_some(now);
            self.needs_view_refresh = true;
            self.drain_gossip_actions(now);
        }
        self.leave.are_pops_overdue = self.state.shard_totals.popping_shards > 0
            && self.leave.pops_paused_at.is_some_and(|at| now.since(at) >= POPS_OVERDUE_AFTER);
    }

    /// Whether the process must exit although no other member can take its slots.
    fn must_exit_as_last_member(&self) -> bool {
        self.leave.must_exit && self.no_other_member_can_take_slots()
    }

    /// Whether a member is dead but not retired. It may only be cut off, and accept
    /// popped elements later.
    fn has_dead_member(&self) -> bool {
        self.state
            .gossip
            .members()
            .any(|member| member.state == State::Dead && self.state.counts_toward_majority(member))
    }

    /// Whether no other member can take slots, now or soon.
    fn no_other_member_can_take_slots(&self) -> bool {
        let me = self.state.gossip.me().id;
        let is_joining = |m: &Member| m.id != me && m.state.is_live() && m.said == State::Joining;
        // Joining members take no slots while they wait for a recovery poll.
        let waits = self.roster_state.is_resuming && self.state.shard_totals.replicas == 0;
        self.ring.is_empty() && (waits || !self.state.gossip.members().any(is_joining))
    }

    /// Whether all slots have migrated away, and clients have had time to be redirected.
    fn is_drained_and_lingered(&mut self, now: Moment) -> bool {
        let unsaved =
            if self.state.gossip.me().returns { 0 } else { self.state.shard_totals.shelved };
        let is_drained =
            self.state.target.settled && self.state.shard_totals.replicas + unsaved == 0;
        // The peers in a large cluster need redirects too: new routes take a second to reach them.
        let visitors =
            self.state.shard_totals.visitors + u64::from(self.state.is_in_large_cluster());
        self.leave.has_lingered(now, is_drained, visitors)
    }

    /// Departs because no member is there to take the remaining slots.
    fn depart_as_last_member(&mut self, now: Moment) {
        let Observed { replicas: held, sole, .. } = self.state.shard_totals;
        let warning = advice::last_member_warning(sole as usize, held as usize);
        self.depart_holding_slots(now, warning);
    }

    /// Departs while still holding slots. Without keys on disk it logs `warning`; with them the
    /// process exits too, but the node stays a member.
    fn depart_holding_slots(&mut self, now: Moment, warning: Option<String>) {
        if self.state.has_left {
            return;
        }
        let held = (self.state.shard_totals.replicas + self.state.shard_totals.shelved) as usize;
        if self.state.config.keeps != Persistence::Keys {
            self.outputs
                .extend(warning.filter(|_| !self.state.is_standalone).map(NodeAction::Warn));
            let stays = |it: &Member| it.state.is_live() && it.said != State::Leaving;
            if self.state.members().any(|it| it.id != self.me() && stays(it)) {
                self.leave.lost_slots = self.state.shard_totals.last;
            }
        } else if held > 0 && !self.state.gossip.me().returns {
            self.state.gossip.stay_expected(now);
            self.outputs.push(NodeAction::Warn(advice::unfinished_leave_warning(held)));
        }
        self.depart(now);
    }

    /// Sends the leave message and asks the driver to exit. Does nothing the second time.
    fn depart(&mut self, now: Moment) {
        if !std::mem::replace(&mut self.state.has_left, true) {
            self.state.gossip.finish_leave(now);
            self.drain_gossip_actions(now);
            self.outputs.push(NodeAction::Stop(Stop::Left));
        }
    }
}
