//! One modeled replica with its entries, and its response to each event.

use std::cell::Cell;

use piccolo_ring::group::{Effect, Group, Lane, Presence, Safeguards, Step};
use piccolo_schema::ids::{Era, NodeId, Slot, Term, Version};
use piccolo_schema::shard_message::Permit;
use piccolo_schema::slot_message::{Body, DiskInfo, Records, SlotMessage};
use piccolo_schema::time::Moment;

use crate::bounds::Bounds;
use crate::diff::Diff;
use crate::disk::{CallerRule, Disk, Stop};
use crate::grants::{Epochs, FIRST_EPOCH, ModelGrants};
use crate::interned::{InternTable, Interned, fingerprint};
use crate::invariants::Violation;
use crate::read_leases::{PermitCall, ReadLeases};
use crate::{IDS, NODES, Node, id, instance_id, node_of};

/// Both ends of every snapshot see the same ring.
const RING: u64 = 1;

/// The size of a slot whose followers keep a backlog.
const LARGE_SLOT_BYTES: usize = 1 << 30;

/// The voter that stops for a restart, and its next instance.
const STOPPED: NodeId = IDS[2];
const SUCCESSOR: NodeId = IDS[3];

/// How many terms a new era skips.
const NEW_ERA_SKIPPED_TERMS: u32 = 256;

/// Which writes a replica holds, one bit each. Each has a key of its own, whose hash is the number
/// of the bit.
pub(crate) type Writes = u8;

/// A node's replica of a slot, or what the node remembers after dropping it.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Replica {
    pub(crate) group: Option<Group>,
    /// The era and term of the previous replica when it was dropped.
    pub(crate) dropped: Option<(Era, Term)>,
    /// A replica that was dropped here held the slot.
    pub(crate) once_held: bool,
    pub(crate) entries: Writes,
    pub(crate) staged: Writes,
    /// `None` if snapshots have all entries.
    pub(crate) diff: Option<Diff>,
    /// Uncommitted writes made here. Reads of their keys wait.
    pub(crate) pending: Vec<(Version, Writes)>,
    /// In a model with disks: this leader's writes that are not durable on a majority.
    pub(crate) undurable: Vec<(Version, Writes)>,
    pub(crate) disk: Option<Disk>,
    /// The start counter of the latest instance of each node that this node knows.
    pub(crate) instances: [u8; NODES],
    /// See [`ModelGrants::earlier`].
    pub(crate) earlier_grants: Option<Epochs>,
}

/// What can happen to a replica.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Event {
    Receive(Interned<Envelope>),
    Permit(Interned<PermitCall>),
    /// A leader ends its term without a transfer. Only scripts do this.
    StepDown,
    Campaign,
    /// A candidate has waited long enough for a voter that has not crashed.
    CampaignWithoutMoreVoters,
    Tick,
    /// The reactor has received a new lease epoch.
    Epoch {
        of: Node,
        epoch: u8,
    },
    /// A client's write, by its number.
    Write(u8),
    /// A migration step toward these nodes, of which the first should lead.
    Rebalance(&'static [NodeId]),
    /// The leader treats this node as silent, rightly or not, and continues without it if it may.
    ContinueWithout(Node),
    /// A snapshot with this new id starts for a follower that needs one.
    OpenSnapshot(u8),
    /// The snapshot in progress sends its next chunk.
    SendChunk,
    /// All links to that node were reconnected.
    Reconnect(Node),
    /// A follower cannot decode a change.
    DiscardEntries,
    /// The replica starts a new era, unless a leader's lease relies on it.
    StartNewEra,
    /// The leader replaces the stopped voter by its placeholder, and informs it now or later.
    Reserve {
        informs: bool,
    },
    /// The replica gives the placeholder's vote to the successor.
    PassVote,
    /// The leader makes its last change durable, for a late voter or a client.
    RequestFsyncs,
    /// The oldest running fsync ends.
    Fsync,
    /// Fsyncs no longer end, and the next change makes the slot unlogged.
    Stall,
    /// A stall ends, or else an unlogged slot gets its checkpoint.
    RepairDisk,
    /// The node's next instance resumes from the disk.
    Restart(Stop),
    /// The node learns of another node's new instance.
    Rebind {
        of: Node,
        start_counter: u8,
    },
}

