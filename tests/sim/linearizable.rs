//! A linearizability checker for one key. It decides whether the calls could have been executed one
//! after the other, each at some moment between its invocation and its response.
//!
//! This is Wing and Gong's search with Lowe's memoization ("Testing for linearizability", 2017). It
//! proceeds in the order of the responses, and linearizes a call only when a response requires it.
//! At a point that no call overlaps, only the possible states are kept, so a long history costs no
//! more than its concurrent parts.

use std::collections::BTreeMap;

/// The most concurrent calls, including those with an unknown outcome.
const PENDING_MAX: usize = 64;

/// The search is abandoned after this many steps, which take a few seconds.
const STEPS_MAX: usize = 2_000_000;

/// An operation on a key. Values are numbers, and times are milliseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    /// GET.
    Get,
    /// SET, with PX if there is a TTL.
    Set(i64, Option<u64>),
    /// SET NX.
    Create(i64),
    /// SET IFEQ, a compare-and-swap: (expected, new).
    Swap(i64, i64),
    /// DEL.
    Delete,
    /// INCR.
    Increment,
    /// PEXPIRE.
    Expire(u64),
    /// PTTL.
    TimeLeft,
}

impl Action {
    /// Whether the operation never changes the key.
    pub fn is_read_only(self) -> bool {
        matches!(self, Self::Get | Self::TimeLeft)
    }
}

/// The response to a call.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Answer {
    /// OK.
    Done,
    /// A null.
    Nothing,
    /// A number, or a value.
    Number(i64),
}

/// One call. Times are microseconds of one clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Call {
    /// The connection, if the calls of one connection are executed in the order sent.
    pub connection: Option<u64>,
    /// The operation.
    pub action: Action,
    /// The time of the invocation.
    pub invoked: u64,
    /// The time and value of the response. A call without a response may be executed at any time
    /// after its invocation, or never.
    pub answered: Option<(u64, Answer)>,
    /// When the call got `UNKNOWN` instead of a response. It is then executed before every call
    /// that is invoked later, or never.
    pub unknown_at: Option<u64>,
    /// How far the time of the executing node may be off. It affects TTLs, not the order of calls.
    pub clock_error_millis: u64,
}

/// A stored value. If it has a TTL, its expiry time is a range of milliseconds, because the exact
/// moment at which the TTL was set is unknown.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Entry {
    value: i64,
    expiry: Option<(u64, u64)>,
}

/// The state of the key.
type KeyState = Option<Entry>;

impl Call {
    /// When the call got its response or `UNKNOWN`.
    pub(crate) fn ended(&self) -> Option<u64> {
        self.answered.map(|(at, _)| at).or(self.unknown_at)
    }

    /// Whether the response shows that the call changed nothing.
    fn changed_nothing(&self) -> bool {
        let Some((_, answer)) = self.answered else { return false };
        match self.action {
            Action::Get | Action::TimeLeft => true,
            Action::Create(_) | Action::Swap(..) => answer == Answer::Nothing,
            Action::Delete | Action::Expire(_) => answer == Answer::Number(0),
            Action::Set(..) | Action::Increment => false,
        }
    }

    /// The range of milliseconds in which the call is executed.
    fn span(&self) -> (u64, u64) {
        let until = self.answered.map_or(u64::MAX, |(at, _)| at / 1000 + self.clock_error_millis);
        ((self.invoked / 1000).saturating_sub(self.clock_error_millis), until)
    }

    /// The possible states after executing the call now, given its response: none, one, or two if
    /// the entry may have expired.
    fn outcomes(&self, state: KeyState) -> impl Iterator<Item = KeyState> {
        let (from, until) = self.span();
        let expiry = state.and_then(|entry| entry.expiry);
        let may_exist = expiry.is_none_or(|(_, latest)| from < latest);
        let may_be_expired = expiry.is_some_and(|(earliest, _)| earliest <= until);
        let state = [may_exist.then_some(state), may_be_expired.then_some(None)];
        state.into_iter().flatten().filter_map(|state| self.execute(state))
    }

