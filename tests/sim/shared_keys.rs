//! Keys that several clients write concurrently: the workload, and the histories that are checked
//! for linearizability.

mod kind;
mod queue;

use std::collections::BTreeMap;

use piccolo_schema::ids::Slot;
use piccolo_schema::key_slot::slot_of;

use self::kind::HistoryKind;
use self::queue::QueueCall;
use crate::client::Expected;
use crate::linearizable::{self, Action, Call, CheckError};
use crate::reply::{Value, line};
use crate::timeline::Timeline;
use crate::world::World;

/// A key is replaced after this many writes with an unknown outcome. One without a reply may still
/// take effect at any time, which makes the checker's search more expensive.
const UNKNOWN_MAX: usize = 6;

/// The most clients that read a key as soon as a write to it gets `UNKNOWN`.
const READERS_MAX: usize = 3;

/// The gap between written values, so large that INCR never gets from one to the next.
const VALUE_GAP: i64 = 10_000;

/// The history of one key, or of one element of a collection.
#[derive(Debug, Default)]
struct KeyHistory {
    kind: HistoryKind,
    /// The calls. A refused call is `None`, because it must have had no effect.
    calls: Vec<Option<Call>>,
    /// The number of writes with an unknown outcome.
    unknown: usize,
    /// A recently read value.
    recent_value: i64,
    /// The elements that each LRANGE returned, by call number.
    ranges: BTreeMap<usize, Vec<i64>>,
}

impl KeyHistory {
    /// Records a reply. Returns `None` if the reply is invalid for the call.
    fn record_reply(&mut self, number: usize, reply: &Value, now: u64) -> Option<()> {
        let call = self.calls[number].as_mut()?;
        call.answered = Some((now, self.kind.decode(call.action, reply)?));
        match reply {
            Value::Bulk(Some(_)) => self.recent_value = reply.number()?,
            Value::Array(Some(items)) => {
                self.ranges.insert(number, items.iter().map(Value::number).collect::<Option<_>>()?);
            }
            _ => {}
        }
        Some(())
    }

    /// Checks the history. `Ok(false)` means that it was too concurrent to decide.
    fn check(&self) -> Result<bool, String> {
        if self.kind == HistoryKind::Queue {
            let queue_calls = self.calls.iter().enumerate().filter_map(|(number, call)| {
                Some(QueueCall::new(
                    number,
                    (*call)?,
                    self.ranges.get(&number).map_or(&[], Vec::as_slice),
                ))
            });
            return queue::check(&queue_calls.collect::<Vec<_>>()).map(|()| true);
        }
        let calls: Vec<Call> = self.calls.iter().copied().flatten().collect();
        match linearizable::check(&calls) {
            Ok(()) => Ok(true),
            Err(CheckError::TooConcurrent(_)) => Ok(false),
            Err(error) => Err(format!(
                "not linearizable: {error:?}\n{}",
                linearizable::format_history(&calls, &error)
            )),
        }
    }
}

/// The histories of all shared keys.
#[derive(Debug, Default)]
pub struct SharedKeys {
    /// The [`Call::clock_error_millis`] of new calls.
    pub(crate) clock_error_millis: u64,
    /// Indexed by key number. The newest ones are in use.
    keys: Vec<KeyHistory>,
    /// The numbers of the keys in use.
    active: Vec<usize>,
    /// Keys with a lower number may have lost writes.
    retired: usize,
    /// Whether four of five histories are of lists, or of elements of other collections.
    pub has_collections: bool,
    /// The number of calls that got UNKNOWN, or whose connection closed.
    pub unknown: usize,
    /// The number of calls that were refused without effect.
    pub refused: usize,
}

impl SharedKeys {
    /// The number of calls on all keys.
    pub fn calls(&self) -> usize {
        self.keys.iter().map(|key| key.calls.len()).sum()
    }

    /// The number of calls on collections.
    pub fn calls_on_collections(&self) -> usize {
        self.keys
            .iter()
            .filter(|key| key.kind != HistoryKind::String)
            .map(|key| key.calls.len())
            .sum()
    }

    /// The key in use at an index. It is replaced first if its history has reached a limit.
    fn active_key(&mut self, index: usize) -> usize {
        while self.active.len() <= index {
            let key = self.add();
            self.active.push(key);
        }
        let key = &self.keys[self.active[index]];
        if key.calls.len() >= key.kind.calls_max() || key.unknown >= UNKNOWN_MAX {
            self.active[index] = self.add();
        }
        self.active[index]
    }

