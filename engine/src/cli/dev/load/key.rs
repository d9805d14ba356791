//! Detects the lost writes of a key that has only one writer.

/// Maximum number of writes with an unknown outcome that are remembered for one key.
const UNKNOWN_WRITES_MAX: usize = 64;

/// The value of a key. The default stands for a missing key, or another program's value.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Value {
    /// One more than in the value that it replaces.
    visits: u64,
    /// Differs in each write, so that a late write can be told from a lost one.
    write: u64,
}

/// What the writer knows about a key.
#[derive(Debug, Clone, Default)]
pub(super) struct Key {
    /// The value that was acknowledged or read last; `None` before the first acknowledged write.
    current: Option<Value>,
    /// Writes with an unknown outcome. Each may take effect once, even after later writes.
    unknown: Vec<Value>,
    /// The number of writes that were sent.
    writes: u64,
    /// The writes up to this number of visits are not counted as lost again.
    visits_counted: u64,
}

impl Value {
    pub(super) fn encode(self) -> String {
        format!(r#"{{"visits":{},"write":{}}}"#, self.visits, self.write)
    }

    pub(super) fn decode(bytes: &[u8]) -> Self {
        let json: serde_json::Value = serde_json::from_slice(bytes).unwrap_or_default();
        let field = |name: &str| json[name].as_u64().unwrap_or(0);
        Self { visits: field("visits"), write: field("write") }
    }
}

impl Key {
    /// Whether a write was acknowledged, so that there is something to check.
    pub(super) fn is_written(&self) -> bool {
        self.current.is_some()
    }

    /// The value for the next write.
    pub(super) fn next_value(&mut self) -> Value {
        self.writes += 1;
        let visits = self.current.unwrap_or_default().visits.saturating_add(1);
        Value { visits, write: self.writes }
    }

    /// Records an acknowledged write that has replaced `previous`, and returns the number of lost
    /// writes. Without `previous`, each write would hide the loss of the one before.
    pub(super) fn on_acknowledged(&mut self, value: Value, previous: Value) -> u64 {
        let lost = self.on_read(previous);
        self.current = Some(value);
        self.visits_counted = self.visits_counted.min(value.visits - 1);
        lost
    }

    /// Records a write that may or may not take effect.
    pub(super) fn on_unknown(&mut self, value: Value) {
        self.unknown.insert(0, value);
        self.unknown.truncate(UNKNOWN_WRITES_MAX);
    }

    /// Records a read, and returns how many acknowledged writes it shows to be lost.
    pub(super) fn on_read(&mut self, found: Value) -> u64 {
        let Some(expected) = self.current.filter(|it| *it != found) else { return 0 };
        self.current = Some(found);
        if let Some(at) = self.unknown.iter().position(|it| *it == found) {
            self.unknown.remove(at);
            return 0;
        }
        let lost = expected.visits.saturating_sub(found.visits.max(self.visits_counted));
        self.visits_counted = expected.visits;
        lost.max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Writes `count` times to a correct store.
    fn write(key: &mut Key, count: usize) -> Vec<Value> {
        let write_once = |_| {
            let (previous, value) = (key.current.unwrap_or_default(), key.next_value());
            assert_eq!(key.on_acknowledged(value, previous), 0);
            value
        };
        (0..count).map(write_once).collect()
    }

    #[test]
    fn a_read_counts_each_lost_write_once() {
        let mut key = Key::default();
        let values = write(&mut key, 5);
        assert_eq!([4, 1, 1].map(|at| key.on_read(values[at])), [0, 3, 0]);
        write(&mut key, 1);
        assert_eq!(key.on_read(values[1]), 1);
    }

    #[test]
    fn a_write_does_not_hide_a_loss() {
        let mut key = Key::default();
        write(&mut key, 3);
        let value = key.next_value();
        assert_eq!(key.on_acknowledged(value, Value::default()), 3);
        write(&mut key, 1);
        assert_eq!(key.on_read(Value::default()), 2);
    }

    #[test]
    fn an_unknown_write_may_take_effect_late_but_only_once() {
        let mut key = Key::default();
        let first = write(&mut key, 1)[0];
        let unknown = key.next_value();
        key.on_unknown(unknown);
        assert_eq!(key.on_read(first), 0);
        write(&mut key, 2);
        assert_eq!(key.on_read(unknown), 0);
        write(&mut key, 1);
        assert_eq!(key.on_read(unknown), 1);
    }

    #[test]
    fn an_unknown_write_excuses_no_other_value() {
        let mut key = Key::default();
        let values = write(&mut key, 2);
        let unknown = key.next_value();
        key.on_unknown(unknown);
        assert_eq!(key.on_read(values[0]), 1);
    }

    #[test]
    fn a_value_from_before_the_load_is_no_loss() {
        let (mut key, old) = (Key::default(), Value::decode(br#"{"visits":7,"write":9}"#));
        assert_eq!(Value::decode(old.encode().as_bytes()), Value { visits: 7, write: 9 });
        let value = key.next_value();
        assert_eq!(key.on_read(old) + key.on_acknowledged(value, old), 0);
    }
}
