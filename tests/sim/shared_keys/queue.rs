//! Checks that a list of unique values behaves as a FIFO queue under push, pop and read: no
//! acknowledged value is lost, duplicated or reordered, and every value was pushed.

use std::collections::BTreeMap;

use crate::linearizable::{Action, Answer, Call};

/// A call with its number, and the values that it pushed, popped or read.
#[derive(Debug)]
pub(super) struct QueueCall {
    pub(super) number: usize,
    pub(super) call: Call,
    pub(super) values: Vec<i64>,
}

impl QueueCall {
    pub(super) fn new(number: usize, call: Call, read: &[i64]) -> Self {
        let values = match (call.action, call.answered) {
            (Action::Set(value, _), _) | (_, Some((_, Answer::Number(value)))) => vec![value],
            _ => read.to_vec(),
        };
        Self { number, call, values }
    }

    fn is_pop(&self) -> bool {
        self.call.action == Action::Delete
    }

    /// Whether this call was certainly executed before `other`, if both were executed.
    fn precedes(&self, other: &Self) -> bool {
        let is_earlier_on_connection = self.call.connection.is_some()
            && self.call.connection == other.call.connection
            && self.number < other.number
            && self.call.answered.is_some()
            && other.call.answered.is_some();
        is_earlier_on_connection || self.call.ended().is_some_and(|at| at < other.call.invoked)
    }
}

#[derive(Default)]
struct Queue<'a> {
    /// Pushes and pops are both keyed by value.
    pushes: BTreeMap<i64, &'a QueueCall>,
    pops: BTreeMap<i64, &'a QueueCall>,
    /// The pops and reads that got a response.
    observations: Vec<&'a QueueCall>,
    /// Pops with an unknown outcome. Each may have removed one value.
    unknown_pops: Vec<&'a QueueCall>,
}

/// Checks the calls that were not refused, and describes the first violation.
pub(super) fn check(queue_calls: &[QueueCall]) -> Result<(), String> {
    let mut queue = Queue::default();
    for queue_call in queue_calls {
        match (queue_call.call.action, queue_call.call.answered) {
            (Action::Set(value, _), _) => _ = queue.pushes.insert(value, queue_call),
            (_, Some(_)) => queue.observations.push(queue_call),
            (_, None) => queue.unknown_pops.extend(queue_call.is_pop().then_some(queue_call)),
        }
        if let (true, [value]) = (queue_call.is_pop(), &queue_call.values[..])
            && let Some(first) = queue.pops.insert(*value, queue_call)
        {
            return Err(format!("{value} comes twice:\n{first:?}\n{queue_call:?}"));
        }
    }
    queue.observations.iter().try_for_each(|observation| queue.check_found(observation))?;
    queue.check_missing()
}