/// A message from one instance to another.
#[derive(Hash, Debug)]
pub(crate) struct Envelope {
    pub(crate) from: NodeId,
    pub(crate) to: NodeId,
    pub(crate) message: SlotMessage,
    info: DiskInfo,
}

/// A message that a replica has sent.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Sent {
    pub(crate) to: Node,
    pub(crate) lane: Lane,
    pub(crate) envelope: Interned<Envelope>,
}

/// The result of an event.
#[derive(PartialEq, Hash, Debug)]
pub(crate) struct Outcome {
    pub(crate) replica: Interned<Replica>,
    pub(crate) epochs: Epochs,
    pub(crate) sent: Vec<Sent>,
    /// The term in which the replica has just become leader.
    pub(crate) led: Option<Term>,
    /// The writes that are acknowledged to clients now.
    pub(crate) acknowledged: Writes,
    /// In a model with disks: the writes that this leader knows to be durable on a majority.
    pub(crate) durable: Writes,
    /// The permit that the replica has issued or revoked.
    pub(crate) permit: Option<Permit>,
}

/// The interned replicas, messages and outcomes of a model.
pub(crate) struct Interner {
    replicas: InternTable<Replica>,
    messages: InternTable<Envelope>,
    outcomes: InternTable<Outcome>,
    pub(crate) read_leases: InternTable<ReadLeases>,
    pub(crate) permit_calls: InternTable<PermitCall>,
    /// The results of the liveness check.
    pub(crate) liveness: InternTable<Option<Violation>>,
    pub(crate) has_disks: bool,
    has_large_slots: bool,
    safeguards: Safeguards,
}

impl Interner {
    pub(crate) fn new(bounds: &Bounds) -> Self {
        let Bounds { has_large_slots, needs_two_voters, .. } = *bounds;
        let safeguards = Safeguards { needs_two_voters, ..Safeguards::default() };
        let (replicas, messages, outcomes) =
            (InternTable::new(), InternTable::new(), InternTable::new());
        let (liveness, has_disks) = (InternTable::new(), bounds.has_disks());
        Self {
            replicas,
            messages,
            outcomes,
            read_leases: InternTable::new(),
            permit_calls: InternTable::new(),
            liveness,
            has_disks,
            has_large_slots,
            safeguards,
        }
    }

    pub(crate) fn intern(&self, replica: Replica) -> Interned<Replica> {
        self.replicas.intern(replica)
    }

    /// The memoized outcome of `event` at a replica on `node`. The node's lease grants have these
    /// `epochs`, and may all have `expired`.
    pub(crate) fn outcome_of(
        &self,
        node: Node,
        epochs: Epochs,
        expired: bool,
        replica: Interned<Replica>,
        event: Event,
    ) -> Interned<Outcome> {
        let key = fingerprint(&(node, epochs, expired, replica, event));
        self.outcomes.get_or_insert_with(key, || {
            let earlier = Cell::new(replica.earlier_grants);
            let grants = ModelGrants { epochs: Cell::new(epochs), earlier, expired };
            let mut event_run = EventRun {
                node,
                replica: (*replica).clone(),
                led: None,
                acknowledged: 0,
                permit: None,
            };
            let mut sent = Vec::new();
            for effect in event_run.handle(event, &grants, self.safeguards) {
                if let Effect::Send { to, lane, message } = effect {
                    let envelope = self.messages.intern(event_run.envelope(to, message));
                    sent.push(Sent { to: node_of(to), lane, envelope });
                } else {
                    event_run.apply_effect(effect);
                }
            }
            let EventRun { mut replica, led, acknowledged, permit, .. } = event_run;
            if let Some(group) = replica.group.as_mut().filter(|_| self.has_large_slots) {
                group.set_slot_bytes(LARGE_SLOT_BYTES);
            }
            replica.earlier_grants = grants.earlier.get();
            if let Some(disk) = &mut replica.disk {
                disk.log(replica.group.as_mut(), replica.entries, replica.dropped);
            }
            if !self.has_disks || !replica.group.as_ref().is_some_and(Group::is_leader) {
                replica.undurable.clear();
            }
            Outcome {
                durable: if self.has_disks { replica.update_durable_writes() } else { 0 },
                replica: self.intern(replica),
                epochs: grants.epochs.get(),
                sent,
                led,
                acknowledged,
                permit,
            }
        })
    }
}