    /// The state after the call, or `None` if the response would have been different.
    fn execute(&self, state: KeyState) -> Option<KeyState> {
        let (from, until) = self.span();
        let after = |time: u64| (from + time, until.saturating_add(time));
        let put = |value, expiry| Some(Entry { value, expiry });
        let (answer, next_state) = match (self.action, state) {
            (Action::Get, None) => (Answer::Nothing, None),
            (Action::Get, Some(entry)) => (Answer::Number(entry.value), state),
            (Action::Set(value, time), _) => (Answer::Done, put(value, time.map(after))),
            (Action::Create(value), None) => (Answer::Done, put(value, None)),
            (Action::Swap(old, new), Some(entry)) if entry.value == old => {
                (Answer::Done, put(new, None))
            }
            (Action::Create(_) | Action::Swap(..), _) => (Answer::Nothing, state),
            (Action::Delete, _) => (Answer::Number(state.is_some().into()), None),
            (Action::Increment, _) => {
                let value = state.map_or(0, |entry| entry.value) + 1;
                (Answer::Number(value), put(value, state.and_then(|entry| entry.expiry)))
            }
            (Action::Expire(_), None) => (Answer::Number(0), None),
            (Action::Expire(time), Some(entry)) => {
                (Answer::Number(1), put(entry.value, Some(after(time))))
            }
            (Action::TimeLeft, None) => (Answer::Number(-2), None),
            (Action::TimeLeft, Some(Entry { expiry: None, .. })) => (Answer::Number(-1), state),
            (Action::TimeLeft, Some(Entry { value, expiry: Some((earliest, latest)) })) => {
                return self.narrow_expiry(earliest, latest).map(|expiry| put(value, Some(expiry)));
            }
        };
        self.answered.is_none_or(|(_, actual)| actual == answer).then_some(next_state)
    }

    /// Narrows an expiry range to the times that agree with this PTTL response.
    fn narrow_expiry(&self, earliest: u64, latest: u64) -> Option<(u64, u64)> {
        let Some((_, Answer::Number(left @ 0..))) = self.answered else { return None };
        let (from, until) = self.span();
        let expiry = (earliest.max(from + left as u64), latest.min(until + left as u64));
        (expiry.0 <= expiry.1).then_some(expiry)
    }
}

/// Why a history fails the check.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CheckError {
    /// No order explains the response to this call. Also has the possible states before it.
    NoOrder(usize, Vec<KeyState>),
    /// There were too many concurrent calls to decide.
    TooConcurrent(usize),
}

/// Searches for an order of all calls that explains every response.
///
/// # Errors
///
/// The first response that no order explains, or a history that is too concurrent to check.
pub fn check(calls: &[Call]) -> Result<(), CheckError> {
    let mut events = Vec::new();
    for (index, call) in calls.iter().enumerate() {
        if call.answered.is_some() || !call.action.is_read_only() {
            events.push((call.invoked, false, index));
            events.extend(call.ended().map(|at| (at, true, index)));
        }
    }
    // At equal times, invocations sort before responses, so such calls overlap.
    events.sort_unstable();
    let (pending, orders, predecessors) = (Vec::new(), Orders::default(), find_predecessors(calls));
    let mut search = Search { calls, predecessors, pending, orders, steps: 0 };
    search.orders.add(0, 0, None);
    for (_, answered, index) in events {
        if answered {
            search.answer(index)?;
        } else {
            search.invoke(index)?;
        }
    }
    Ok(())
}

/// For each call with a response, the call that must precede it even if they overlap: the previous
/// call with a response on the same connection.
fn find_predecessors(calls: &[Call]) -> Vec<Option<usize>> {
    let mut latest: BTreeMap<u64, usize> = BTreeMap::new();
    let answered = |(index, call): (usize, &Call)| {
        let connection = call.connection.filter(|_| call.answered.is_some())?;
        latest.insert(connection, index)
    };
    calls.iter().enumerate().map(answered).collect()
}

