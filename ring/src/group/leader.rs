//! The leader's side: changes out, acknowledgements in, followers brought up to date.

use piccolo_schema::ids::{NodeId, Version};
use piccolo_schema::slot_message::{Body, Change, ChangeKind, Changes, Config, Records};
use smallvec::SmallVec;

use super::backlog::Backlog;
use super::progress::{Progress, Stage, Standing};
use super::transfer::Transfer;
use super::{Effect, Group, Lane, Role, Support};

/// Changes in one message to a follower that catches up, at most.
const CAUGHT_UP_CHANGES_MAX: usize = 256;

/// Which part of a change lies behind a snapshot's cursor: what the follower who gets it must be
/// sent. `None` for changes that hold no entries.
pub(super) type Behind<'a> = Option<&'a mut dyn FnMut(u64) -> Option<Records>>;

/// What a leader knows.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Reign {
    /// Two, as a rule: they lie here, where each acknowledgement looks.
    pub(super) followers: SmallVec<[Progress; 2]>,
    pub(super) backlog: Backlog,
    pub(super) transfer: Option<Transfer>,
    /// The last config that was committed before this leader made another.
    pub(super) before: Option<Config>,
    /// The voter that a placeholder replaces, while it is sent nothing.
    pub(super) uninformed: Option<NodeId>,
}

impl Reign {
    pub(super) fn new(others: &[NodeId], stood_for: NodeId, last: Version) -> Self {
        let progress = |node: &NodeId| {
            if *node == stood_for {
                Progress::follows_from(*node, last)
            } else {
                Progress::asked(*node)
            }
        };
        Self {
            followers: others.iter().map(progress).collect(),
            backlog: Backlog::default(),
            transfer: None,
            before: None,
            uninformed: None,
        }
    }

    pub(super) fn touch(&self) -> u64 {
        let acked = |progress: &Progress| progress.acked.seq;
        let followers = self.followers.iter().fold(0, |all, progress| all ^ acked(progress));
        followers ^ self.backlog.touch()
    }

    /// The link that what is said to a follower must take.
    fn lane(&self, node: NodeId) -> Lane {
        let progress = self.followers.iter().find(|progress| progress.node == node);
        progress.map_or(Lane::Ordinary, |progress| progress.lane)
    }

    pub(super) fn find(&mut self, node: NodeId) -> Option<&mut Progress> {
        self.followers.iter_mut().find(|progress| progress.node == node)
    }
}

impl Group {
    /// Numbers and spreads a change that the caller has made under [`Self::next_version`], as the
    /// serving leader. `behind` gives, for a snapshot's cursor, the records that lie behind it.
    pub fn append(
        &mut self,
        records: Records,
        behind: &mut dyn FnMut(u64) -> Option<Records>,
        out: &mut Vec<Effect>,
    ) {
        debug_assert!(self.serves());
        self.append_change(ChangeKind::Data(records), Some(behind), out);
    }

    /// As [`Self::append`], for a change of more than [`CHANGE_BYTES_MAX`]: nobody is sent it, and
    /// everybody who follows gets the slot again, which comes in pieces.
    ///
    /// [`CHANGE_BYTES_MAX`]: piccolo_schema::limits::CHANGE_BYTES_MAX
    pub fn append_unsent(&mut self, out: &mut Vec<Effect>) {
        debug_assert!(self.serves());
        self.advance_last(self.next_version());
        let Role::Leader(reign) = &mut self.role else { return };
        reign.backlog.clear();
        reign.followers.iter_mut().for_each(|progress| progress.stage = Stage::Lacks);
        self.commit(out);
    }

