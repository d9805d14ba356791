//! Lets the simulator reach the paths for rare cases, and count how often each has run.
//!
//! A simulated cluster runs in one thread, so the state is that thread's. Without the feature
//! `few-slots`, counting compiles to nothing, and every threshold is a constant.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use piccolo_schema::ids::Slot;

/// Whether this build has the feature `few-slots`.
pub const IS_ENABLED: bool = Slot::COUNT < 16384;

thread_local! {
    static COUNTS: RefCell<BTreeMap<Path, u64>> = const { RefCell::new(BTreeMap::new()) };
    static HAS_WRONG_GUESSES: Cell<bool> = const { Cell::new(false) };
    static HAS_LOW_THRESHOLDS: Cell<bool> = const { Cell::new(false) };
    static HAS_NO_OFFERS: Cell<bool> = const { Cell::new(false) };
}

macro_rules! paths {
    ($($(#[$doc:meta])+ $GROUP:ident: $($Path:ident),+;)+) => {
        /// A plan, or the code for a special case. Search for a name to find its code.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        #[expect(missing_docs, reason = "the code that counts a path describes it")]
        pub enum Path {
            $($($Path,)+)+
        }

        impl Path {
            $($(#[$doc])+ pub const $GROUP: &[Self] = &[$(Self::$Path),+];)+
        }
    };
}

paths! {
    /// The paths that `sim slots` must reach.
    FORWARDING:
        DeferredCommand, HeldRequest, Redirect, RedirectByFence, ReadAtFollower, CanceledWrite,
        LateWrite, FullSnapshotWindow, SlowWalWrite, HeldEarlyReply, EarlyReplyAtSibling;
    /// The paths that `sim administration` must reach.
    ADMINISTRATION:
        AwaitedEarlierCommand, CommandCheckedAgain, ForbiddenCommit, CanceledWriteOfAbsentNode;
    /// The paths that `sim autoscaler` must reach.
    RETIREMENT: Retirement, ReturnFromRetirement, TeamsChange, VoteHandover, AwaitedFirstReplicas;
    /// The paths that `sim capacity` must reach.
    CAPACITY: QueuedLearnerCheckpoint;
    /// The paths that `sim cache` must reach.
    CACHE:
        CacheReset, CacheDiscard, CacheRecreation, CacheLostLeader, CacheFastFailure,
        CacheCanceledWrite;
    /// The paths that only one of hundreds of its seeds reaches. Unit tests cover them.
    CACHE_RACES: CacheLostVoter, CacheSlotFound;
    /// The paths that `sim messaging` must reach.
    BLOCKING:
        PopByPriority, PopBehindClaim, RoundOfPops, RoundWithHold, RoundUndoesPop, RoundGivesUp,
        PopInBatch, DeferredTake, RepeatedTake, TakeWithoutClient, StreamsInSeveralSlots,
        LostMessages, OverdueMarker, SparedSubscriber;
    /// The paths that `sim transactions` must reach.
    TRANSACTIONS:
        ExecOfLibraries, ExecAtOnce, ExecWithCoordinator, ExecPerSlot, PipelineMemberAlone,
        PipelineBatch, PipelineSequence, HotSlotBatch, ScriptBatch,
        AttemptInOneSlot, AttemptAtLeader, AttemptOnCopies, AttemptInSlots, ForwardedAttempt,
        ForwardedToBatch, CanceledSubmission, PipelineAtLeader, BatchWithoutPasses,
        GuessedReply, UndoneCalls, ReleasedSlot, InterruptedRun, LastRound, StepsAfterCalls,
        PostponedStep, GuessesAfterSteps, ExhaustedBudget, TentativeStep,
        SerialCommit, ParallelCommit, CanceledCommit, LockRenewal, AbandonedLocks, RestoredLocks,
        ResolvedIntent, ResolvedStagedIntent, ResolvedDecision,
        DeferredCalls, SkippedEmptyKeys, BlockingMove, JsonMultiSet, ModuleTypeTransfer,
        GatheredSources, ProbedSources, GatheringNeedsCoordinator,
        SetOperation, SetEditedInPlace, Sort, SortInSourceSlot, Bitop, BitopInPlace,
        ReadInPages, CopyInPages, StoreInPages, StoreOfDifference, LargeSelection,
        PatchedElement, RemovedMemberRange,
        HiddenKey, UnusedHiddenKey;
}

impl Path {
    #[inline]
    pub(crate) fn count(self) {
        self.count_if(true);
    }

    #[inline]
    pub(crate) fn count_if(self, has_run: bool) {
        if IS_ENABLED && has_run {
            COUNTS.with_borrow_mut(|counts| *counts.entry(self).or_default() += 1);
        }
    }

    /// How often each path has run in this thread since the last call.
    pub fn take_counts() -> BTreeMap<Self, u64> {
        COUNTS.take()
    }
}

/// The mechanisms that a test has turned off in a shard. A path then runs every time that a real
/// node takes only sometimes, such as in a cache, after a refusal, or for large commands.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Switches {
    /// Every transaction runs alone, at the node of its client.
    pub no_batches: bool,
    /// Scripts across slots run call by call.
    pub no_guesses: bool,
    /// Every commit across slots is serial.
    pub no_parallel_commit: bool,
    /// The WAL stores no votes, as in a node that has not joined yet.
    pub no_stored_votes: bool,
    /// No link tells the node's clock, so the writes that it gets name no term, like reads.
    pub no_link_clocks: bool,
}

impl Switches {
    /// As in a real node.
    pub const NONE: Self = Self {
        no_batches: false,
        no_guesses: false,
        no_parallel_commit: false,
        no_stored_votes: false,
        no_link_clocks: false,
    };
    /// Only [`Self::no_batches`].
    pub const NO_BATCHES: Self = Self { no_batches: true, ..Self::NONE };
    /// Only [`Self::no_guesses`].
    pub const NO_GUESSES: Self = Self { no_guesses: true, ..Self::NONE };
    /// Only [`Self::no_parallel_commit`].
    pub const NO_PARALLEL_COMMIT: Self = Self { no_parallel_commit: true, ..Self::NONE };
}

/// A size or count from which another path runs. Both values must give clients the same results.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Threshold<T = usize> {
    pub(crate) normal: T,
    /// Low enough for the few keys and short values of random seeds.
    pub(crate) low: T,
}

impl<T> Threshold<T> {
    #[inline]
    pub(crate) fn get(self) -> T {
        if IS_ENABLED && HAS_LOW_THRESHOLDS.get() { self.low } else { self.normal }
    }
}

/// Lowers this thread's thresholds until it is dropped. Tests that count round trips or transfer
/// megabytes need the normal ones, in the same build.
#[derive(Debug)]
pub struct LowThresholds(());

impl LowThresholds {
    /// Applies to this thread.
    pub fn enable() -> Self {
        HAS_LOW_THRESHOLDS.set(true);
        Self(())
    }
}

impl Drop for LowThresholds {
    fn drop(&mut self) {
        HAS_LOW_THRESHOLDS.set(false);
    }
}

/// Sends long replies without an offer until it is dropped. With `few-slots`, nearly every reply is
/// long, so requests would take twice the round trips that they take between real nodes.
#[derive(Debug)]
pub struct NoOffers(());

impl NoOffers {
    /// Applies to this thread.
    pub fn enable() -> Self {
        HAS_NO_OFFERS.set(true);
        Self(())
    }

    #[inline]
    pub(crate) fn is_enabled() -> bool {
        IS_ENABLED && HAS_NO_OFFERS.get()
    }
}

impl Drop for NoOffers {
    fn drop(&mut self) {
        HAS_NO_OFFERS.set(false);
    }
}

/// Replaces this thread's guesses of replies with wrong ones until it is dropped.
#[derive(Debug)]
pub struct WrongGuesses(());

impl WrongGuesses {
    /// Applies to this thread.
    pub fn enable() -> Self {
        HAS_WRONG_GUESSES.set(true);
        Self(())
    }

    /// The wrong guess with this number, if they are enabled.
    pub(crate) fn get(number: usize) -> Option<&'static [u8]> {
        const REPLIES: [&[u8]; 3] = [b":-77\r\n", b"$5\r\nwrong\r\n", b"-ERR wrong\r\n"];
        (IS_ENABLED && HAS_WRONG_GUESSES.get()).then(|| REPLIES[number % REPLIES.len()])
    }
}

impl Drop for WrongGuesses {
    fn drop(&mut self) {
        HAS_WRONG_GUESSES.set(false);
    }
}
