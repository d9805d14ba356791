//! The caller's side of read permits in the first slot: leases, messages and one transaction.
//!
//! Messages stay in flight forever, so each may arrive at any later time, repeatedly, or never. A
//! lease lasts as long as its grant: an earlier end, as by a release, only makes the holder read
//! less. The issuer forgets a grant that has ended, so a late request may begin it again.

use piccolo_ring::group::{Effect, Group};
use piccolo_schema::ids::NodeId;
use piccolo_schema::shard_message::Permit;

use crate::bounds::INITIAL_WRITE;
use crate::invariants::Violation;
use crate::replica::{Event, Interner, Writes};
use crate::script::Script;
use crate::world::{Action, World};
use crate::{IDS, Node, id, node_of};

/// The writes by which the transaction stores its intent, and then its value. Its client may get
/// the reply as soon as the intent is committed, or durable on a majority.
const INTENT: u8 = 4;
const VALUE: u8 = 5;

/// A rule of the group's caller. A model may break one, to show that it is needed.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum PermitRule {
    NoPermitWithIntent,
    /// A permit is valid only under the lease of its own epoch.
    SameEpoch,
    LeaseEndsBeforeGrant,
    /// A holder that requests a new epoch stops reading under the earlier one.
    NewEpochEndsLease,
    /// A renewal does not revive a lease that has expired.
    EndedLeaseStaysEnded,
    /// A holder asks for permits only once it has the lease, so it notices every gap in the grant.
    NoPermitBeforeLease,
    /// The grants for which a restarted node waits include those of read leases.
    WaitAfterRestart,
    RevokeAwaitedPermits,
    /// A holder that does not answer a revocation gets no renewal.
    UnansweredRevocationEndsGrant,
}

/// Who may hold permits, and how many more times each kind of event may happen.
#[derive(Clone, Copy, Hash, Debug)]
pub(crate) struct PermitBounds {
    pub(crate) holders: &'static [NodeId],
    pub(crate) leases: u8,
    pub(crate) expiries: u8,
    pub(crate) permits: u8,
    pub(crate) revocations: u8,
    pub(crate) has_transaction: bool,
    pub(crate) broken_rule: Option<PermitRule>,
}

/// The state of all callers.
#[derive(Clone, Hash, Debug)]
pub(crate) struct ReadLeases {
    bounds: PermitBounds,
    /// By epoch.
    leases: Vec<Lease>,
    /// Sorted.
    messages: Vec<Message>,
    /// The writes that any leader has committed.
    committed: Writes,
}

