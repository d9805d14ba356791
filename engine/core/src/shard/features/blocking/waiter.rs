//! The state of one blocking command.

use std::ops::Range;

use piccolo_command::Command;
use piccolo_command::blocking::{Awaited, Blocking, Timeout, encode_with_keys};
use piccolo_command::cross_slot::CrossSlotPlan;
use piccolo_resp::{Args, OwnedArgs, Reply, value};
use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::lender::Lender;
use piccolo_schema::time::Moment;
use smallvec::SmallVec;

use super::receipts::ReceiptId;
use super::returns::Popped;
use crate::shard::clients::reply_order::ReplyTo;
use crate::shard::mesh::error::ClusterError;
use crate::shard::mesh::work::Requester;
use crate::shard::protocol::encode_command;
use crate::shard::protocol::with_args;

const UNBLOCKED_ERROR: &[u8] = b"-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n";

/// Why a client stops waiting.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum EndOfWait {
    /// The command's timeout has passed, or CLIENT UNBLOCK has the same effect: the reply is null.
    Timeout,
    /// CLIENT UNBLOCK with ERROR.
    Unblocked,
    /// A member whose version has no blocking commands has joined.
    OldMember,
    /// The client's user has lost the permission.
    Denied,
    /// The node stops, and closes the connection.
    Shutdown,
}

/// Consecutive keys of a command that share a slot.
#[derive(Debug)]
pub(super) struct KeyRun {
    pub(super) slot: Slot,
    /// The argument indices of the keys.
    pub(super) keys: Range<usize>,
    /// The state of the request that waits at the slot's leader for these keys.
    pub(super) wait: WaitState,
}

/// The state of the WAIT request by which a slot's leader reports that a key has elements.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum WaitState {
    NotSent,
    /// The WAIT with this request id waits at the leader.
    Sent(u64),
    /// The leader has answered the WAIT with this request id, so a take is due.
    Woken(u64),
    /// The WAIT was dropped, and is sent again at the next tick.
    Lost,
}

/// A take (one attempt of a blocking command to pop or read) whose outcome is not known yet.
#[derive(Clone, Copy, Debug)]
pub(super) struct OpenTake {
    /// The index of the [`KeyRun`] whose keys the take tries.
    pub(super) run: usize,
    /// Identifies the take in its receipt, so that a repeated take pops nothing twice.
    pub(super) number: u64,
    pub(super) first_sent_at: Moment,
    /// The take was sent before, with an unknown outcome.
    pub(super) is_repeat: bool,
    /// The id of the WAIT request that woke the client; 0 for none.
    pub(super) wait: u64,
}

/// One blocking command in progress, such as a BLPOP, at its client's shard.
#[derive(Debug)]
pub(super) struct Waiter {
    /// Where the reply goes. `None` once the client has gone, while a take is still open.
    pub(super) client: Option<ReplyTo>,
    pub(super) command: &'static Command,
    pub(super) args: OwnedArgs,
    /// The command's parsed keys, timeout and count.
    pub(super) blocking: Blocking,
    pub(super) database: Database,
    pub(super) resp3: bool,
    pub(super) started_at: Moment,
    /// The command's keys, grouped into consecutive keys that share a slot.
    pub(super) runs: SmallVec<[KeyRun; 1]>,
    /// How many of `runs` were tried once. The command blocks only after all were empty.
    pub(super) runs_tried: usize,
    /// The attempt to pop or read that is in flight.
    pub(super) take: Option<OpenTake>,
    /// For XREAD and XREADGROUP: the number of streams with entries so far, and their encoded part
    /// of the reply.
    pub(super) streams: (usize, Vec<u8>),
    /// For XREAD: the last id of each stream tried so far, which replaces `$`.
    pub(super) last_stream_ids: Vec<Vec<u8>>,
    /// The command has found nothing, and counts as a blocked client.
    pub(super) has_waited: bool,
    /// Why the client is to stop waiting without elements; `None` until then.
    pub(super) end: Option<EndOfWait>,
    /// The reply for [`EndOfWait::Denied`].
    pub(super) denial_error: Option<Box<str>>,
    /// The senders of CLIENT UNBLOCK requests, which are answered once the take in flight is.
    pub(super) unblockers: Vec<Requester>,
    /// The unsent pops of a client that has gone, which are undone after the take in flight.
    pub(super) earlier_pops: Vec<Popped>,
}

