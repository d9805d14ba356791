//! The models against a sequential store, with every order of executions and replies that a
//! network allows, and against single wrong replies.

use std::collections::{BTreeMap, VecDeque};

use piccolo_resp::value::{Token, array_items, bulk, skip, tokens};

use super::{bank::Bank, counter::Counter, queue::Queue, *};

#[derive(Clone, Default)]
struct Store {
    numbers: BTreeMap<String, i64>,
    list: VecDeque<String>,
}

impl Store {
    fn execute(&mut self, mut commands: &[u8]) -> String {
        let mut replies = Vec::new();
        while let Some(length) = skip(commands).unwrap() {
            let words = array_items(commands.split_off(..length).unwrap()).unwrap();
            let words: Vec<_> =
                words.map(|at| str::from_utf8(bulk(at).unwrap()).unwrap()).collect();
            replies.push(match words[..] {
                ["MULTI"] => continue,
                ["EXEC"] => return format!("*{}\r\n{}", replies.len(), replies.concat()),
                ["GET", key] => bulk_reply(self.numbers.get(key).map(i64::to_string)),
                ["INCR", key] => self.add(key, 1),
                ["INCRBY", key, amount] => self.add(key, amount.parse().unwrap()),
                ["DECRBY", key, amount] => self.add(key, -amount.parse::<i64>().unwrap()),
                ["LPOP", _] => bulk_reply(self.list.pop_front()),
                ["RPUSH", _, element] => {
                    self.list.push_back(element.to_owned());
                    format!(":{}\r\n", self.list.len())
                }
                _ => panic!("{words:?}"),
            });
        }
        replies.concat()
    }

    fn add(&mut self, key: &str, amount: i64) -> String {
        let number = self.numbers.entry(key.to_owned()).or_default();
        *number += amount;
        format!(":{number}\r\n")
    }
}

fn bulk_reply(text: Option<String>) -> String {
    text.map_or("$-1\r\n".to_owned(), |text| format!("${}\r\n{text}\r\n", text.len()))
}

/// The store's bug, which affects one write.
#[derive(Clone, Copy, PartialEq)]
enum Bug {
    Forgets,
    Repeats,
    /// It answers `UNKNOWN`, and executes the write during the read-back.
    Delays,
}

/// Runs eight clients on one object. Without a `bug`, requests are also refused, dropped, executed
/// without a reply, and executed long after their client has given up.
fn simulate<M: Model>(seed: u64, mut bug: Option<Bug>) -> Findings {
    let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
    let (mut objects, mut store) = (Objects::<M>::new(vec!["k".into()], seed), Store::default());
    let mut clients: [Option<(M::Operation, Option<String>)>; 8] = Default::default();
    let (mut delayed, fates) = (Vec::<Vec<u8>>::new(), if bug.is_some() { 5..6 } else { 0..40 });
    objects.is_unknown_strict = true;
    let mut after_unknown: Option<Vec<u8>> = None;
    for step in 0..2000 {
        if let Some(late) = after_unknown.take_if(|_| step == 1500) {
            store.execute(&late);
        }
        if step == 1000 {
            objects.start_read_back();
        }
        let client = &mut clients[random.random_range(0..8)];
        let Some((kind, reply)) = client.take() else {
            *client = (step < 1800).then(|| (objects.begin(0, 0), None));
            continue;
        };
        let mut commands = Vec::new();
        M::encode(kind, "k", &mut commands);
        let answer = match (&reply, random.random_range(fates.clone())) {
            (_, 0) => Answer::Lost,
            (_, 4) => Answer::Unknown(b"UNKNOWN no reply"),
            (None, _) if bug == Some(Bug::Delays) && M::is_write(kind) => {
                (bug, after_unknown) = (None, Some(commands));
                Answer::Unknown(b"UNKNOWN no reply")
            }
            (Some(reply), _) => Answer::Value(reply.as_bytes()),
            (None, 1) => Answer::Refused(b"ERR"),
            (None, 2) => {
                delayed.push(commands);
                Answer::Unknown(b"gateway timeout")
            }
            (None, fate) => {
                if let Some(late) = delayed.pop_if(|_| fate == 3) {
                    store.execute(&late);
                }
                let before = store.clone();
                *client = Some((kind, Some(store.execute(&commands))));
                match bug.take_if(|_| step > 500 && M::is_write(kind)) {
                    Some(Bug::Forgets) => store = before,
                    Some(Bug::Repeats) => drop(store.execute(&commands)),
                    Some(Bug::Delays) | None => {}
                }
                continue;
            }
        };
        let (request, address) =
            (InFlight { key: 0, kind, sent_at: 0 }, ([127, 0, 0, 1], 1).into());
        objects.check_and_count_answer(&request, 0, address, answer);
    }
    objects.finish()
}

