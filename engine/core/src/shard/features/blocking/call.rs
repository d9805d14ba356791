//! The arguments and the progress of one blocking command, and the encoding of its requests.

use std::ops::Range;

use piccolo_command::Command;
use piccolo_command::blocking::{Blocking, Timeout, encode_with_keys};
use piccolo_command::cross_slot::CrossSlotPlan;
use piccolo_resp::{Args, OwnedArgs, Reply, number, value};
use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::lender::Lender;
use piccolo_schema::locator::Locator;
use piccolo_schema::time::Moment;
use piccolo_store::KeyHasher;
use smallvec::SmallVec;

use super::receipts::ReceiptId;
use super::waits::SharedWait;
use crate::shard::clients::dispatch::Invocation;
use crate::shard::context::Context;
use crate::shard::features::transactions::queue::QueuedCommand;
use crate::shard::protocol::direct::Direct;
use crate::shard::protocol::fields::{NonEmpty, TakeMode};
use crate::shard::protocol::internal::Internal;
use crate::shard::protocol::{SlotRequest, encode_command, with_args};

const UNBLOCKED_ERROR: &[u8] = b"-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n";

/// Why a client stops waiting.
#[derive(Clone, Debug)]
pub(crate) enum EndOfWait {
    /// The command's timeout has passed, or CLIENT UNBLOCK has the same effect: the reply is null.
    Timeout,
    /// CLIENT UNBLOCK with ERROR.
    Unblocked,
    /// The client's user has lost the permission, or writes are refused. It gets this error.
    Denied(Box<str>),
    /// The node stops, and closes the connection.
    Shutdown,
}

/// Consecutive keys of a command that share a slot.
#[derive(Debug)]
pub(super) struct KeyRun {
    pub(super) slot: Slot,
    /// The argument indices of the keys.
    pub(super) keys: Range<usize>,
    pub(super) wait: WaitState,
}

/// The state of the WAIT request by which a slot's leader reports that a key has elements.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum WaitState {
    /// There is no WAIT, and one may be sent from this moment on.
    NotSent(Moment),
    /// The WAIT with this request id waits at the leader.
    Sent(u64),
    /// The leader has answered the WAIT with this request id, so a take is due.
    Woken(u64),
}

impl WaitState {
    pub(super) const DUE: Self = Self::NotSent(Moment(0));
}

impl KeyRun {
    pub(super) fn is_woken(&self) -> bool {
        matches!(self.wait, WaitState::Woken(_))
    }

    /// Whether its last request has not reached a leader.
    pub(super) fn is_unreachable(&self) -> bool {
        matches!(self.wait, WaitState::NotSent(Moment(1..)))
    }

    pub(super) fn needs_wait(&self, now: Moment) -> bool {
        matches!(self.wait, WaitState::NotSent(due_at) if due_at <= now)
    }

    /// The request id of its WAIT; 0 for none.
    pub(super) fn wait_id(&self) -> u64 {
        match self.wait {
            WaitState::Sent(id) | WaitState::Woken(id) => id,
            WaitState::NotSent(_) => 0,
        }
    }
}

/// One blocking command in progress, which its task owns.
#[derive(Debug)]
pub(super) struct BlockingCall {
    /// The index of the command's [`Waiter`](super::Waiter).
    pub(super) index: usize,
    pub(super) command: &'static Command,
    pub(super) args: OwnedArgs,
    /// The command's parsed keys, timeout and count.
    pub(super) blocking: Blocking,
    pub(super) database: Database,
    pub(super) resp3: bool,
    started_at: Moment,
    pub(super) runs: SmallVec<[KeyRun; 1]>,
    pub(super) shared_waits: Vec<SharedWait>,
    /// For XREAD and XREADGROUP: the number of streams with entries so far, and their encoded part
    /// of the reply.
    streams: (usize, Vec<u8>),
    /// For XREAD: the argument index of each `$` that is resolved so far, and its id.
    last_stream_ids: Vec<(usize, Vec<u8>)>,
    /// A take has failed while the node is about to stop.
    pub(super) must_close: bool,
    /// The WAIT that has led to the last pop, or 0. If an aborted batch has answered it, it holds
    /// the key until it is canceled, so that no command gets ahead of the next WAIT.
    pub(super) previous_wait: u64,
}

impl BlockingCall {
    pub(super) fn new(
        index: usize,
        call: &Invocation<'_>,
        blocking: Blocking,
        runs: SmallVec<[KeyRun; 1]>,
        database: Database,
        resp3: bool,
        started_at: Moment,
    ) -> Self {
        Self {
            index,
            command: call.command,
            args: call.args.owned(&Lender::default()),
            last_stream_ids: Vec::new(),
            blocking,
            database,
            resp3,
            started_at,
            runs,
            shared_waits: Vec::new(),
            streams: (0, Vec::new()),
            must_close: false,
            previous_wait: 0,
        }
    }

