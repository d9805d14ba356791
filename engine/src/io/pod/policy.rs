//! When the node of a pod leaves, stops, or removes another member. No I/O.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use piccolo_admin_api::health::ClusterReply;
use piccolo_admin_api::service::Unavailable;
use piccolo_admin_api::status::{MemberState, MemberStatus, Status};
use piccolo_schema::ids::Slot;
use piccolo_schema::time::Moment;

/// How long a stop must have been safe. By then the node knows of a peer that failed or began to
/// stop just before, and Services send it no new connections.
pub(super) const SAFE_TIME_MIN: Duration = Duration::from_secs(2);

/// How long a node or the API must have been unavailable: longer than a failover.
pub(super) const UNAVAILABLE_TIME_MIN: Duration = Duration::from_secs(10);

/// How long the API must have denied access. An API server that starts may do so for a moment.
pub(super) const DENIED_TIME_MIN: Duration = Duration::from_secs(15);

/// Without the API, pods take turns by time. This exceeds a round in which requests time out.
pub(super) const TURN_TIME: Duration = Duration::from_secs(10);

/// A StatefulSet creates a missing pod at once, or after its controller's failover of 15 s.
pub(super) const UNREPLACED_TIME_MIN: Duration = Duration::from_secs(30);

/// The most of a grace period that is set aside for the drain: the default of `--drain`.
const DRAIN_TIME_MAX: Duration = Duration::from_secs(30);

/// The existing pods, by ordinal.
pub(super) type Pods = BTreeMap<u32, PodState>;

/// See [`piccolo_cli::kubernetes::Pod`].
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct PodState {
    pub(super) is_terminating: bool,
    pub(super) grace_period: Option<Duration>,
    pub(super) is_ready: bool,
    pub(super) is_outdated: bool,
}

/// What Kubernetes wants of this pod.
#[derive(Debug)]
pub(super) enum Intent {
    /// The set is deleted, or has no replicas.
    StopAll,
    /// The set goes on without this pod.
    ScaleAway,
    /// The pod stays in the set. The map has the ordinal of each existing pod.
    Restart { ordinals: Range<u32>, is_terminating: BTreeMap<u32, bool> },
    /// The API denies access, as after an uninstall, which deletes the service account.
    Denied,
    /// The API does not answer.
    Unknown,
}

/// What a node does after the stop signal. The texts are reasons, for the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Wait(&'static str),
    Leave,
    CancelLeave,
    /// Stop once this has been the step for so long.
    Stop(Duration, &'static str),
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Wait(reason) => write!(f, "this pod keeps running: {reason}"),
            Self::Leave => f.write_str("this pod is scaled away, and hands over its slots"),
            Self::CancelLeave => f.write_str("this pod is part of the StatefulSet again"),
            Self::Stop(delay, reason) => {
                write!(f, "this pod stops in {} s: {reason}", delay.as_secs())
            }
        }
    }
}

/// The state after the stop signal.
#[derive(Debug)]
pub(super) struct Termination {
    /// The grace period counts from here, so the API server's clock does not matter.
    signaled_at: Moment,
    wait_max: Option<Duration>,
    /// The latest step, and since when it has been the same.
    step: Option<(Step, Moment)>,
}

impl Termination {
    pub(super) fn new(signaled_at: Moment) -> Self {
        Self { signaled_at, wait_max: None, step: None }
    }

    /// `step`, or a stop once the last known [`Identity::wait_max`] has passed.
    pub(super) fn limit(&mut self, step: Step, wait_max: Option<Duration>, now: Moment) -> Step {
        self.wait_max = wait_max.or(self.wait_max);
        let is_over = self.wait_max.is_some_and(|it| now.since(self.signaled_at) >= it);
        if is_over { Step::Stop(Duration::ZERO, "its grace period ends") } else { step }
    }

    pub(super) fn is_advice_due(&self, now: Moment) -> bool {
        matches!(self.step, Some((Step::Wait(_) | Step::Leave, _)))
            && now.since(self.signaled_at) >= UNAVAILABLE_TIME_MIN
    }

    /// Returns whether the step has changed.
    pub(super) fn record(&mut self, step: Step, now: Moment) -> bool {
        let is_new = self.step.is_none_or(|(last, _)| last != step);
        if is_new {
            self.step = Some((step, now));
        }
        is_new
    }

    pub(super) fn is_stop_due(&self, now: Moment) -> bool {
        matches!(self.step, Some((Step::Stop(delay, _), since)) if now.since(since) >= delay)
    }
}