fn simulate_all(bug: Option<Bug>) -> impl Iterator<Item = (u64, Findings)> {
    let models = [simulate::<Counter>, simulate::<Queue>, simulate::<Bank>];
    (0..10).flat_map(move |seed| models.map(|simulate| (seed, simulate(seed, bug))))
}

#[test]
fn unknown_outcomes_cause_no_false_alarm() {
    for (seed, found) in simulate_all(None) {
        assert!(!found.has_violations() && found.unknown > 0, "seed {seed}: {found:?}");
    }
}

#[test]
fn one_forgotten_write_is_found() {
    for (seed, found) in simulate_all(Some(Bug::Forgets)) {
        assert!(found.lost > 0, "seed {seed}: {found:?}");
    }
}

#[test]
fn one_repeated_write_is_found() {
    for (seed, found) in simulate_all(Some(Bug::Repeats)) {
        assert!(found.duplicated > 0, "seed {seed}: {found:?}");
    }
}

#[test]
fn one_write_after_its_unknown_is_found() {
    for simulate in [simulate::<Counter>, simulate::<Bank>] {
        let found = simulate(0, Some(Bug::Delays));
        assert!(found.duplicated > 0, "{found:?}");
    }
}

fn reply<M: Model>(model: &mut M, operation: M::Operation, reply: &str) -> Option<Anomaly> {
    assert!(!matches!(tokens(reply.as_bytes()).next(), None | Some(Token::Error(_))));
    let checked = model.complete(operation, "k", Outcome::Reply(reply.as_bytes()));
    checked.err().map(|violation| violation.anomaly)
}

#[test]
fn concurrent_increments_must_return_different_values() {
    let mut counter = Counter::default();
    let both = [counter.begin_increment(), counter.begin_increment()];
    assert_eq!(both.map(|one| reply(&mut counter, one, ":1\r\n")), [None, Some(Anomaly::Lost)]);
}

#[test]
fn an_unknown_increment_must_stay_once_it_was_read() {
    let mut counter = Counter::default();
    let increment = counter.begin_increment();
    counter.complete(increment, "k", Outcome::Unknown).unwrap();
    let found = [":0\r\n", ":1\r\n", ":0\r\n"].map(|value| {
        let read = counter.begin_read();
        reply(&mut counter, read, value)
    });
    assert_eq!(found, [None, None, Some(Anomaly::Lost)]);
}

/// Pushes three elements, and then pops these; `?` has an unknown outcome, and `-` finds none.
fn pop(elements: &str) -> (Vec<Anomaly>, u64, u64) {
    let (mut queue, mut anomalies, mut found) = (Queue::default(), Vec::new(), Findings::default());
    for _ in 0..3 {
        let push = queue.begin(0);
        reply(&mut queue, push, ":1\r\n");
    }
    for element in elements.chars() {
        let pop = queue.begin_read();
        if element == '?' {
            queue.complete(pop, "k", Outcome::Unknown).unwrap();
        } else {
            let popped = bulk_reply((element != '-').then(|| format!("k={element}")));
            anomalies.extend(reply(&mut queue, pop, &popped));
        }
    }
    queue.finish("k", &mut found);
    (anomalies, found.lost, found.unchecked)
}

#[test]
fn an_unknown_pop_excuses_one_element_that_was_not_yet_missing() {
    assert_eq!(pop("?12-"), (vec![], 0, 1));
    assert_eq!(pop("?2-"), (vec![], 1, 1));
    assert_eq!(pop("12?-"), (vec![], 1, 0));
}

#[test]
fn a_late_element_is_reordered_and_not_lost() {
    for order in ["102-", "01-2-"] {
        assert_eq!(pop(order), (vec![Anomaly::Reordered], 0, 0));
    }
}

#[test]
fn an_element_that_was_never_pushed_is_corrupt() {
    assert_eq!(pop("0123x-"), (vec![Anomaly::Corrupt; 2], 0, 0));
}