    fn add(&mut self) -> usize {
        let number = self.keys.len();
        let kind = if self.has_collections {
            HistoryKind::ALL[number % HistoryKind::ALL.len()]
        } else {
            HistoryKind::String
        };
        self.keys.push(KeyHistory { kind, ..KeyHistory::default() });
        number
    }

    /// Generates a client's next call on one of `keys` keys. Returns the command and the expected
    /// reply. The calls of one `connection` are executed in the order sent.
    pub fn next_call(
        &mut self,
        time: &mut Timeline,
        connection: usize,
        keys: usize,
        is_read_only: bool,
    ) -> (Vec<u8>, Expected) {
        let key = self.active_key(time.random_below(keys));
        let history = &self.keys[key];
        let action = if is_read_only {
            Action::Get
        } else {
            history.kind.random_action(
                time,
                (history.calls.len() as i64 + 1) * VALUE_GAP,
                history.recent_value,
            )
        };
        let (words, expected) = self.record_call(key, connection, action, time.now.0);
        (line(&words), expected)
    }

    /// Records the invocation of a call on a client's connection, and encodes it.
    fn record_call(
        &mut self,
        key: usize,
        connection: usize,
        action: Action,
        now: u64,
    ) -> (String, Expected) {
        let KeyHistory { kind, calls, .. } = &mut self.keys[key];
        calls.push(Some(Call {
            connection: Some(connection as u64),
            action,
            invoked: now,
            answered: None,
            unknown_at: None,
            clock_error_millis: self.clock_error_millis,
        }));
        (kind.encode(key, action), Expected::Shared(key, calls.len() - 1))
    }

    /// Records that the outcome of a call will never be known.
    pub fn record_unknown(&mut self, key: usize, call: usize) {
        self.unknown += 1;
        let writes = |call: &Call| !call.action.is_read_only();
        self.keys[key].unknown +=
            usize::from(self.keys[key].calls[call].as_ref().is_some_and(writes));
    }

    /// Records a reply. Returns an error message if the reply is invalid for the call.
    pub fn record_reply(
        &mut self,
        key: usize,
        call: usize,
        value: &Value,
        now: u64,
    ) -> Option<String> {
        let recorded = match value {
            Value::Error(text) if text.starts_with("UNKNOWN ") => {
                self.record_unknown(key, call);
                if key >= self.retired {
                    self.keys[key].calls[call].as_mut()?.unknown_at = Some(now);
                }
                return None;
            }
            Value::Error(text) if is_refusal(text) => {
                self.refused += 1;
                self.keys[key].calls[call] = None;
                return None;
            }
            _ => self.keys[key].record_reply(call, value, now),
        };
        recorded.is_none().then(|| format!("{value:?} in reply to a call on a shared key"))
    }

    /// Checks the history of each key. Returns how many were too concurrent to decide.
    ///
    /// # Errors
    ///
    /// The first history that is not linearizable.
    pub fn check(&self) -> Result<usize, String> {
        let mut undecided = 0;
        for (number, key) in self.keys.iter().enumerate() {
            let is_decided = key.check().map_err(|details| {
                let name = key.kind.key(number);
                format!(
                    "{:?} {number}, in {name} of slot {}: {details}",
                    key.kind,
                    self.slot(number)
                )
            })?;
            undecided += usize::from(!is_decided);
        }
        Ok(undecided)
    }

    /// Replaces all keys in use with new ones.
    pub fn retire(&mut self) {
        self.active.clear();
        self.retired = self.keys.len();
    }

    /// The slots of the keys in use.
    pub fn slots(&self) -> Vec<Slot> {
        self.active.iter().map(|key| self.slot(*key)).collect()
    }

    pub(crate) fn slot(&self, key: usize) -> Slot {
        slot_of(self.keys[key].kind.key(key).as_bytes())
    }

    /// The number of keys so far.
    pub fn keys(&self) -> usize {
        self.keys.len()
    }
}

/// Whether an error guarantees that the command had no effect.
pub(crate) fn is_refusal(text: &str) -> bool {
    let has_refusal_code = text.starts_with("CLUSTERDOWN ")
        || text.starts_with("BUSY ")
        || text.starts_with("MISCONF ");
    has_refusal_code && text.contains("Nothing was changed")
        || text.starts_with("LOADING ")
        || text.starts_with("OOM ")
}

/// Generates a client's next command on a shared key.
pub fn next_command(world: &mut World, client: usize) -> (Vec<u8>, Expected) {
    let World { clients, shared_keys, time, .. } = world;
    let (key_count, is_read_only) =
        (clients[client].shared_key_count, clients[client].is_read_only);
    let (bytes, op) = shared_keys.next_call(time, client, key_count, is_read_only);
    if let Expected::Shared(key, call) = op
        && let Some(Call { action: Action::Set(..) | Action::Increment, .. }) =
            shared_keys.keys[key].calls[call]
    {
        let slot = shared_keys.slot(key);
        world.record_write((key, call), slot);
    }
    (bytes, op)
}

