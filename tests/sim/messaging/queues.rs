//! Producers, waiters, and the client that unblocks waiters.

use std::time::Duration;

use super::checks::Fate;
use super::checks::elements::{Effect, Wait, check_null};
use super::clients::{Request, Role};
use crate::reply::Value;
use crate::world::World;

/// The first two share a slot with [`MOVED`]; all other keys have a slot each.
pub(super) const LISTS: [&str; 4] = ["{a}list0", "{a}list1", "list2", "list3"];
pub(super) const SORTED_SETS: [&str; 2] = ["zset0", "zset1"];
/// Each has the consumer group `group`, whose entries stay pending.
pub(super) const STREAMS: [&str; 2] = ["stream0", "stream1"];
/// The destination of BLMOVE, whose source is the first list.
pub(super) const MOVED: &str = "{a}moved";

/// Runs the command in its arguments. Such scripts compete for their first key, and form batches.
const COUNTED: &str = "redis.call('INCR',KEYS[1])return(redis.call(unpack(ARGV)))";

/// The elements in a reply. The text of element 7 is `#7`.
pub(crate) fn elements_in(reply: &Value) -> Vec<usize> {
    reply.words().iter().filter_map(|word| word.strip_prefix('#')?.parse().ok()).collect()
}

impl World {
    pub(super) fn produce(&mut self, index: usize) {
        let key = self.pick(&[&LISTS[..], &SORTED_SETS, &STREAMS].concat());
        let count = self.pick(&[1, 1, 1, 3]);
        if self.messaging.uses_scripts && self.time.chance(0.7) {
            // A pipeline forms a batch, between whose members blocked clients pop.
            for _ in 0..self.pick(&[1, 1, 3]) {
                self.push_by_script(index, key, count);
            }
        } else {
            self.push_elements(index, key, count);
        }
    }

    pub(super) fn push_by_script(&mut self, index: usize, key: &'static str, count: usize) {
        let (words, added) = self.push_command(key, count);
        self.send(index, &format!("EVAL {COUNTED} 2 pushes {key} {words}"), Request::Push(added));
    }

    /// Sends one command that adds up to `count` elements.
    pub(super) fn push_elements(&mut self, index: usize, key: &'static str, count: usize) {
        let (words, added) = self.push_command(key, count);
        self.send(index, &words, Request::Push(added));
    }

    fn push_command(&mut self, key: &'static str, count: usize) -> (String, Vec<usize>) {
        let (mut words, prefix, count) = match key {
            _ if STREAMS.contains(&key) => (format!("XADD {key} *"), "field ", 1),
            _ if SORTED_SETS.contains(&key) => (format!("ZADD {key}"), "1 ", count),
            _ => (format!("{} {key}", self.pick(&["LPUSH", "RPUSH"])), "", count),
        };
        let now = self.time.now;
        let added: Vec<usize> = (0..count).map(|_| self.messaging.elements.add(key, now)).collect();
        words.extend(added.iter().map(|element| format!(" {prefix}#{element}")));
        (words, added)
    }

    /// Sends a random blocking command.
    pub(super) fn wait(&mut self, index: usize) {
        let millis = self.pick(&[0, 0, 0, 1, 2, 30, 1000]);
        let (seconds, count) = (millis as f64 / 1000.0, self.pick(&[1, 3]));
        let kind = self.time.random_below(10);
        let mut keys = match kind {
            0..4 => self.pick_keys(&LISTS),
            4..6 => self.pick_keys(&SORTED_SETS),
            _ => self.pick_keys(&STREAMS),
        };
        let (names, key_count) = (keys.join(" "), keys.len());
        let (words, effect, count) = match kind {
            0 | 1 => (format!("BLPOP {names} {seconds}"), Effect::Remove, 1),
            2 => (format!("BRPOP {names} {seconds}"), Effect::Remove, 1),
            4 => (format!("BZPOPMIN {names} {seconds}"), Effect::Remove, 1),
            3 | 5 => {
                let (name, end) = if kind == 3 { ("BLMPOP", "LEFT") } else { ("BZMPOP", "MAX") };
                let words = format!("{name} {seconds} {key_count} {names} {end} COUNT {count}");
                (words, Effect::Remove, count)
            }
            6 => {
                keys = vec![LISTS[0]];
                (format!("BLMOVE {} {MOVED} LEFT RIGHT {seconds}", LISTS[0]), Effect::Claim, 1)
            }
            7 => {
                keys.truncate(1);
                let cursor = self.messaging.cursors.get(keys[0]).filter(|_| self.time.chance(0.8));
                let id = cursor.map_or("$", |(id, _)| id);
                let words = format!("XREAD COUNT {count} BLOCK {millis} STREAMS {} {id}", keys[0]);
                (words, Effect::Read(cursor.map(|(_, element)| *element)), count)
            }
            _ => {
                let (group, ids) = ("GROUP group consumer", " >".repeat(key_count));
                let options = format!("COUNT {count} BLOCK {millis} STREAMS");
                (format!("XREADGROUP {group} {options} {names}{ids}"), Effect::Claim, count)
            }
        };
        let timeout = (millis > 0).then(|| Duration::from_millis(millis));
        let (sent_at, node) = (self.time.now, self.connection(index).node);
        let wait = Wait { keys, effect, count, timeout, sent_at, node };
        self.send(index, &words, Request::Wait(wait));
    }

    /// Up to three different keys, in random order.
    fn pick_keys(&mut self, all: &[&'static str]) -> Vec<&'static str> {
        let mut left = all.to_vec();
        let count = self.pick(&[1, 1, 2, 3]).min(all.len());
        (0..count).map(|_| left.swap_remove(self.time.random_below(left.len()))).collect()
    }

    /// Sends CLIENT UNBLOCK for a random waiter, which is usually at another node.
    pub(super) fn unblock(&mut self, index: usize) {
        let (target, reason) =
            (self.time.random_below(self.messaging.all.len()), self.pick(&["TIMEOUT", "ERROR"]));
        let target = Some(&mut self.messaging.all[target]).filter(|it| it.role == Role::Waiter);
        if let Some(connection) = target.and_then(|client| client.connection.as_mut())
            && let Some(id) = connection.client_id
        {
            connection.may_be_unblocked = true;
            self.send(index, &format!("CLIENT UNBLOCK {id} {reason}"), Request::Other);
        }
    }

    pub(super) fn on_wait_reply(&mut self, index: usize, wait: &Wait, fate: Fate, reply: &Value) {
        let was_unblocked = self.connection(index).may_be_unblocked;
        let (clients, words) = (&mut self.messaging, reply.words());
        match fate {
            Fate::Refused => return clients.findings.count("waiters refused", 1),
            Fate::Unknown => {
                clients.findings.count("waiters told UNKNOWN", 1);
                return clients.elements.on_unanswered(wait);
            }
            Fate::Acknowledged if words.is_empty() => {
                return check_null(wait, self.time.now, was_unblocked, &mut clients.findings);
            }
            Fate::Acknowledged => {}
        }
        let mut elements = elements_in(reply).into_iter();
        for of_key in words.split(|word| wait.keys.contains(word)).filter(|it| !it.is_empty()) {
            let count = of_key.iter().filter(|word| word.starts_with('#')).count();
            let got: Vec<usize> = elements.by_ref().take(count).collect();
            clients.elements.on_delivered(wait, &got, &mut clients.findings);
            if let (Effect::Read(_), [.., id, _, _], Some(last)) = (wait.effect, of_key, got.last())
            {
                clients.cursors.insert(wait.keys[0], ((*id).to_owned(), *last));
            }
        }
    }
}