/// A pod's place in its set.
#[derive(Debug)]
pub(super) struct Identity {
    pub(super) set: String,
    pub(super) ordinal: u32,
    /// The set's nodes run with `--cache`.
    pub(super) is_cache: bool,
}

impl Identity {
    /// `None` unless a pod of this set can have that name.
    pub(super) fn new(set: &str, name: &str, is_cache: bool) -> Option<Self> {
        Some(Self { set: set.to_owned(), ordinal: parse_ordinal(set, name)?, is_cache })
    }

    pub(super) fn name(&self) -> String {
        format!("{}-{}", self.set, self.ordinal)
    }

    pub(super) fn ordinal_of(&self, name: &str) -> Option<u32> {
        parse_ordinal(&self.set, name)
    }

    /// The ordinals and names of this set's members that are dead or stopped.
    pub(super) fn absent_members<'a>(
        &self,
        status: &'a Status,
    ) -> impl Iterator<Item = (u32, &'a str)> {
        let members = status.members.iter();
        members
            .filter(|it| matches!(it.state, MemberState::Dead | MemberState::Stopped))
            .filter_map(|it| Some((self.ordinal_of(&it.name)?, &*it.name)))
    }

    /// Whether this pod is deleted, or about to be.
    pub(super) fn must_end(&self, intent: &Intent) -> bool {
        match intent {
            Intent::StopAll | Intent::ScaleAway => true,
            Intent::Restart { is_terminating, .. } => {
                is_terminating.get(&self.ordinal) == Some(&true)
            }
            Intent::Denied | Intent::Unknown => false,
        }
    }

    /// How long this pod may wait after the signal. Pods that restart divide their grace period, so
    /// that Kubernetes does not kill them together.
    pub(super) fn wait_max(&self, intent: &Intent, pods: &Pods) -> Option<Duration> {
        let grace = pods.get(&self.ordinal)?.grace_period?;
        let usable = grace.saturating_sub(DRAIN_TIME_MAX.min(grace / 5));
        if !matches!(intent, Intent::Restart { .. }) {
            return Some(usable);
        }
        let later = pods.range(..self.ordinal).filter(|(_, pod)| pod.is_terminating).count();
        Some(usable / pods.len() as u32 * (pods.len() - later) as u32)
    }

    /// `lacks_room` says that some node has refused replicas for lack of memory.
    pub(super) fn next_step(
        &self,
        intent: &Intent,
        status: &Status,
        unavailable: Option<Unavailable>,
        lacks_room: bool,
    ) -> Step {
        let not_serving = Step::Stop(UNAVAILABLE_TIME_MIN, "it serves no slots");
        let is_idle = unavailable.is_some_and(|reason| !may_be_needed(status, reason));
        match intent {
            Intent::StopAll => Step::Stop(Duration::ZERO, "the whole StatefulSet stops"),
            Intent::Denied => Step::Stop(DENIED_TIME_MIN, "its service account has no access"),
            Intent::ScaleAway | Intent::Unknown if status.leaving => Step::Leave,
            Intent::ScaleAway => match unavailable {
                None => Step::Leave,
                Some(Unavailable::NoCluster) => not_serving,
                Some(_) => Step::Wait("it is scaled away, and must serve to hand over its slots"),
            },
            Intent::Restart { .. } if status.leaving => Step::CancelLeave,
            Intent::Restart { ordinals, is_terminating } => {
                let running = status.members.iter().filter(|it| !it.state.is_dead_or_gone());
                let mut running: Vec<_> =
                    running.filter_map(|it| self.ordinal_of(&it.name)).collect();
                // A handover without room may be waiting for the memory that restarts bring.
                running.retain(|it| !lacks_room || ordinals.contains(it));
                let stays_running = |name: &str| {
                    lacks_room && self.ordinal_of(name).is_some_and(|it| !ordinals.contains(&it))
                };
                let are_all_deleted = is_terminating.values().all(|it| *it);
                let is_scaling_in = running.iter().any(|it| !ordinals.contains(it));
                let is_ahead = |it| it > &self.ordinal && is_terminating.get(it) == Some(&true);
                let step = if !self.must_end(intent) {
                    // A failed liveness probe, a machine's shutdown, or a forced deletion.
                    Step::Stop(Duration::ZERO, "Kubernetes will not wait for it")
                } else if ordinals.len() == 1 && is_terminating.len() == 1 {
                    Step::Stop(Duration::ZERO, "it is the only pod")
                } else if is_idle {
                    not_serving
                } else if are_all_deleted
                    && !is_scaling_in
                    && !serves_every_slot(&ClusterReply::of(status))
                {
                    Step::Stop(UNAVAILABLE_TIME_MIN, "all pods are deleted, and slots are down")
                } else if is_scaling_in || running.iter().any(is_ahead) {
                    Step::Wait("another pod stops first")
                } else {
                    stop_if_safe(
                        status,
                        self.is_cache,
                        ordinals.len(),
                        SAFE_TIME_MIN,
                        stays_running,
                    )
                };
                let lacks_pod = ordinals.clone().any(|it| !is_terminating.contains_key(&it));
                if matches!(step, Step::Wait(_)) && are_all_deleted && lacks_pod {
                    // A namespace's pods are deleted before its StatefulSets.
                    Step::Stop(UNREPLACED_TIME_MIN, "all pods are deleted, and none is replaced")
                } else {
                    step
                }
            }
            Intent::Unknown if is_idle => not_serving,
            Intent::Unknown => {
                let members = status.members.iter().filter(|it| it.state != MemberState::Left);
                let ahead =
                    members.clone().filter(|it| self.ordinal_of(&it.name) > Some(self.ordinal));
                let delay = UNAVAILABLE_TIME_MIN + TURN_TIME * ahead.count() as u32;
                stop_if_safe(status, self.is_cache, members.count(), delay, |_| false)
            }
        }
    }
}