impl Waiter {
    /// When the command times out; `None` if it has no timeout to wait for.
    pub(super) fn deadline(&self) -> Option<Moment> {
        let Timeout::After(timeout) = self.blocking.timeout else { return None };
        Some(self.started_at + timeout)
    }

    /// Whether the command removes elements from the database, so that they can be lost.
    pub(super) fn pops(&self) -> bool {
        self.blocking.return_place().is_some()
    }

    /// The receipt of the takes of this waiter, which has `index`.
    pub(super) fn receipt(&self, index: usize) -> ReceiptId {
        if self.pops() { ReceiptId::Pop(index as u32) } else { ReceiptId::Take(index as u32) }
    }

    /// Whether it is a BLMOVE to another slot, whose take is a transaction.
    pub(super) fn moves_across_slots(&self) -> bool {
        self.command.cross_slot() == Some(CrossSlotPlan::MoveElement)
            && self.database.home(self.args.args().get(2)) != self.runs[0].slot
    }

    /// Calls `use_args` with the command's arguments, reduced to the keys of one [`KeyRun`].
    pub(super) fn with_args_of_run<R>(
        &self,
        run: usize,
        use_args: impl FnOnce(&Args<'_>, &Blocking) -> R,
    ) -> R {
        if self.runs.len() == 1 {
            return use_args(&self.args.args(), &self.blocking);
        }
        let (mut blocking, kept) =
            (self.blocking.clone(), self.runs[run].keys.clone().collect::<Vec<_>>());
        let body = encode_with_keys(self.command, &self.args.args(), blocking.keys.clone(), &kept);
        blocking.keys.end = blocking.keys.start + kept.len();
        with_args(&body, |args| use_args(args, &blocking)).expect("the command was just encoded")
    }

    /// Records the ids that a first take of XREAD has found. After the last one they replace each
    /// `$`, so that no entry that is added later is skipped.
    pub(super) fn resolve_last_ids(&mut self, ids: &[u8]) {
        if self.blocking.awaited != Awaited::Entries || self.has_waited {
            return;
        }
        let ids = value::array_items(ids).into_iter().flatten().filter_map(value::bulk);
        self.last_stream_ids.extend(ids.map(<[u8]>::to_vec));
        if self.last_stream_ids.len() == self.blocking.keys.len() {
            let (args, ids) = (self.args.args(), std::mem::take(&mut self.last_stream_ids));
            let mut words: Vec<&[u8]> = args.iter().collect();
            for (word, id) in words[self.blocking.keys.end..].iter_mut().zip(&ids) {
                *word = if *word == b"$" { id } else { word };
            }
            let resolved = with_args(&encode_command(&words), |it| it.owned(&Lender::default()));
            self.args = resolved.expect("the command was just encoded");
        }
    }

    /// The reply once no further take is to be sent; `None` while the client is to wait.
    pub(super) fn final_reply(&self) -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        let mut reply = Reply::new(&mut bytes, self.resp3);
        match (self.streams.0, self.end) {
            (0, None) if self.blocking.timeout != Timeout::NoWait => return None,
            (0, None | Some(EndOfWait::Timeout)) => reply.null_array(),
            (0, Some(EndOfWait::Unblocked)) => reply.raw(UNBLOCKED_ERROR),
            (0, Some(EndOfWait::OldMember)) => reply.raw(&ClusterError::MemberLacksFeature.reply()),
            (0, Some(EndOfWait::Denied)) => reply.error(self.denial_error.as_deref()?),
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
    args: &Args<'_>,
    keys: Range<usize>,
    database: Database,
) -> SmallVec<[KeyRun; 1]> {
    let mut runs = SmallVec::<[KeyRun; 1]>::new();
    for key in keys {
        let slot = database.home(args.get(key));
        match runs.last_mut().filter(|run| run.slot == slot) {
            Some(run) => run.keys.end = key + 1,
            None => runs.push(KeyRun { slot, keys: key..key + 1, wait: WaitState::NotSent }),
        }
    }
    runs
}