/// A set of search states. Each is a bit set of the pending calls already executed, and the
/// resulting state of the key. If two differ only in calls without a response, the one that has
/// executed a subset subsumes the other.
#[derive(Default)]
struct Orders {
    by_state: BTreeMap<(KeyState, u64), Vec<u64>>,
    count: usize,
}

impl Orders {
    /// Adds a search state. Returns false if an existing one subsumes it. `unanswered` has the bits
    /// of the calls without a response.
    fn add(&mut self, executed: u64, unanswered: u64, state: KeyState) -> bool {
        let known = self.by_state.entry((state, executed & !unanswered)).or_default();
        let executed = executed & unanswered;
        if known.iter().any(|other| other & !executed == 0) {
            return false;
        }
        let old_len = known.len();
        known.retain(|other| executed & !other != 0);
        known.push(executed);
        self.count = self.count + known.len() - old_len;
        true
    }

    fn all(&self) -> impl Iterator<Item = (u64, KeyState)> {
        let each = |(end, unanswered): (&(KeyState, u64), &Vec<u64>)| {
            let (state, answered) = *end;
            unanswered.clone().into_iter().map(move |unanswered| (answered | unanswered, state))
        };
        self.by_state.iter().flat_map(each)
    }
}

struct Search<'a> {
    calls: &'a [Call],
    /// For each call, the call that must be executed before it, if any.
    predecessors: Vec<Option<usize>>,
    /// The calls in flight, indexed by their bit.
    pending: Vec<Option<usize>>,
    orders: Orders,
    /// The search steps so far.
    steps: usize,
}

impl Search<'_> {
    fn invoke(&mut self, index: usize) -> Result<(), CheckError> {
        let free = self.pending.iter().position(Option::is_none);
        if free.is_none() && self.pending.len() == PENDING_MAX {
            return Err(CheckError::TooConcurrent(index));
        }
        match free {
            Some(bit_index) => self.pending[bit_index] = Some(index),
            None => self.pending.push(Some(index)),
        }
        Ok(())
    }

    /// Handles a call's response: keeps only the orders in which that call has been executed.
    /// After `UNKNOWN`, the orders without the call remain too, but none can execute it any more.
    fn answer(&mut self, index: usize) -> Result<(), CheckError> {
        let bit_index = self.pending.iter().position(|pending| *pending == Some(index));
        let bit = bit_index.map_or(0, |bit_index| 1 << bit_index);
        let unanswered = self.bits(|index| self.calls[index].answered.is_none());
        let mut tried = Orders::default();
        let mut next = Orders::default();
        let orders = self.orders.all();
        let mut stack: Vec<(u64, KeyState)> =
            orders.map(|(executed, state)| (self.execute_reads(executed, state), state)).collect();
        if unanswered & bit != 0 {
            for (executed, state) in &stack {
                next.add(executed & !bit, unanswered, *state);
            }
        }
        while let Some((executed, state)) = stack.pop() {
            if executed & bit != 0 {
                next.add(executed & !bit, unanswered, state);
            } else if tried.add(executed, unanswered, state) {
                self.push_successors(executed, state, &mut stack);
            }
            self.steps += 1;
            if self.steps > STEPS_MAX {
                return Err(CheckError::TooConcurrent(index));
            }
        }
        if next.count == 0 {
            let mut states: Vec<KeyState> = self.orders.all().map(|(_, state)| state).collect();
            states.dedup();
            return Err(CheckError::NoOrder(index, states));
        }
        self.orders = next;
        self.pending
            .iter_mut()
            .filter(|bit_index| **bit_index == Some(index))
            .for_each(|at| *at = None);
        Ok(())
    }

    fn bits(&self, matches: impl Fn(usize) -> bool) -> u64 {
        let entries = self.pending.iter().enumerate();
        let matching = entries.filter(|(_, call)| call.is_some_and(&matches));
        matching.fold(0, |bits, (bit_index, _)| bits | 1 << bit_index)
    }

    /// Whether this call's predecessor, if it has one, has been executed.
    fn is_unblocked(&self, executed: u64, index: usize) -> bool {
        let Some(predecessor) = self.predecessors[index] else { return true };
        let bit_index = self.pending.iter().position(|pending| *pending == Some(predecessor));
        bit_index.is_none_or(|bit_index| executed & 1 << bit_index != 0)
    }

    /// Adds a search state for each call that may be executed next, and each of its outcomes.
    fn push_successors(&self, executed: u64, state: KeyState, stack: &mut Vec<(u64, KeyState)>) {
        let unexecuted = || {
            let entries = self.pending.iter().enumerate();
            let unexecuted = entries.filter(|(bit_index, _)| executed & 1 << bit_index == 0);
            unexecuted.filter_map(|(bit_index, index)| {
                index.map(|index| (bit_index, index, &self.calls[index]))
            })
        };
        for (bit_index, index, call) in unexecuted() {
            // Of equal calls without a response, only one that begins and ends first is tried.
            let end = |call: &Call| call.unknown_at.unwrap_or(u64::MAX);
            let is_redundant = call.answered.is_none()
                && unexecuted().any(|(_, other, earlier)| {
                    earlier.answered.is_none()
                        && earlier.action == call.action
                        && end(earlier) <= end(call)
                        && (earlier.invoked, other) < (call.invoked, index)
                });
            if !is_redundant && self.is_unblocked(executed, index) {
                let executed = executed | 1 << bit_index;
                stack.extend(
                    call.outcomes(state).map(|state| (self.execute_reads(executed, state), state)),
                );
            }
        }
    }

    /// Executes every pending call that changed nothing and whose response matches the current
    /// state. Delaying such a call could only make it invalid.
    fn execute_reads(&self, executed: u64, state: KeyState) -> u64 {
        let fits = |index| {
            let call: &Call = &self.calls[index];
            call.changed_nothing()
                && self.is_unblocked(executed, index)
                && call.outcomes(state).any(|then| then == state)
        };
        executed | self.bits(fits)
    }
}