/// Whether removing absent members loses nothing: every slot is served without them, or they had no
/// disks and their pods are gone.
pub(super) fn may_remove_absent_members(status: &Status, may_be_running: bool) -> bool {
    let has_disks = status.disk.is_some() || status.nodes.iter().any(|node| node.has_data_dir);
    status.majority && serves_every_slot(&ClusterReply::of(status)) || !has_disks && !may_be_running
}

/// Whether slots may depend on a node although it is unavailable to clients.
fn may_be_needed(status: &Status, reason: Unavailable) -> bool {
    // Where leaders have gathered elsewhere, a node's votes keep their slots readable.
    let ranks =
        status.ring.iter().filter_map(|it| it.owners.iter().position(|it| *it == status.name));
    let only_follows = ranks.min().is_some_and(|rank| rank > 0);
    let mut leaders = status.nodes.iter().filter(|node| node.slots_led > 0);
    let is_in_quorum = leaders.any(|node| node.name == status.name || only_follows);
    reason == Unavailable::Users || reason == Unavailable::Slots && is_in_quorum
}

/// `stays_running` says which leaving members keep their replicas for now.
fn stop_if_safe(
    status: &Status,
    is_cache: bool,
    pod_count: usize,
    delay: Duration,
    stays_running: impl Fn(&str) -> bool,
) -> Step {
    let cluster = ClusterReply::of(status);
    let is_going = |it: &MemberStatus| {
        it.state == MemberState::Suspect
            || it.state == MemberState::Leaving && !stays_running(&it.name)
    };
    // With fewer pods than replicas, waiting for more than all pods would never end. A cache lacks
    // no replica while a pod is away, but it lacks that pod's memory.
    let is_complete = if is_cache || pod_count < status.copies as usize {
        cluster.nodes.iter().filter(|node| node.ready).count() >= pod_count
    } else {
        cluster.slots_short_of_copies == 0
    };
    if status.members.iter().any(is_going) {
        Step::Wait("another member is stopping, or does not answer")
    } else if is_complete && serves_every_slot(&cluster) {
        Step::Stop(delay, "no replica is missing")
    } else if is_cache {
        Step::Wait("the cache needs the memory of a pod that is not ready: see `piccolo status`")
    } else {
        Step::Wait("slots lack replicas, and may need it for a majority: see `piccolo status`")
    }
}

/// Requires reports as well as routes, since a slot in no report is not counted as short.
fn serves_every_slot(cluster: &ClusterReply) -> bool {
    let led: u32 = cluster.nodes.iter().map(|node| node.slots_led).sum();
    led.min(cluster.slots_served()) == u32::from(Slot::COUNT)
}

fn parse_ordinal(set: &str, name: &str) -> Option<u32> {
    let digits = name.strip_prefix(set)?.strip_prefix('-')?;
    digits.parse().ok().filter(|ordinal: &u32| ordinal.to_string() == digits)
}