impl Queue<'_> {
    fn check_found(&self, observation: &QueueCall) -> Result<(), String> {
        for (index, value) in observation.values.iter().enumerate() {
            let ahead = &observation.values[..index];
            let Some(push) = self.pushes.get(value).filter(|push| !observation.precedes(push))
            else {
                return Err(format!("{value} was not pushed:\n{observation:?}"));
            };
            if ahead.contains(value)
                || self.pops.get(value).is_some_and(|pop| pop.precedes(observation))
            {
                return Err(format!("{value} comes twice:\n{observation:?}"));
            }
            if ahead.iter().any(|other| push.precedes(self.pushes[other])) {
                return Err(format!("{value} is overtaken:\n{observation:?}"));
            }
        }
        Ok(())
    }

    /// Whether a pop or read shows that a value is no longer in the list.
    fn misses(&self, observation: &QueueCall, value: i64) -> bool {
        let push = self.pushes[&value];
        match (observation.is_pop(), &observation.values[..]) {
            (true, [popped]) => push.precedes(self.pushes[popped]),
            (_, all) => push.precedes(observation) && !all.contains(&value),
        }
    }

    /// The pops and reads that returned a value.
    fn observations_of(&self, value: i64) -> impl Iterator<Item = &QueueCall> {
        self.observations.iter().copied().filter(move |it| it.values.contains(&value))
    }

    /// Checks that each missing value has a pop that could have removed it by then.
    fn check_missing(&self) -> Result<(), String> {
        let answered = |observation: &QueueCall| observation.call.answered.map(|(at, _)| at);
        let mut unclaimed = Vec::new();
        for (value, push) in &self.pushes {
            if push.call.answered.is_none() && self.observations_of(*value).next().is_none() {
                continue;
            }
            let mut missing =
                self.observations.iter().filter(|observation| self.misses(observation, *value));
            let Some(pop) = self.pops.get(value) else {
                unclaimed.extend(
                    missing.min_by_key(|observation| answered(observation)).zip(Some(value)),
                );
                continue;
            };
            if let Some(observation) = missing.find(|observation| observation.precedes(pop)) {
                return Err(format!("{value} is overtaken:\n{observation:?}\n{pop:?}"));
            }
        }
        unclaimed.sort_by_key(|(observation, _)| answered(observation));
        // Each value takes the pop that ends first, since the others can explain more values.
        let mut pops = self.unknown_pops.clone();
        pops.sort_by_key(|pop| pop.call.unknown_at.unwrap_or(u64::MAX));
        for (observation, value) in unclaimed {
            let push = self.pushes[value];
            let fits = |pop: &&QueueCall| {
                !observation.precedes(pop)
                    && !self.observations_of(*value).chain([push]).any(|it| pop.precedes(it))
            };
            let Some(index) = pops.iter().position(fits) else {
                return Err(format!("{value} is lost:\n{push:?}\n{observation:?}"));
            };
            pops.remove(index);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks sequential calls: `+1` pushes, `-1` pops, `=12` reads two values. The suffix `?`
    /// means no reply, and `!` means `UNKNOWN`. Returns the violation, or an empty string.
    fn verdict(script: &str) -> String {
        let queue_call = |(number, word): (usize, &str)| {
            let values: Vec<i64> =
                word.chars().filter_map(|digit| digit.to_digit(10)).map(i64::from).collect();
            let action = match &word[..1] {
                "+" => Action::Set(values[0], None),
                "-" => Action::Delete,
                _ => Action::Get,
            };
            let invoked = number as u64;
            let answered = (!word.ends_with(['?', '!'])).then_some((invoked, Answer::Done));
            let unknown_at = word.ends_with('!').then_some(invoked);
            QueueCall {
                number,
                call: Call {
                    connection: None,
                    action,
                    invoked,
                    answered,
                    unknown_at,
                    clock_error_millis: 0,
                },
                values,
            }
        };
        let queue_calls: Vec<QueueCall> = script.split(' ').enumerate().map(queue_call).collect();
        check(&queue_calls).err().unwrap_or_default().split(':').take(1).collect()
    }

    #[test]
    fn valid_queue_histories_pass() {
        for script in ["- +1 +2 =12 -1 -2 =", "+1? +2 =2 =21", "+1 +2 -? =12 -2"] {
            assert_eq!(verdict(script), "", "{script}");
        }
    }

    #[test]
    fn a_call_that_got_unknown_precedes_all_later_calls_or_never_happens() {
        for script in ["+1! = -", "+1! =1 -1", "+1 -! =", "+1 -! =1", "+1 +2 -? -! =2 ="] {
            assert_eq!(verdict(script), "", "{script}");
        }
        for script in ["+1! = =1", "+1! - -1", "+1! +2 =21", "+1 -! =1 =", "-! +1 ="] {
            assert_ne!(verdict(script), "", "{script}");
        }
    }

    #[test]
    fn each_violation_is_named() {
        for (violation, scripts) in [
            ("1 is lost", &["+1 =", "+1 -", "+1 +2 -2", "+1 = -?", "+0 +1 -? ="][..]),
            ("1 comes twice", &["+1 -1 -1", "+1 =11", "+1 -1 =1"]),
            ("1 is overtaken", &["+1 +2 =21", "+1 +2 -2 -1", "+1 - -1"]),
            ("1 was not pushed", &["-1", "=1 +1"]),
        ] {
            for script in scripts {
                assert_eq!(verdict(script), violation, "{script}");
            }
        }
    }
}