/// One epoch between two instances.
#[derive(Clone, Copy, Hash, Debug)]
struct Lease {
    holder: NodeId,
    issuer: NodeId,
    is_granted: bool,
    at_holder: LeaseState,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum LeaseState {
    Requested,
    Held,
    Ended,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
struct Message {
    epoch: u8,
    permit: Permit,
    kind: MessageKind,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
enum MessageKind {
    Issued,
    Revoked,
    Returned,
}

/// A transition of the callers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum PermitAction {
    RequestLease { holder: Node },
    Grant { epoch: u8 },
    ReceiveGrant { epoch: u8 },
    Expire { epoch: u8 },
    Issue { epoch: u8 },
    Revoke { epoch: u8 },
    Deliver { at: u8 },
    Prepare { leader: Node },
    Install { leader: Node },
}

/// A call of the group. The id is that of the other node.
#[derive(Clone, Copy, Hash, Debug)]
pub(crate) enum PermitCall {
    Issue(NodeId),
    Revoke(NodeId),
    Returned(NodeId, Permit),
    Expired(NodeId),
    Receive(NodeId, Permit, u8),
    Return(Permit),
}

impl PermitBounds {
    /// Every node may hold permits, and every kind of event may happen `count` times.
    pub(crate) const fn each(count: u8) -> Self {
        Self {
            holders: &IDS,
            leases: count,
            expiries: count,
            permits: count,
            revocations: count,
            has_transaction: count > 0,
            broken_rule: None,
        }
    }
}

impl PermitCall {
    /// Returns the permit to send, if any.
    pub(crate) fn run(self, group: &mut Group, out: &mut Vec<Effect>) -> Option<Permit> {
        match self {
            Self::Issue(holder) => return group.issue_permit(holder),
            Self::Revoke(holder) => return group.revoke_permit(holder),
            Self::Returned(holder, permit) => group.on_permit_returned(holder, permit, out),
            Self::Expired(holder) => group.on_permit_expired(holder, out),
            Self::Receive(from, permit, epoch) => group.receive_permit(from, permit, epoch.into()),
            Self::Return(permit) => group.return_permit(permit),
        }
        None
    }
}

impl ReadLeases {
    fn obeys(&self, rule: PermitRule) -> bool {
        self.bounds.broken_rule != Some(rule)
    }

    fn lease(&self, epoch: u8) -> Lease {
        self.leases[usize::from(epoch)]
    }

    /// Returns whether the message is new.
    fn send(&mut self, kind: MessageKind, epoch: u8, permit: Permit) -> bool {
        let message = Message { epoch, permit, kind };
        let Err(at) = self.messages.binary_search(&message) else { return false };
        self.messages.insert(at, message);
        true
    }

    fn request(&mut self, holder: NodeId, issuer: NodeId) {
        let ends_lease = self.obeys(PermitRule::NewEpochEndsLease);
        for earlier in &mut self.leases {
            if ends_lease && (earlier.holder, earlier.issuer) == (holder, issuer) {
                earlier.at_holder = LeaseState::Ended;
            }
        }
        self.leases.push(Lease {
            holder,
            issuer,
            is_granted: false,
            at_holder: LeaseState::Requested,
        });
    }

    /// The epoch that is granted between the two instances of `lease`.
    fn granted_epoch(&self, Lease { holder, issuer, .. }: Lease) -> Option<usize> {
        self.leases
            .iter()
            .position(|it| it.is_granted && (it.holder, it.issuer) == (holder, issuer))
    }

    fn allows_read(&self, holder: NodeId, permit_epoch: u64) -> bool {
        (0..).zip(&self.leases).any(|(epoch, it)| {
            (epoch == permit_epoch || !self.obeys(PermitRule::SameEpoch))
                && it.holder == holder
                && it.at_holder == LeaseState::Held
        })
    }
}

impl World {
    /// Enables permits, within these bounds from this state on.
    pub(crate) fn set_permit_bounds(&mut self, interner: &Interner, bounds: PermitBounds) {
        let state = match self.read_leases {
            Some(state) => ReadLeases { bounds, ..(*state).clone() },
            None => ReadLeases { bounds, leases: Vec::new(), messages: Vec::new(), committed: 0 },
        };
        self.read_leases = Some(interner.read_leases.intern(state));
    }

    /// Adds every enabled action of the callers to `actions`.
    pub(crate) fn permit_actions(&self, actions: &mut Vec<Action>) {
        let Some(state) = self.read_leases else { return };
        let bounds = state.bounds;
        let mut add_if = |is_enabled: bool, action| {
            actions.extend(is_enabled.then_some(Action::Permit(action)));
        };
        for (_, node, group) in self.replicas() {
            let follows = !group.is_leader() && group.leader().is_some();
            let may_request = bounds.leases > 0 && bounds.holders.contains(&id(node));
            add_if(follows && may_request, PermitAction::RequestLease { holder: node });
            if group.serves() && group.takes_writes() {
                add_if(bounds.has_transaction, PermitAction::Prepare { leader: node });
                add_if(self.has_intent(node), PermitAction::Install { leader: node });
            }
        }
        for (epoch, lease) in (0..).zip(&state.leases).filter(|(_, it)| self.runs(it.issuer)) {
            if lease.is_granted {
                let (accepts_reply, has_asked_for_permits) = match lease.at_holder {
                    LeaseState::Requested => (true, !state.obeys(PermitRule::NoPermitBeforeLease)),
                    LeaseState::Held => (false, true),
                    LeaseState::Ended => (!state.obeys(PermitRule::EndedLeaseStaysEnded), true),
                };
                add_if(accepts_reply, PermitAction::ReceiveGrant { epoch });
                add_if(bounds.expiries > 0, PermitAction::Expire { epoch });
                add_if(bounds.permits > 0 && has_asked_for_permits, PermitAction::Issue { epoch });
                add_if(bounds.revocations > 0, PermitAction::Revoke { epoch });
            } else {
                let is_newest = state.granted_epoch(*lease) < Some(epoch.into());
                add_if(is_newest, PermitAction::Grant { epoch });
            }
        }
        for at in 0..state.messages.len() as u8 {
            add_if(true, PermitAction::Deliver { at });
        }
    }

    /// Returns `None` if the action is not possible.
    pub(crate) fn apply_permit_action(
        &mut self,
        interner: &Interner,
        action: PermitAction,
    ) -> Option<()> {
        let mut state = (*self.read_leases?).clone();
        match action {
            PermitAction::RequestLease { holder } => {
                let replica = self.replica(holder);
                state.request(replica.id_of(holder), replica.group.as_ref()?.leader());
                state.bounds.leases -= 1;
            }
            PermitAction::Grant { epoch } => {
                let lease = state.lease(epoch);
                if let Some(earlier) = state.granted_epoch(lease) {
                    state.leases[earlier].is_granted = false;
                    self.call(interner, lease.issuer, PermitCall::Expired(lease.holder));
                }
                state.leases[usize::from(epoch)].is_granted = true;
            }
            PermitAction::ReceiveGrant { epoch } => {
                state.leases[usize::from(epoch)].at_holder = LeaseState::Held;
            }
            PermitAction::Expire { epoch } => {
                let ends_lease = state.obeys(PermitRule::LeaseEndsBeforeGrant);
                let lease = &mut state.leases[usize::from(epoch)];
                lease.is_granted = false;
                if ends_lease && lease.at_holder == LeaseState::Held {
                    lease.at_holder = LeaseState::Ended;
                }
                self.call(interner, lease.issuer, PermitCall::Expired(lease.holder));
                state.bounds.expiries -= 1;
            }
            PermitAction::Issue { epoch } => {
                let Lease { holder, issuer, .. } = state.lease(epoch);
                if self.has_intent(node_of(issuer)) && state.obeys(PermitRule::NoPermitWithIntent) {
                    return None;
                }
                let permit = self.call(interner, issuer, PermitCall::Issue(holder))?;
                state.bounds.permits -= u8::from(state.send(MessageKind::Issued, epoch, permit));
            }
            PermitAction::Revoke { epoch } => {
                let Lease { holder, issuer, .. } = state.lease(epoch);
                let permit = self.call(interner, issuer, PermitCall::Revoke(holder))?;
                state.send(MessageKind::Revoked, epoch, permit);
                state.bounds.revocations -= 1;
            }
            PermitAction::Deliver { at } => self.deliver(interner, &mut state, at)?,
            PermitAction::Prepare { leader } => {
                self.apply_event(interner, 0, leader, Event::Write(INTENT), false);
                state.bounds.has_transaction = false;
            }
            PermitAction::Install { leader } => {
                self.apply_event(interner, 0, leader, Event::Write(VALUE), false);
            }
        }
        self.read_leases = Some(interner.read_leases.intern(state));
        Some(())
    }

    /// What clients may read at each follower that has a valid permit.
    pub(crate) fn local_reads(&self) -> impl Iterator<Item = Writes> {
        self.replicas().filter_map(|(_, node, group)| {
            let replica = self.replica(node);
            let is_valid =
                self.read_leases?.allows_read(replica.id_of(node), group.permit_epoch()?);
            is_valid.then_some(replica.entries)
        })
    }

    /// Whether `node` holds or has requested a lease from its leader.
    pub(crate) fn has_read_lease(&self, node: Node) -> bool {
        let replica = self.replica(node);
        let ends = (replica.id_of(node), replica.group.as_ref().unwrap().leader());
        let is_current =
            |it: &Lease| (it.holder, it.issuer) == ends && it.at_holder != LeaseState::Ended;
        self.read_leases.unwrap().leases.iter().any(is_current)
    }

    /// Whether a follower serves a write that the initial state lacks.
    pub(crate) fn serves_new_write_locally(&self) -> bool {
        self.local_reads().any(|read| read != 1 << INITIAL_WRITE)
    }

    /// Lets clients read from every holder, and checks what they see.
    pub(crate) fn check_local_reads(&mut self, interner: &Interner) {
        self.update_read_leases(interner);
        let (any, all) =
            self.local_reads().fold((0, Writes::MAX), |(any, all), it| (any | it, all & it));
        self.flag_if(any & !self.read_leases.unwrap().committed != 0, Violation::UncommittedRead);
        self.slots[0].observed |= any;
        let required = self.required_writes(0);
        let required = required | (required >> INTENT & 1) << VALUE;
        self.flag_if(required & !all != 0, Violation::StaleLocalRead);
    }

    /// What the timers of the running nodes do about permits, after all messages were lost. A
    /// holder among them renews its lease forever.
    pub(crate) fn run_permit_timers(&mut self, interner: &Interner) {
        let Some(state) = self.read_leases else { return };
        for (epoch, &Lease { holder, issuer, is_granted, .. }) in (0..).zip(&state.leases) {
            let group = self.replica(node_of(issuer)).group.as_ref();
            let group = group.filter(|_| is_granted && self.runs(issuer));
            let Some(permit) = group.and_then(|it| it.permit_of(holder)) else { continue };
            let is_awaited = group.unwrap().awaited_permits().any(|it| it.0 == holder);
            let revocation = Message { epoch, permit, kind: MessageKind::Revoked };
            let is_unanswered = state.messages.contains(&revocation)
                && state.obeys(PermitRule::UnansweredRevocationEndsGrant);
            if is_unanswered || !self.runs(holder) {
                self.set_permit_bounds(interner, PermitBounds { expiries: 1, ..state.bounds });
                self.apply_permit_action(interner, PermitAction::Expire { epoch });
            } else if is_awaited && state.obeys(PermitRule::RevokeAwaitedPermits) {
                let permit = self.call(interner, issuer, PermitCall::Revoke(holder)).unwrap();
                self.call(interner, holder, PermitCall::Return(permit));
                self.call(interner, issuer, PermitCall::Returned(holder, permit));
            }
            self.check_invariants();
            self.check_local_reads(interner);
        }
    }

    /// Records commits, and ends the leases for which a restarted issuer has waited.
    fn update_read_leases(&mut self, interner: &Interner) {
        let state = self.read_leases.unwrap();
        let committed = self.slots[0].replicas.iter().map(|it| it.committed_writes());
        let committed =
            committed.fold(state.committed | self.slots[0].observed, |all, it| all | it);
        let expires = |lease: &Lease| {
            let node = node_of(lease.issuer);
            lease.at_holder == LeaseState::Held
                && self.replica(node).id_of(node) != lease.issuer
                && self.replica(node).earlier_grants.is_none()
                && state.obeys(PermitRule::WaitAfterRestart)
        };
        if committed != state.committed || state.leases.iter().any(expires) {
            let mut next = ReadLeases { committed, ..(*state).clone() };
            for lease in next.leases.iter_mut().filter(|it| expires(it)) {
                lease.at_holder = LeaseState::Ended;
            }
            self.read_leases = Some(interner.read_leases.intern(next));
        }
    }

    fn deliver(&mut self, interner: &Interner, state: &mut ReadLeases, at: u8) -> Option<()> {
        let Message { epoch, permit, kind } = state.messages[usize::from(at)];
        let Lease { holder, issuer, .. } = state.lease(epoch);
        let (to, call) = match kind {
            MessageKind::Issued => (holder, PermitCall::Receive(issuer, permit, epoch)),
            MessageKind::Revoked => (holder, PermitCall::Return(permit)),
            MessageKind::Returned => (issuer, PermitCall::Returned(holder, permit)),
        };
        if !self.runs(to) {
            return None;
        }
        let before = self.slots[0].replicas;
        self.call(interner, to, call);
        let answers =
            kind == MessageKind::Revoked && state.send(MessageKind::Returned, epoch, permit);
        (answers || self.slots[0].replicas != before).then_some(())
    }

    fn call(&mut self, interner: &Interner, at: NodeId, call: PermitCall) -> Option<Permit> {
        let (node, event) = (node_of(at), Event::Permit(interner.permit_calls.intern(call)));
        let index = usize::from(node);
        let (epochs, replica) = (self.epochs[index], self.slots[0].replicas[index]);
        self.apply_event(interner, 0, node, event, false);
        interner.outcome_of(node, epochs, false, replica, event).permit
    }

    fn runs(&self, instance: NodeId) -> bool {
        let node = node_of(instance);
        self.is_alive(node) && self.replica(node).id_of(node) == instance
    }

    fn has_intent(&self, node: Node) -> bool {
        self.replica(node).entries & (1 << INTENT | 1 << VALUE) == 1 << INTENT
    }
}

impl Script<'_> {
    /// `holder` gets a new lease from its leader.
    fn lease(&mut self, holder: NodeId) -> &mut Self {
        let epoch = self.world.read_leases.unwrap().leases.len() as u8;
        self.try_action(Action::Permit(PermitAction::RequestLease { holder: node_of(holder) }));
        self.try_action(Action::Permit(PermitAction::Grant { epoch }));
        self.try_action(Action::Permit(PermitAction::ReceiveGrant { epoch }));
        self
    }

    /// `holder` gets a new lease, and a permit if its leader issues one.
    pub(crate) fn permit(&mut self, holder: NodeId) -> &mut Self {
        let state = self.world.read_leases.unwrap();
        let (epoch, at) = (state.leases.len() as u8, state.messages.len() as u8);
        if self.lease(holder).try_action(Action::Permit(PermitAction::Issue { epoch })) {
            self.try_action(Action::Permit(PermitAction::Deliver { at }));
        }
        self
    }
}