/// A replica while it handles an event.
struct EventRun {
    node: Node,
    replica: Replica,
    led: Option<Term>,
    acknowledged: Writes,
    permit: Option<Permit>,
}

impl EventRun {
    fn handle(
        &mut self,
        event: Event,
        grants: &ModelGrants,
        safeguards: Safeguards,
    ) -> Vec<Effect> {
        let mut out = Vec::new();
        self.handle_at_node(event, grants);
        if let Event::Receive(envelope) = event
            && self.replica.group.is_none()
        {
            let handle_message = if self.replica.once_held {
                Group::handle_without_replica
            } else {
                Group::handle_never_held
            };
            match handle_message(
                envelope.to,
                envelope.from,
                &envelope.message,
                self.replica.dropped,
            ) {
                Ok(group) => self.replica.group = Some(group),
                Err(effect) => return effect.into_iter().map(|effect| *effect).collect(),
            }
        }
        let disk = self.replica.disk.as_mut();
        let synced = disk.filter(|_| event == Event::Fsync).and_then(Disk::finish_fsync);
        self.replica.update_disk_mode();
        let Some(group) = &mut self.replica.group else { return out };
        group.set_safeguards(safeguards);
        let config_at = group.config_at();
        match synced {
            Some(point) => group.on_durable(point, grants, &mut out),
            None => out = self.handle_at_group(event, grants),
        }
        let group = self.replica.group.as_mut().unwrap();
        if group.config_at() != config_at || matches!(event, Event::Restart(_)) {
            for (node, start_counter) in (0..).zip(self.replica.instances) {
                group.rebind(instance_id(node, start_counter), &mut out);
            }
        }
        out
    }

    /// The part of an event that needs no replica.
    fn handle_at_node(&mut self, event: Event, grants: &ModelGrants) {
        match (event, &mut self.replica.disk) {
            (Event::Stall, Some(disk)) => disk.is_stalled = true,
            (Event::RepairDisk, Some(disk)) => disk.repair(),
            (Event::Restart(stop), Some(_)) => {
                grants.earlier.set(Some(grants.epochs.replace([FIRST_EPOCH; NODES])));
                self.replica.restart(self.node, stop);
            }
            (Event::Rebind { of, start_counter }, _) => {
                self.replica.instances[usize::from(of)] = start_counter;
            }
            _ => {}
        }
    }

    fn handle_at_group(&mut self, event: Event, grants: &ModelGrants) -> Vec<Effect> {
        let Replica { group, entries, pending, undurable, diff, instances, .. } = &mut self.replica;
        let (group, mut out) = (group.as_mut().unwrap(), Vec::new());
        let id = |node: Node| instance_id(node, instances[usize::from(node)]);
        match event {
            Event::Receive(envelope) => self.replica.receive(&envelope, grants, &mut out),
            Event::Permit(call) => self.permit = call.run(group, &mut out),
            Event::StepDown => group.step_down(grants, &mut out),
            Event::Campaign => group.campaign(grants, &mut out),
            Event::CampaignWithoutMoreVoters if group.awaits_more_voters() => {
                group.campaign_without_more_voters(grants, &mut out);
            }
            Event::RequestFsyncs => group.request_fsyncs(&mut out),
            Event::Rebind { of, .. } => group.rebind(id(of), &mut out),
            Event::Tick => group.tick(grants, &mut out),
            Event::Epoch { of, epoch } => group.epoch_changed(id(of), epoch.into(), &mut out),
            Event::Rebalance(desired) => {
                let desired: Vec<_> = desired.iter().map(|node| id(node_of(*node))).collect();
                let step = group.next_step(&desired, &|_| Presence::Here);
                group.take_step(step, &mut out);
            }
            Event::ContinueWithout(without) => {
                group.continue_without(&|node| node == id(without), &mut out);
            }
            Event::OpenSnapshot(number) => {
                let follower = group.followers_needing_snapshot().next();
                if let Some(node) = follower {
                    group.open_snapshot(node, number.into(), RING, &mut out);
                }
            }
            Event::SendChunk => match diff {
                Some(diff) => diff.send_chunk(group, *entries, &mut out),
                None => send_chunk(group, *entries, &mut out),
            },
            Event::Reconnect(node) => group.link_renewed(id(node), &mut out),
            Event::DiscardEntries => group.discard_entries(group.last(), &mut out),
            Event::StartNewEra if group.try_withdraw_grant(grants, &mut Vec::new()) => {
                group.start_new_era(Default::default(), &mut out);
            }
            Event::Reserve { informs } if may_reserve(group) => {
                if diff.is_some() {
                    group.retain_backlog();
                }
                group.take_step(Step::Reserve { node: STOPPED, informs }, &mut out);
            }
            Event::PassVote => {
                group.pass_vote_to(SUCCESSOR, &mut out);
            }
            Event::Write(key) if group.serves() && group.takes_writes() => {
                *entries |= 1 << key;
                pending.push((group.next_version(), 1 << key));
                undurable.extend(pending.last());
                write(group, key, &mut out);
            }
            _ => {}
        }
        out
    }