/// Formats the last calls before the search failed, one per line, in the order of the responses.
pub fn format_history(calls: &[Call], error: &CheckError) -> String {
    const LINES_MAX: usize = 40;
    let (CheckError::NoOrder(failed, _) | CheckError::TooConcurrent(failed)) = *error;
    let until = calls[failed].ended().unwrap_or(u64::MAX);
    let mut shown: Vec<&Call> = calls.iter().filter(|call| call.invoked <= until).collect();
    shown.sort_by_key(|call| call.ended().unwrap_or(call.invoked));
    let shown = &shown[shown.len().saturating_sub(LINES_MAX)..];
    let line = |call: &&Call| {
        let by = call.connection.map_or_else(String::new, |line| format!("client {line} "));
        match (call.answered, call.unknown_at) {
            (Some((at, answer)), _) => {
                format!("{:>10} to {at:>10}: {by}{:?} {answer:?}", call.invoked, call.action)
            }
            (_, Some(at)) => {
                format!("{:>10} to {at:>10}: {by}{:?} UNKNOWN", call.invoked, call.action)
            }
            _ => format!("{:>10} to          ?: {by}{:?}", call.invoked, call.action),
        }
    };
    shown.iter().map(line).collect::<Vec<String>>().join("\n")
}

#[cfg(test)]
mod tests {
    use rand::rngs::Xoshiro256PlusPlus;
    use rand::{RngExt, SeedableRng};

    use super::*;

    const DONE: Answer = Answer::Done;
    const NOTHING: Answer = Answer::Nothing;

    /// A call whose times are given in milliseconds.
    fn call(action: Action, invoked: u64, answered: u64, answer: Answer) -> Call {
        Call { answered: Some((answered * 1000, answer)), ..unanswered(action, invoked) }
    }

