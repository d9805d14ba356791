//! Checks that the replies to concurrent pipelines could have come from one sequential server.
//!
//! It searches for an order of all calls that explains every reply, respects real time, and keeps
//! the pairs of one connection in order that a [`Contract`] names. The rule for pipelines is stated
//! here again on purpose: the engine's table is what is being checked.

use std::collections::{BTreeSet, VecDeque};

/// The number of strings, and of lists.
pub const KEYS: usize = 2;

/// A command, with the index of its string or list, and the value that it writes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Operation {
    /// GET.
    Get(usize),
    /// SET.
    Set(usize, i64),
    /// SETNX.
    Acquire(usize, i64),
    /// DEL of a string.
    Delete(usize),
    /// A script that replaces a string, and returns its old value.
    Swap(usize, i64),
    /// RPUSH.
    Push(usize, i64),
    /// LPOP.
    Pop(usize),
    /// BLPOP with a timeout.
    BlockingPop(usize),
    /// BLPOP by a client that is blocked before any other call is sent.
    WaitingPop(usize),
    /// A script that returns every string and the length of every list.
    ReadAll,
}

impl Operation {
    /// The index of its only key, where the lists follow the strings.
    pub fn key(self) -> Option<usize> {
        use Operation as O;
        match self {
            O::Get(at) | O::Set(at, _) | O::Acquire(at, _) | O::Delete(at) | O::Swap(at, _) => {
                Some(at)
            }
            O::Push(at, _) | O::Pop(at) | O::BlockingPop(at) | O::WaitingPop(at) => Some(KEYS + at),
            O::ReadAll => None,
        }
    }
}

/// One call of a history.
#[derive(Clone, Debug)]
pub struct Call {
    /// Its connection.
    pub client: usize,
    /// Its command.
    pub operation: Operation,
    /// A time before it was sent.
    pub invoked: u64,
    /// A time after its reply, and the reply's numbers, with 0 for null and OK. `None` if the
    /// outcome is unknown: its leader has crashed, so the call took effect in order, or never.
    pub answered: Option<(u64, Vec<i64>)>,
}

/// Which calls of one connection take effect in order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Contract {
    /// All.
    Sequential,
    /// Those on one key, and those that the rule for pipelines names.
    AcquireRelease,
}

impl Contract {
    fn orders(self, earlier: Operation, later: Operation) -> bool {
        use Operation::{Acquire, Delete, Get, Pop, Push, Set};
        let is_unordered = matches!(
            (earlier, later),
            (
                Get(_) | Set(..) | Pop(_) | Push(..) | Delete(_),
                Get(_) | Set(..) | Pop(_) | Acquire(..)
            ) | (Acquire(..), Acquire(..))
                | (Push(..), Push(..))
                | (Delete(_), Delete(_))
        );
        self == Self::Sequential || earlier.key() == later.key() || !is_unordered
    }
}

/// Whether one server explains at most 64 `calls`, which list each connection's calls together and
/// in order. `refused` has a bit for each call that is known to have changed nothing.
pub fn is_explained(contract: Contract, calls: &[Call], refused: u64) -> bool {
    // A DEL directly before a SET of its key is ordered as that SET.
    let ordered_as = |at: usize| match (calls[at].operation, calls.get(at + 1)) {
        (
            Operation::Delete(key),
            Some(&Call { client, operation: set @ Operation::Set(next, _), .. }),
        ) if key == next && client == calls[at].client => set,
        (operation, _) => operation,
    };
    let precedes = |first: usize, second: usize| {
        let is_ordered = first < second
            && calls[first].client == calls[second].client
            && contract.orders(calls[first].operation, ordered_as(second));
        is_ordered || calls[first].answered.as_ref().is_some_and(|it| it.0 < calls[second].invoked)
    };
    let bits = |is_set: &dyn Fn(usize) -> bool| -> u64 {
        (0..calls.len()).map(|at| u64::from(is_set(at)) << at).sum()
    };
    let required = bits(&|at| calls[at].answered.is_some());
    let predecessors: Vec<u64> =
        (0..calls.len()).map(|second| bits(&|first| precedes(first, second))).collect();
    let (mut stack, mut seen) = (vec![(refused, Server::default())], BTreeSet::new());
    while let Some((done, server)) = stack.pop() {
        if required & !done == 0 {
            return true;
        }
        // A blocked client is served before the next command.
        let woken = calls
            .iter()
            .enumerate()
            .position(|(at, call)| done & (1 << at) == 0 && server.wakes(call.operation));
        for (at, call) in calls.iter().enumerate() {
            if done & (1 << at) != 0
                || predecessors[at] & !done != 0
                || woken.is_some_and(|it| it != at)
            {
                continue;
            }
            let mut next = (done | (1 << at), server.clone());
            if call.answered.is_none() && seen.insert(next.clone()) {
                stack.push(next.clone());
            }
            let reply = next.1.execute(call.operation);
            if call.answered.as_ref().is_none_or(|it| it.1 == reply) && seen.insert(next.clone()) {
                stack.push(next);
            }
        }
    }
    false
}

/// The keys of the sequential server. An absent string is 0.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Server {
    strings: [i64; KEYS],
    lists: [VecDeque<i64>; KEYS],
}

impl Server {
    fn wakes(&self, operation: Operation) -> bool {
        matches!(operation, Operation::WaitingPop(at) if !self.lists[at].is_empty())
    }

    fn execute(&mut self, operation: Operation) -> Vec<i64> {
        let Self { strings, lists } = self;
        let number = match operation {
            Operation::Get(at) => strings[at],
            Operation::Acquire(at, _) if strings[at] != 0 => 0,
            Operation::Set(at, value) | Operation::Acquire(at, value) => {
                strings[at] = value;
                matches!(operation, Operation::Acquire(..)).into()
            }
            Operation::Delete(at) => (std::mem::take(&mut strings[at]) != 0).into(),
            Operation::Swap(at, value) => std::mem::replace(&mut strings[at], value),
            Operation::Push(at, value) => {
                lists[at].push_back(value);
                lists[at].len() as i64
            }
            Operation::Pop(at) | Operation::BlockingPop(at) => lists[at].pop_front().unwrap_or(0),
            // No reply is -1: a push always comes before the timeout.
            Operation::WaitingPop(at) => lists[at].pop_front().unwrap_or(-1),
            Operation::ReadAll => {
                return [*strings, lists.each_ref().map(|list| list.len() as i64)].concat();
            }
        };
        vec![number]
    }
}