    pub(super) fn spread(&mut self, change: Change, mut behind: Behind<'_>, out: &mut Vec<Effect>) {
        let prev = self.last;
        self.advance_last(change.version);
        let (era, term, slot, committed) = (self.era, self.term, self.slot, self.committed);
        let Role::Leader(reign) = &mut self.role else { return };
        let mut send = |to, lane, body| {
            let message = piccolo_schema::slot_message::SlotMessage { slot, era, term, body };
            out.push(Effect::Send { to, lane, message });
        };
        for progress in &mut reign.followers {
            match progress.stage {
                Stage::Follows => {
                    let changes = Changes::from_buf([change.clone()]);
                    send(progress.node, progress.lane, Body::Append { prev, committed, changes });
                    progress.sent = change.version;
                }
                Stage::Snapshot { snapshot, cursor } => {
                    if let Some(records) = behind.as_mut().and_then(|behind| behind(cursor.below)) {
                        send(progress.node, Lane::Bulk, Body::Piece { snapshot, records });
                    }
                }
                Stage::Asked | Stage::Lacks => {}
            }
        }
        if !reign.followers.is_empty() {
            reign.backlog.push(prev, change);
        }
        self.commit(out);
    }

    /// Recomputes what is committed: the greatest change of this term that a majority of voters
    /// holds. An acknowledgement of another term never counts.
    pub(super) fn commit(&mut self, out: &mut Vec<Effect>) {
        let Role::Leader(reign) = &self.role else { return };
        let held = |voter: &NodeId| {
            if *voter == self.me {
                return self.last;
            }
            let progress = reign.followers.iter().find(|progress| progress.node == *voter);
            let replaced = || self.held_by_replaced(*voter, &reign.followers);
            progress.map_or_else(replaced, |progress| progress.acked)
        };
        let majority = nth_highest(self.config.majority(), &self.config.voters.iter().map(held));
        if majority.term == self.term && majority > self.committed {
            let served = self.serves();
            self.advance_commit(majority);
            out.push(Effect::Committed);
            if self.serves() && !served {
                out.push(Effect::Serves);
            }
        }
        self.settle(out);
        self.stand_if_due(out);
    }

    pub(super) fn receive_ack(
        &mut self,
        from: NodeId,
        standing: Option<Standing>,
        out: &mut Vec<Effect>,
    ) {
        let term = self.term;
        let Role::Leader(reign) = &mut self.role else { return };
        let Some(progress) = reign.followers.iter_mut().find(|p| p.node == from) else {
            if standing.is_some() {
                self.tell_role(from, out);
            }
            return;
        };
        let Some(Standing { last, epoch, config }) = standing else {
            // It refused the snapshot or forgot the slot: again, when the caller gets to it.
            (progress.stage, progress.acked) = (Stage::Lacks, Version::ZERO);
            return;
        };
        if config < progress.admitted {
            // Said by a replica of an earlier config, which may be dropped by now.
            if progress.stage == Stage::Asked {
                progress.stage = Stage::Lacks;
            }
            return;
        }
        if last.term == term {
            // One that was said before may arrive later, by another link.
            progress.epoch = progress.epoch.max(Some(epoch));
        }
        match progress.stage {
            Stage::Follows => {
                // A word that tells nothing new is no sign that all is well: behind a change that
                // was lost, a follower answers each later one by where it stands still.
                if last <= progress.sent && last > progress.acked {
                    (progress.acked, progress.heard) = (last, true);
                }
                if progress.acked == progress.sent {
                    progress.lane = Lane::Ordinary;
                }
            }
            Stage::Asked => self.catch_up(from, last, out),
            Stage::Lacks | Stage::Snapshot { .. } => {}
        }
        self.trim();
        self.commit(out);
    }

    /// Sends a follower that stands at `last` what it misses, if that is kept; else it lacks the
    /// slot.
    fn catch_up(&mut self, node: NodeId, last: Version, out: &mut Vec<Effect>) {
        let (current, committed) = (self.last, self.committed);
        let Role::Leader(reign) = &mut self.role else { return };
        let kept = if last == current { Some(Changes::new()) } else { reign.backlog.after(last) };
        let Some(progress) = reign.find(node) else { return };
        let Some(changes) = kept else {
            progress.stage = Stage::Lacks;
            return;
        };
        let Progress { epoch, admitted, .. } = *progress;
        let follows = Progress::follows_from(node, last);
        *progress = Progress { admitted, epoch, sent: current, ..follows };
        let mut prev = last;
        for part in changes.chunks(CAUGHT_UP_CHANGES_MAX) {
            let body = Body::Append { prev, committed, changes: part.into() };
            prev = part[part.len() - 1].version;
            self.send(node, Lane::Ordinary, body, out);
        }
    }