    fn unknown(action: Action, invoked: u64, unknown_at: u64) -> Call {
        Call { unknown_at: Some(unknown_at * 1000), ..unanswered(action, invoked) }
    }

    fn unanswered(action: Action, invoked: u64) -> Call {
        Call {
            connection: None,
            action,
            invoked: invoked * 1000,
            answered: None,
            unknown_at: None,
            clock_error_millis: 0,
        }
    }

    fn read(value: i64, invoked: u64, answered: u64) -> Call {
        call(Action::Get, invoked, answered, Answer::Number(value))
    }

    fn set(value: i64, invoked: u64, answered: u64) -> Call {
        call(Action::Set(value, None), invoked, answered, DONE)
    }

    #[test]
    fn a_read_returns_the_last_write_or_a_concurrent_one() {
        assert_eq!(check(&[set(1, 0, 1), set(2, 2, 9), read(1, 3, 4), read(2, 5, 6)]), Ok(()));
        let old = [set(1, 0, 1), set(2, 2, 3), read(1, 4, 5)];
        let two = Entry { value: 2, expiry: None };
        assert_eq!(check(&old), Err(CheckError::NoOrder(2, vec![Some(two)])));
        let back = [set(1, 0, 1), set(2, 2, 9), read(2, 3, 4), read(1, 5, 6)];
        assert!(matches!(check(&back), Err(CheckError::NoOrder(3, _))));
        assert!(check(&[read(1, 0, 1), set(1, 2, 3)]).is_err(), "read before it was written");
    }

    #[test]
    fn calls_of_one_connection_are_executed_in_order() {
        let both = [set(1, 0, 9), read(1, 0, 9)];
        let read_first = [read(1, 0, 9), set(1, 0, 9)];
        assert_eq!(check(&read_first), Ok(()), "of two connections");
        let on_one = |calls: [Call; 2]| calls.map(|call| Call { connection: Some(1), ..call });
        assert_eq!(check(&on_one(both)), Ok(()));
        assert!(check(&on_one(read_first)).is_err());
    }

    #[test]
    fn a_write_that_got_unknown_precedes_all_later_calls_or_never_happens() {
        let begin = [set(1, 0, 1), unknown(Action::Set(2, None), 2, 5)];
        let then = |calls: &[Call]| check(&[&begin[..], calls].concat());
        assert_eq!(then(&[read(1, 6, 7), read(1, 8, 9)]), Ok(()));
        assert_eq!(then(&[read(1, 4, 7), read(2, 8, 9)]), Ok(()));
        assert!(then(&[read(1, 6, 7), read(2, 8, 9)]).is_err(), "it followed a read");
        assert!(then(&[set(3, 6, 7), read(2, 8, 9)]).is_err(), "it followed a write");
    }

    #[test]
    fn of_two_equal_writes_the_one_without_a_reply_may_be_late() {
        let (open, ended) = (unanswered(Action::Increment, 0), unknown(Action::Increment, 1, 2));
        assert_eq!(check(&[open, ended, read(1, 3, 4), read(2, 5, 6)]), Ok(()));
        assert!(check(&[ended, ended, read(1, 3, 4), read(2, 5, 6)]).is_err());
    }

    #[test]
    fn a_write_without_a_reply_takes_effect_at_most_once() {
        let begin = [set(1, 0, 1), unanswered(Action::Set(2, None), 2)];
        let then = |calls: &[Call]| check(&[&begin[..], calls].concat());
        assert_eq!(then(&[read(1, 3, 4), read(1, 50, 51)]), Ok(()));
        assert_eq!(then(&[read(1, 3, 4), set(3, 5, 6), read(2, 50, 51)]), Ok(()));
        assert!(then(&[read(2, 3, 4), read(1, 5, 6)]).is_err(), "it went away again");
        assert!(then(&[read(2, 3, 4), set(3, 5, 6), read(2, 7, 8)]).is_err(), "it came twice");
        assert_eq!(check(&[unanswered(Action::Get, 0), set(1, 1, 2), read(1, 3, 4)]), Ok(()));
    }