    pub(super) fn args(&self) -> Args<'_> {
        self.args.args()
    }

    pub(super) fn timeout_at(&self) -> Moment {
        let Timeout::After(timeout) = self.blocking.timeout else { return Moment::NEVER };
        self.started_at + timeout
    }

    /// When the command times out, or a lost WAIT is due again.
    pub(super) fn next_deadline(&self) -> Moment {
        self.runs.iter().fold(self.timeout_at(), |deadline, run| match run.wait {
            WaitState::NotSent(due_at) => deadline.min(due_at),
            _ => deadline,
        })
    }

    /// Whether the command removes elements from the database, so that they can be lost.
    pub(super) fn pops(&self) -> bool {
        self.blocking.return_place().is_some()
    }

    pub(super) fn receipt(&self) -> ReceiptId {
        let index = self.index as u32;
        if self.pops() { ReceiptId::Pop(index) } else { ReceiptId::Take(index) }
    }

    /// Whether it is a BLMOVE to another slot, whose take is a transaction.
    pub(super) fn moves_across_slots(&self, locator: &Locator) -> bool {
        self.command.cross_slot() == Some(CrossSlotPlan::MoveElement)
            && locator.slot(self.database, self.args().get(2)) != self.runs[0].slot
    }

    /// Whether the ends that a BLMOVE names are valid.
    pub(super) fn has_valid_ends(&self) -> bool {
        let is_end =
            |word: &[u8]| word.eq_ignore_ascii_case(b"left") || word.eq_ignore_ascii_case(b"right");
        (3..self.args().len() - 1).all(|at| is_end(self.args().get(at)))
    }

    /// Identifies the keys of a run among the [claims](super::claims). Those of a BLMOVE are apart,
    /// so that no pop waits for a transaction.
    pub(super) fn hash_of_run(&self, run: usize, hasher: &KeyHasher) -> u64 {
        let start = hasher.hash(&[self.database.number(), self.pops().into()]);
        let hashes = self.runs[run].keys.clone().map(|at| hasher.hash(self.args().get(at)));
        hashes.fold(start, u64::wrapping_add)
    }

    /// The command with only the keys at these argument indices.
    pub(super) fn encode_with_keys(&self, keys: impl Iterator<Item = usize>) -> Vec<u8> {
        let kept: Vec<_> = keys.collect();
        encode_with_keys(self.command, &self.args(), self.blocking.keys.clone(), &kept)
    }

    pub(super) fn waited_micros(&self, now: Moment) -> u64 {
        now.since(self.started_at).as_micros() as u64
    }

    pub(super) fn as_queued_command(&self) -> QueuedCommand {
        QueuedCommand {
            command: self.command,
            slot: None,
            encoded_resp: encode_command(&self.args().iter().collect::<Vec<_>>()),
            database: self.database,
            precomputed_reply: Vec::new(),
        }
    }

    /// Calls `use_args` with the command's arguments, reduced to the keys of one [`KeyRun`].
    pub(super) fn with_args_of_run<R>(
        &self,
        run: usize,
        use_args: impl FnOnce(&Args<'_>, &Blocking) -> R,
    ) -> R {
        if self.runs.len() == 1 {
            return use_args(&self.args(), &self.blocking);
        }
        let (mut blocking, kept) = (self.blocking.clone(), &self.runs[run].keys);
        let body = self.encode_with_keys(kept.clone());
        blocking.keys.end = blocking.keys.start + kept.len();
        with_args(&body, |args| use_args(args, &blocking)).expect("the command was just encoded")
    }

    pub(super) fn take_request(
        &self,
        run: usize,
        receipt: &[u8],
        number: u64,
        mode: TakeMode,
        wait: u64,
    ) -> SlotRequest<'static> {
        self.with_args_of_run(run, |args, _| {
            let command = args.iter().collect();
            let take = if self.command.is_write() && mode != TakeMode::Peek {
                Internal::Take { receipt, number, mode, wait, command }
            } else {
                Internal::Read { receipt, number, mode, wait, command }
            };
            take.to(self.runs[run].slot, self.database)
        })
    }

    /// The WAIT of a run that needs one now. It says how long the client has waited, so that the
    /// client keeps its place in the queue at a new leader. That needs no synchronized clocks.
    pub(super) fn due_wait_request(&self, run: usize, context: &Context) -> Option<Vec<u8>> {
        let now = context.now.moment;
        let keys = &self.runs[run].keys;
        if !self.runs[run].needs_wait(now) {
            return None;
        }
        let (args, &Blocking { awaited, count, .. }) = (self.args(), &self.blocking);
        let operands: SmallVec<[_; 2]> =
            keys.clone().map(|key| self.blocking.operand(&args, key)).collect();
        let keys = keys.clone().zip(&operands).map(|(key, operand)| (args.get(key), &operand[..]));
        let waited_micros = self.waited_micros(now);
        // A command that needs other slots would keep this one waiting for them. The `destination`
        // is that of a BLMOVE, or else the command's first key.
        let is_in_one_slot = self.runs.len() == 1 && !self.moves_across_slots(&context.locator);
        let wait = if is_in_one_slot {
            let moves = self.command.cross_slot() == Some(CrossSlotPlan::MoveElement);
            let destination = args.get(if moves { 2 } else { self.blocking.keys.start });
            let keys = NonEmpty(keys.collect());
            Direct::WaitAndHold { waited_micros, awaited, count, destination, keys }
        } else {
            Direct::Wait { waited_micros, awaited, count, keys: keys.collect() }
        };
        Some(wait.encode())
    }

    /// The runs to try if any is woken. One transaction may have filled the keys of several, whose
    /// leaders report that in any order. So a pop first tries the earlier runs, and a read of
    /// streams tries all. A run that has lost its WAIT may have no leader, and is left out.
    pub(super) fn runs_after_wake_up(&self) -> Option<Vec<usize>> {
        let woken = self.runs.iter().position(KeyRun::is_woken)?;
        let end = if self.blocking.reads_streams() { self.runs.len() } else { woken + 1 };
        Some((0..end).filter(|run| !self.runs[*run].is_unreachable()).collect())
    }

    /// Records the array of ids with which an empty take of XREAD has answered.
    pub(super) fn record_last_ids(&mut self, run: usize, ids: &[u8]) {
        for (key, id) in
            self.runs[run].keys.clone().zip(value::array_items(ids).into_iter().flatten())
        {
            self.record_last_id(key, id);
        }
    }

    /// Records the last id, in RESP, of the stream at argument index `key`.
    pub(super) fn record_last_id(&mut self, key: usize, id: &[u8]) {
        let at = key + self.blocking.keys.len();
        if let Some(id) = value::bulk(id).filter(|_| self.args().get(at) == b"$") {
            self.last_stream_ids.push((at, id.to_vec()));
        }
    }

    /// Replaces each `$` with its recorded id, so that no entry that is added later is skipped.
    pub(super) fn resolve_last_ids(&mut self) {
        let ids = std::mem::take(&mut self.last_stream_ids);
        if !ids.is_empty() {
            let mut words: Vec<&[u8]> = self.args().iter().collect();
            for (at, id) in &ids {
                words[*at] = id;
            }
            let resolved =
                with_args(&encode_command(&words), |args| args.owned(&Lender::default()));
            self.args = resolved.expect("the command was just encoded");
        }
    }

    /// Keeps the streams of one run's reply, until the other runs were tried too.
    pub(super) fn add_streams(&mut self, reply: &[u8]) {
        let header = reply.iter().position(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        self.streams.0 +=
            number::parse_u64(reply[1..header].trim_ascii_end()).unwrap_or(0) as usize;
        self.streams.1.extend_from_slice(&reply[header..]);
    }

    pub(super) fn has_streams(&self) -> bool {
        self.streams.0 > 0
    }

    /// The reply once no further take is to be sent; `None` while the client is to wait.
    pub(super) fn final_reply(&self, end: Option<EndOfWait>) -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        let mut reply = Reply::new(&mut bytes, self.resp3);
        match (self.streams.0, end) {
            (0, None) if self.blocking.timeout != Timeout::NoWait => return None,
            (0, None | Some(EndOfWait::Timeout)) => reply.null_array(),
            (0, Some(EndOfWait::Unblocked)) => reply.raw(UNBLOCKED_ERROR),
            (0, Some(EndOfWait::Denied(error))) => reply.error(&error),
            (0, Some(EndOfWait::Shutdown)) => {}
            (count, _) => {
                if self.resp3 {
                    reply.map(count);
                } else {
                    reply.array(count);
                }
                reply.raw(&self.streams.1);
            }
        }
        Some(bytes)
    }
}

/// Splits the keys at these argument indices wherever the slot changes.
pub(super) fn key_runs(
    locator: &Locator,
    args: &Args<'_>,
    keys: Range<usize>,
    database: Database,
) -> SmallVec<[KeyRun; 1]> {
    let (mut runs, wait) = (SmallVec::<[KeyRun; 1]>::new(), WaitState::DUE);
    for key in keys {
        let slot = locator.slot(database, args.get(key));
        match runs.last_mut().filter(|run| run.slot == slot) {
            Some(run) => run.keys.end = key + 1,
            None => runs.push(KeyRun { slot, keys: key..key + 1, wait }),
        }
    }
    runs
}