    fn envelope(&self, to: NodeId, message: SlotMessage) -> Envelope {
        let group = self.replica.group.as_ref();
        let info = group.map_or(DiskInfo::None, |group| group.disk_info(to, &message.body));
        Envelope { from: self.replica.id_of(self.node), to, message, info }
    }

    fn apply_effect(&mut self, effect: Effect) {
        let replica = &mut self.replica;
        match effect {
            Effect::Apply(_, records) => replica.entries |= records[0],
            Effect::BeginAside | Effect::DropAside => replica.staged = 0,
            Effect::AddAside(records) => {
                replica.staged |=
                    replica.diff.as_mut().map_or(records[0], |diff| diff.collect(&records));
            }
            Effect::InstallAside => {
                let staged = std::mem::take(&mut replica.staged);
                replica.entries = replica
                    .diff
                    .as_mut()
                    .map_or(staged, |diff| diff.apply(replica.entries, staged));
            }
            Effect::Leads => self.led = replica.group.as_ref().map(model_term),
            Effect::Committed => {
                let committed = replica.group.as_ref().unwrap().committed();
                let acknowledged =
                    replica.pending.extract_if(.., |(version, _)| *version <= committed);
                self.acknowledged |=
                    acknowledged.fold(0, |acknowledged, (_, write)| acknowledged | write);
            }
            Effect::Deposed | Effect::Abandon => replica.pending.clear(),
            Effect::Void => (replica.entries, replica.staged) = (0, 0),
            Effect::Drop => {
                let once_held = !replica.group.as_ref().is_some_and(Group::has_never_held);
                let dropped = replica.group.take().map(|group| (group.era(), group.term()));
                *replica = Replica { dropped, once_held, ..replica.emptied() };
            }
            Effect::Serves | Effect::Follows | Effect::Send { .. } => {}
        }
    }
}

/// The term of a replica, with the terms that a new era skips counted as one.
pub(crate) fn model_term(group: &Group) -> Term {
    Term(group.term().0 % NEW_ERA_SKIPPED_TERMS + group.term().0 / NEW_ERA_SKIPPED_TERMS)
}

fn may_reserve(group: &Group) -> bool {
    let config = group.config();
    let is_third =
        config.has_voter(STOPPED) && config.voters.len() == 3 && group.leader() != STOPPED;
    group.serves()
        && group.config_committed()
        && is_third
        && config.learners.is_empty()
        && (!group.has_issued_permits() || chooses_to_reserve(group.clone()))
}

fn chooses_to_reserve(mut group: Group) -> bool {
    group.set_safeguards(Safeguards { reserves_votes: true, ..Safeguards::default() });
    let others: Vec<_> =
        group.config().voters.iter().copied().filter(|it| *it != STOPPED).collect();
    let presence = |node| if node == STOPPED { Presence::Away } else { Presence::Here };
    matches!(group.next_step(&others, &presence), Step::Reserve { .. })
}

fn records(writes: Writes) -> Records {
    if writes == 0 { Records::new() } else { Records::from(vec![writes]) }
}

fn write(group: &mut Group, key: u8, out: &mut Vec<Effect>) {
    if group.is_alone() {
        group.advance_alone(group.next_version());
        return out.push(Effect::Committed);
    }
    let written = records(1 << key);
    let mut behind_cursor = |cursor| (u64::from(key) < cursor).then(|| written.clone());
    group.append(written.clone(), &mut behind_cursor, out);
}

/// A snapshot has two chunks. The first holds the key of the first write.
fn send_chunk(group: &mut Group, entries: Writes, out: &mut Vec<Effect>) {
    let Some((to, _, cursor)) = group.snapshots().next() else { return };
    let (chunk, next) =
        if cursor.below == 0 { (entries & 1, Some(1.into())) } else { (entries & !1, None) };
    group.send_snapshot_chunk(to, records(chunk), next, out);
}