    #[test]
    fn counters_count_each_call_once() {
        let count = |value, from, to| call(Action::Increment, from, to, Answer::Number(value));
        assert_eq!(check(&[count(2, 0, 5), count(1, 0, 5), read(2, 6, 7)]), Ok(()));
        assert!(check(&[count(1, 0, 5), count(1, 0, 5)]).is_err());
        assert!(check(&[count(2, 0, 1), count(1, 2, 3)]).is_err());
        let increments = [unanswered(Action::Increment, 0), unanswered(Action::Increment, 0)];
        let then = |value| check(&[&increments[..], &[count(value, 1, 2)]].concat());
        assert_eq!([1, 2, 3, 4].map(|value| then(value).is_ok()), [true, true, true, false]);
    }

    #[test]
    fn conditions_are_evaluated_when_the_write_executes() {
        let create = |value, answer| call(Action::Create(value), 0, 5, answer);
        assert_eq!(check(&[create(1, DONE), create(2, NOTHING), read(1, 6, 7)]), Ok(()));
        assert!(check(&[create(1, DONE), create(2, DONE)]).is_err(), "both created it");
        assert!(check(&[create(1, NOTHING)]).is_err(), "nothing was there");
        let swap = |old, new, answer| call(Action::Swap(old, new), 2, 5, answer);
        assert_eq!(check(&[set(1, 0, 1), swap(1, 2, DONE), swap(2, 3, DONE)]), Ok(()));
        assert!(check(&[set(1, 0, 1), swap(1, 2, DONE), swap(1, 3, DONE)]).is_err());
        let delete = |count, from| call(Action::Delete, from, from + 1, Answer::Number(count));
        assert_eq!(check(&[set(1, 0, 1), delete(1, 2), delete(0, 4)]), Ok(()));
        assert!(check(&[set(1, 0, 1), delete(1, 2), delete(1, 4)]).is_err());
    }

    #[test]
    fn an_entry_expires_on_time_and_stays_expired() {
        let brief = call(Action::Set(1, Some(10)), 0, 2, DONE);
        let may_be_expired = |from, to| call(Action::Get, from, to, NOTHING);
        assert!(check(&[brief, may_be_expired(3, 9)]).is_err(), "it cannot have ended before 10");
        assert_eq!(check(&[brief, read(1, 3, 9), may_be_expired(10, 11)]), Ok(()));
        assert_eq!(check(&[brief, read(1, 11, 12)]), Ok(()));
        assert!(check(&[brief, read(1, 12, 13)]).is_err(), "it ends by 12");
        assert!(check(&[brief, may_be_expired(10, 10), read(1, 11, 12)]).is_err(), "it came back");
        let left = |time, at| call(Action::TimeLeft, at, at, Answer::Number(time));
        assert_eq!(check(&[brief, left(7, 4), read(1, 10, 10), may_be_expired(11, 11)]), Ok(()));
        assert!(check(&[brief, left(7, 4), read(1, 11, 11)]).is_err(), "it said 11");
        assert!(check(&[brief, left(9, 4)]).is_err());
        let expire = call(Action::Expire(100), 3, 4, Answer::Number(1));
        assert_eq!(
            check(&[brief, expire, read(1, 50, 51), may_be_expired(104, 105), left(-2, 106)]),
            Ok(())
        );
        assert_eq!(check(&[brief, set(2, 3, 4), left(-1, 50)]), Ok(()), "SET takes the end away");
    }