impl World {
    /// Adds `count` clients that share `keys` keys. Their pipelines are short, or the histories
    /// would be too concurrent to check.
    pub fn add_shared_key_clients(&mut self, count: usize, hosts: &[usize], keys: usize) {
        for _ in 0..count {
            let mut workload = crate::traffic::random_workload(&mut self.time, 0);
            workload.pipeline_depth = [1, 1, 1, 2][self.time.random_below(4)];
            let client = self.add_client(hosts, workload);
            self.clients[client].shared_key_count = keys;
        }
    }

    /// If a call has just got `UNKNOWN`, makes idle clients read its key, each through its node.
    pub(crate) fn read_if_unknown(&mut self, key: usize, call: usize) {
        let Some(Call { unknown_at: Some(at), .. }) = self.shared_keys.keys[key].calls[call] else {
            return;
        };
        let idle = (0..self.clients.len()).filter(|index| {
            let client = &self.clients[*index];
            client.shared_key_count > 0 && client.workload.is_active && client.is_idle()
        });
        for reader in idle.take(READERS_MAX).collect::<Vec<_>>() {
            // Calls at equal times would overlap.
            let read = self.shared_keys.record_call(key, reader, Action::Get, at + 1);
            self.send_pipeline_now(reader, vec![read]);
        }
    }

    /// Adds a client that reads every shared key that is not retired, and returns its index.
    pub(crate) fn start_reading_shared_keys(&mut self, host: usize) -> usize {
        let reader = self.add_scripted_client(host);
        for key in self.shared_keys.retired..self.shared_keys.keys() {
            let (words, expected) =
                self.shared_keys.record_call(key, reader, Action::Get, self.time.now.0);
            self.clients[reader].script.push_back((line(&words), expected));
        }
        self.schedule_client(reader, 0);
        reader
    }

    /// Reads every shared key that is not retired at every running host. Each read must succeed.
    /// The workload must be stopped.
    pub fn read_shared_keys(&mut self) {
        let (unknown, refused) = (self.shared_keys.unknown, self.shared_keys.refused);
        for host in self.running() {
            self.start_reading_shared_keys(host);
        }
        self.drain_clients();
        let after = (self.shared_keys.unknown, self.shared_keys.refused);
        assert_eq!(after, (unknown, refused), "not all is answered\n{}", self.describe());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(text: &str) -> Value {
        Value::Error(text.to_owned())
    }

    #[test]
    fn a_refused_write_must_have_no_effect_but_an_unknown_one_may() {
        let run = |reply: &Value| {
            let mut shared_keys = SharedKeys::default();
            let key = shared_keys.active_key(0);
            shared_keys.record_call(key, 0, Action::Set(7, None), 1);
            assert_eq!(shared_keys.record_reply(key, 0, reply, 2), None);
            shared_keys.record_call(key, 0, Action::Get, 3);
            assert_eq!(
                shared_keys.record_reply(key, 1, &Value::Bulk(Some(b"7".to_vec())), 4),
                None
            );
            shared_keys.check()
        };
        assert_eq!(run(&Value::Status("OK".into())), Ok(0));
        assert_eq!(run(&error("UNKNOWN this write")), Ok(0));
        assert!(run(&error("CLUSTERDOWN no leader. Nothing was changed; try again.")).is_err());
    }

    #[test]
    fn a_write_may_not_follow_its_unknown() {
        let mut shared_keys = SharedKeys::default();
        let key = shared_keys.active_key(0);
        let calls = [
            (Action::Increment, error("UNKNOWN this write")),
            (Action::Get, Value::Bulk(None)),
            (Action::Increment, Value::Integer(2)),
        ];
        for (call, (action, reply)) in calls.iter().enumerate() {
            shared_keys.record_call(key, call, *action, call as u64);
            assert_eq!(shared_keys.record_reply(key, call, reply, call as u64), None);
        }
        assert!(shared_keys.check().is_err());
    }

    #[test]
    fn an_unexpected_error_reply_is_a_violation() {
        let mut shared_keys = SharedKeys::default();
        let key = shared_keys.active_key(0);
        shared_keys.record_call(key, 0, Action::Increment, 1);
        for text in ["ERR value is not an integer", "CLUSTERDOWN", "MOVED 1 10.0.0.1:7382"] {
            assert!(shared_keys.record_reply(key, 0, &error(text), 2).is_some(), "{text}");
        }
    }
}