impl Replica {
    /// The first replica of a slot.
    pub(crate) fn first(node: Node) -> Self {
        let origin = Version { term: Term(1), seq: 0 };
        let group = Some(Group::create(id(node), Slot::default(), origin, None));
        Self { group, ..Self::default() }
    }

    /// The latest instance of `node` that this node knows.
    pub(crate) fn id_of(&self, node: Node) -> NodeId {
        instance_id(node, self.instances[usize::from(node)])
    }

    /// This node without anything that it holds of the slot in memory.
    fn emptied(&self) -> Self {
        let Self { instances, earlier_grants, .. } = *self;
        let diff = self.diff.as_ref().map(|_| Diff::default());
        Self { diff, disk: self.disk.clone(), instances, earlier_grants, ..Self::default() }
    }

    fn restart(&mut self, node: Node, stop: Stop) {
        let is_incomplete = self.group.as_ref().is_some_and(Group::may_have_forgotten);
        *self = self.emptied();
        self.instances[usize::from(node)] += 1;
        let (me, disk) = (self.id_of(node), self.disk.as_mut().unwrap());
        disk.stop(stop, is_incomplete);
        self.dropped = Some(disk.logged_term());
        self.once_held = stop != Stop::Wipe && disk.obeys(CallerRule::NoVoteWithoutReplica);
        if let Some((group, entries)) = disk.resume(me) {
            (self.group, self.entries) = (Some(group), entries);
        }
    }

    fn update_disk_mode(&mut self) {
        if let (Some(group), Some(disk)) = (&mut self.group, &self.disk) {
            group.enable_disk(disk.mode());
        }
    }

    fn receive(&mut self, envelope: &Envelope, grants: &ModelGrants, out: &mut Vec<Effect>) {
        let Envelope { from, ref message, info, .. } = *envelope;
        let (group, entries) = (self.group.as_mut().unwrap(), self.entries);
        if !self.diff.as_mut().is_some_and(|it| it.intercept(group, entries, &message.body, out)) {
            group.receive_with_disk_info(from, message.clone(), info, RING, grants, out);
        }
        if let (Some(diff), &Body::Open { snapshot, .. }) = (&mut self.diff, &message.body)
            && out.contains(&Effect::BeginAside)
        {
            out.push(diff.report_base(group, entries, (from, snapshot)));
        }
    }

    /// Returns the writes that this leader knows to be durable on a majority.
    fn update_durable_writes(&mut self) -> Writes {
        let commit = self.group.as_ref().map(Group::durable_commit);
        let Some(commit) = commit.filter(|commit| *commit > Version::ZERO) else { return 0 };
        self.undurable.retain(|(version, _)| *version > commit);
        self.undurable.iter().fold(self.entries, |durable, (_, write)| durable & !write)
    }

    /// The writes that this replica has committed, if it leads.
    pub(crate) fn committed_writes(&self) -> Writes {
        let has_committed = |it: &Group| it.is_leader() && it.committed().term == it.term();
        let entries = if self.group.as_ref().is_some_and(has_committed) { self.entries } else { 0 };
        self.pending.iter().fold(entries, |committed, (_, write)| committed & !write)
    }

    pub(crate) fn term(&self) -> Option<Term> {
        self.group.as_ref().map(model_term)
    }

    /// Whether both replicas have the same last version and different entries.
    pub(crate) fn contradicts(&self, other: &Self) -> bool {
        let last = self.group.as_ref().map(Group::last);
        last.is_some()
            && last == other.group.as_ref().map(Group::last)
            && self.entries != other.entries
    }

    /// The writes that a client can read here now. `None` unless this replica serves and holds a
    /// lease under the other nodes' current epochs.
    pub(crate) fn readable(&self, epoch_of: impl Fn(NodeId) -> Option<u8>) -> Option<Writes> {
        let group = self.group.as_ref().filter(|group| group.serves())?;
        let until = |voter, epoch| Moment((epoch_of(voter).map(u64::from) == Some(epoch)).into());
        let waits = self.pending.iter().fold(0, |waits, (_, write)| waits | write);
        (group.leased_until(until) > Moment(0)).then_some(self.entries & !waits)
    }
}