    /// Ten clients that are always busy. Some of their calls never get a response.
    #[test]
    fn a_long_concurrent_history_is_checked() {
        let mut calls = Vec::new();
        for round in 0..100 {
            let from = round * 10;
            for client in 0..10 {
                let value = (round * 10 + client) as i64;
                calls.push(match client {
                    0 if round % 25 == 0 => unanswered(Action::Increment, from),
                    1 if round % 25 == 0 => unanswered(Action::Set(value, None), from),
                    0..5 => set(value, from, from + 9),
                    _ => read((round * 10 + client - 3) as i64, from, from + 9),
                });
            }
        }
        // Clients 5 to 7 read the writes of 2 to 4. Drop 8 and 9, whose values are never written.
        calls.retain(|call| !matches!(call.answered, Some((_, Answer::Number(n))) if n % 10 > 4));
        assert_eq!(check(&calls), Ok(()));
        calls.push(read(-7, 5000, 5001));
        assert!(matches!(check(&calls), Err(CheckError::NoOrder(..))));
    }

    /// The brute-force reference: tries every order.
    fn some_order_fits(rest: &[Call], state: KeyState) -> bool {
        let first = rest.iter().filter_map(|call| call.answered).map(|(at, _)| at).min();
        let Some(first) = first else { return true };
        let is_next = |next: &usize| {
            let is_same_connection = |call: &Call| {
                call.connection.is_some() && call.connection == rest[*next].connection
            };
            let earlier = rest[..*next].iter().filter(|call| call.answered.is_some());
            rest[*next].answered.is_none() || !earlier.clone().any(is_same_connection)
        };
        let open = (0..rest.len()).filter(|next| rest[*next].invoked <= first);
        open.filter(is_next).any(|next| {
            let mut others = rest.to_vec();
            let call = others.remove(next);
            others.retain(|other| other.unknown_at.is_none_or(|at| at >= call.invoked));
            call.outcomes(state).any(|state| some_order_fits(&others, state))
        })
    }

    fn random_call(rng: &mut Xoshiro256PlusPlus) -> Call {
        let (value, other) = (rng.random_range(1..3), rng.random_range(1..3));
        let time = rng.random_range(1..8);
        let number = Answer::Number(rng.random_range(0..4));
        let (action, answers) = match rng.random_range(0..9) {
            0 | 1 => (Action::Get, [number, NOTHING]),
            2 => (Action::Set(value, None), [DONE; 2]),
            3 => (Action::Set(value, Some(time)), [DONE; 2]),
            4 => (Action::Create(value), [DONE, NOTHING]),
            5 => (Action::Swap(value, other), [DONE, NOTHING]),
            6 => (Action::Delete, [Answer::Number(0), Answer::Number(1)]),
            7 => (Action::Increment, [number; 2]),
            _ => (Action::TimeLeft, [number, Answer::Number(-1)]),
        };
        let from = rng.random_range(0..12);
        let answer = answers[rng.random_range(0..2)];
        match rng.random_range(0..6) {
            0 => unanswered(action, from),
            1 => unknown(action, from, from + rng.random_range(0..4)),
            _ => call(action, from, from + rng.random_range(0..8), answer),
        }
    }

    #[test]
    fn the_search_agrees_with_brute_force() {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(7);
        let mut fitting = 0;
        for _ in 0..30_000 {
            let count = rng.random_range(1..7);
            let mut calls: Vec<Call> = (0..count).map(|_| random_call(&mut rng)).collect();
            calls.sort_by_key(|call| call.invoked);
            for call in &mut calls {
                call.connection = [None, Some(1), Some(2)][rng.random_range(0..3)];
            }
            let fits = some_order_fits(&calls, None);
            let found = check(&calls).is_ok();
            // Brute force lets an entry expire for one call and stay gone for another call that
            // returned before the expiry time. The search is stricter.
            let has_ttl = |call: &Call| matches!(call.action, Action::Set(_, Some(_)));
            let stricter = fits && calls.iter().any(has_ttl);
            assert!(found == fits || !found && stricter, "{found}, {fits}: {calls:#?}");
            fitting += u32::from(fits);
        }
        assert!((5_000..25_000).contains(&fitting), "{fitting} of 30000 fit");
    }
}