    fn trim(&mut self) {
        if let Role::Leader(reign) = &mut self.role
            && let Some(acked) = reign.followers.iter().map(|progress| progress.acked).min()
        {
            reign.backlog.trim(acked);
        }
    }

    /// Tells a replica that missed something what it is now: a follower, or over.
    pub(super) fn tell_role(&self, node: NodeId, out: &mut Vec<Effect>) {
        if self.config.has(node) {
            self.ask(node, out);
        } else if self.config_committed() {
            self.send(node, Lane::Ordinary, Body::Dismiss(self.config.version), out);
        }
    }

    /// Asks a follower where it stands.
    pub(super) fn ask(&self, node: NodeId, out: &mut Vec<Effect>) {
        let body =
            Body::Append { prev: self.last, committed: self.committed, changes: Changes::new() };
        // Behind what is under way to it: asked ahead of a snapshot's end it would lack the slot.
        let lane = match &self.role {
            Role::Leader(reign) => reign.lane(node),
            Role::Follower { .. } | Role::Candidate(_) => Lane::Ordinary,
        };
        self.send(node, lane, body, out);
    }

    /// The link to `node` is new: whatever was under way on the old one is lost. A leader asks
    /// its follower there where it stands.
    pub fn link_renewed(&mut self, node: NodeId, out: &mut Vec<Effect>) {
        let Role::Leader(reign) = &mut self.role else { return };
        let Some(progress) = reign.find(node) else { return };
        progress.stage = match progress.stage {
            Stage::Snapshot { .. } | Stage::Lacks => Stage::Lacks,
            Stage::Asked | Stage::Follows => Stage::Asked,
        };
        progress.lane = Lane::Ordinary;
        if progress.stage == Stage::Asked {
            self.ask(node, out);
        }
    }

    /// Says again what may have been lost: call it now and then while the group is not settled.
    pub fn resume(&mut self, support: &dyn Support, out: &mut Vec<Effect>) {
        self.repeat_stand(support, out);
        let Role::Leader(reign) = &mut self.role else { return };
        let mut asked = Vec::new();
        for progress in &mut reign.followers {
            let heard = std::mem::take(&mut progress.heard);
            let silent = progress.stage == Stage::Follows && progress.acked != progress.sent;
            if silent && !heard {
                progress.stage = Stage::Asked;
            }
            // One that follows is asked, too, if it is not known under which epoch it does.
            let unconfirmed = progress.stage == Stage::Follows && progress.epoch.is_none();
            if progress.stage == Stage::Asked || unconfirmed {
                asked.push(progress.node);
            }
        }
        for node in asked {
            self.ask(node, out);
        }
        self.call_off_overdue(out);
    }

    /// Whether nothing has to be said again: all followers of a leader have said that they have
    /// everything, and a follower knows its leader.
    pub fn is_quiet(&self) -> bool {
        match &self.role {
            Role::Leader(reign) => {
                let has_all = |p: &Progress| {
                    p.stage == Stage::Follows && p.acked == self.last && p.epoch.is_some()
                };
                reign.transfer.is_none() && reign.followers.iter().all(has_all)
            }
            Role::Follower { leader, aside } => leader.is_some() && aside.is_none(),
            Role::Candidate(_) => false,
        }
    }
}

/// The value that so many of these reach; the lowest there is if they are fewer. Without a list, as
/// it is asked for with each acknowledgement, and there are few.
pub(super) fn nth_highest<T: Copy + Ord + Default>(
    count: usize,
    values: &(impl Iterator<Item = T> + Clone),
) -> T {
    let reached = |least: T| values.clone().filter(|value| *value >= least).count() >= count;
    values.clone().filter(|value| reached(*value)).max().unwrap_or_default()
}
