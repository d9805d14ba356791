//! A transaction on two slots, beside a follower that reads one of them under a permit.
//!
//! The transaction finds an auction open in one slot, and increments or only reads the count of
//! bids in the other. A client closes the auction, and then reads the count at the follower. That
//! read follows the transaction in every serial order, so it must not return a lower count.
//!
//! Like [`parallel_commit`](super::parallel_commit), this model runs no product code. It assumes
//! what [`read_permits`](super::read_permits) checks: a permit ends before a commit or an election.

use stateright::{Checker, Model, Property};

const STATE: usize = 0;
const COUNT: usize = 1;

const SERIALIZABLE: &str = "a read after the close sees the transaction's count";

/// A rule that a model can omit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Rule {
    WriteAwaitsPermits,
    UncommittedReadAwaitsPermits,
    NoPermitWhileLocked,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Commit {
    Parallel,
    /// The count's slot votes last.
    Serial,
    /// The same, but the state is only checked and never locked, like an empty key of `LMPOP`.
    WithoutReadLock,
    /// A rejected alternative: the state stays locked until the count has committed.
    KeepingReadLock,
}

const COMMITS: [Commit; 4] =
    [Commit::Parallel, Commit::Serial, Commit::WithoutReadLock, Commit::KeepingReadLock];

/// How far the transaction has come in one slot. An attempt that aborts stops there.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
enum Progress {
    #[default]
    Sent,
    Executed,
    Answered,
    Voted,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
struct World {
    progress: [Progress; 2],
    is_locked: [bool; 2],
    is_closed: bool,
    /// The count at the leader. It is uncommitted while the permit has another.
    count: u8,
    /// The count that the follower serves.
    permit: Option<u8>,
    count_of_transaction: u8,
    count_after_close: Option<u8>,
}

/// Any action may be delayed for any time, as a backup delays a vote.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Action {
    Run(usize),
    Answer(usize),
    /// `Validate`, `Stage` or `Commit`. A write becomes visible as early as it can.
    Vote(usize),
    /// By a failover or a timeout.
    LoseLock(usize),
    IssuePermit,
    EndPermit,
    /// Another client increments the count.
    Increment,
    Close,
    ReadAtFollower,
}

#[derive(Clone, Copy, Debug)]
struct AuctionModel {
    commit: Commit,
    writes: bool,
    omitted: Option<Rule>,
}

impl AuctionModel {
    fn has(self, rule: Rule) -> bool {
        self.omitted != Some(rule)
    }

    fn awaits_permit(self, world: &World) -> bool {
        world.permit.is_some_and(|count| {
            self.writes && self.has(Rule::WriteAwaitsPermits)
                || count != world.count && self.has(Rule::UncommittedReadAwaitsPermits)
        })
    }

    fn may_vote(self, world: &World, at: usize) -> bool {
        let is_valid = if (at, self.commit) == (STATE, Commit::WithoutReadLock) {
            !world.is_closed
        } else {
            world.is_locked[at]
        };
        let is_last = at == COUNT && self.commit != Commit::Parallel;
        let of_other = if is_last { Progress::Voted } else { Progress::Answered };
        is_valid && world.progress[at] == Progress::Answered && world.progress[1 - at] >= of_other
    }

    fn allows(self, world: &World, action: Action) -> bool {
        match action {
            Action::Run(at) => {
                world.progress[at] == Progress::Sent && (at == COUNT || !world.is_closed)
            }
            Action::Answer(at) => {
                let waits = at == COUNT && world.is_locked[at] && self.awaits_permit(world);
                world.progress[at] == Progress::Executed && !waits
            }
            Action::Vote(at) => self.may_vote(world, at),
            Action::LoseLock(at) => world.is_locked[at],
            Action::IssuePermit => {
                let is_forbidden = world.is_locked[COUNT] && self.has(Rule::NoPermitWhileLocked);
                world.permit.is_none() && !is_forbidden
            }
            Action::EndPermit => world.permit.is_some(),
            Action::Increment => world.count == 0 && !world.is_locked[COUNT],
            Action::Close => !world.is_locked[STATE],
            Action::ReadAtFollower => world.is_closed && world.count_after_close.is_none(),
        }
    }
}

impl Model for AuctionModel {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        vec![World::default()]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        for step in [Action::Run, Action::Answer, Action::Vote, Action::LoseLock] {
            actions.extend([STATE, COUNT].map(step));
        }
        actions.extend([Action::IssuePermit, Action::EndPermit]);
        actions.extend([Action::Increment, Action::Close, Action::ReadAtFollower]);
        actions.retain(|action| self.allows(world, *action));
    }

    fn next_state(&self, world: &World, action: Action) -> Option<World> {
        let mut next = *world;
        match action {
            Action::Run(at) => {
                next.progress[at] = Progress::Executed;
                next.is_locked[at] = (at, self.commit) != (STATE, Commit::WithoutReadLock);
                if at == COUNT {
                    next.count_of_transaction = world.count + u8::from(self.writes);
                }
            }
            Action::Answer(at) => next.progress[at] = Progress::Answered,
            Action::Vote(at) => {
                next.progress[at] = Progress::Voted;
                next.is_locked[at] = (at, self.commit) == (STATE, Commit::KeepingReadLock);
                if at == COUNT {
                    next.count = world.count_of_transaction;
                }
            }
            Action::LoseLock(at) => next.is_locked[at] = false,
            Action::IssuePermit => next.permit = Some(world.count),
            Action::EndPermit => next.permit = None,
            Action::Increment => next.count += 1,
            Action::Close => next.is_closed = true,
            Action::ReadAtFollower => next.count_after_close = world.permit,
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always(SERIALIZABLE, |_, it| {
                it.progress != [Progress::Voted; 2]
                    || it.count_after_close.is_none_or(|count| count >= it.count_of_transaction)
            }),
            Property::<Self>::sometimes("the transaction commits, and is read", |_, it| {
                it.progress == [Progress::Voted; 2] && it.count_after_close.is_some()
            }),
        ]
    }
}

#[test]
fn a_transaction_is_strictly_serializable_with_reads_at_a_follower() {
    for commit in COMMITS {
        for writes in [false, true] {
            let model = AuctionModel { commit, writes, omitted: None };
            model.checker().spawn_bfs().join().assert_properties();
        }
    }
}

#[test]
fn every_kind_of_commit_needs_each_rule_for_permits() {
    for commit in COMMITS {
        for (rule, writes) in [
            (Rule::WriteAwaitsPermits, true),
            (Rule::UncommittedReadAwaitsPermits, false),
            (Rule::NoPermitWhileLocked, true),
        ] {
            let model = AuctionModel { commit, writes, omitted: Some(rule) };
            let path = model.checker().spawn_bfs().join().discovery(SERIALIZABLE);
            let path = path.unwrap_or_else(|| panic!("{model:?} is still serializable"));
            println!("{model:?}: {:?}", path.into_actions());
        }
    }
}
