//! The trace of a scenario for the player: its lines, its messages and each change of state.
//!
//! `docs/player/trace.d.ts` defines the format.

use std::time::Duration;

use piccolo_schema::time::Moment;
use serde_json::{Map, Value, json};

use super::language::Line;
use super::observer::Observer;
use super::snapshot;
use super::transcript::Arrow;
use crate::world::World;

const FORMAT: u32 = 1;
/// Probing all slots after every event would take most of a run's time.
const RING_INTERVAL: Duration = Duration::from_millis(3);

#[derive(Debug, Default)]
pub(super) struct Recording {
    /// When the cluster had formed. Nothing is recorded before.
    began_at: Option<Moment>,
    events: Vec<Value>,
    state: Map<String, Value>,
    ring_recorded_at: Moment,
}

impl Recording {
    pub(super) fn begin(&mut self, now: Moment) {
        self.began_at = Some(now);
    }

    fn push(&mut self, now: Moment, kind: &str, content: Value) {
        if let Some(began_at) = self.began_at {
            let mut event = json!({ "micros": now.since(began_at).as_micros() });
            event[kind] = content;
            self.events.push(event);
        }
    }

    pub(super) fn line(&mut self, now: Moment, line: &Line) {
        self.push(now, "line", json!({ "number": line.number, "text": line.text }));
    }

    pub(super) fn message(&mut self, now: Moment, arrow: Arrow, text: &str) {
        let (from, to) = (arrow.from.to_string(), arrow.to.to_string());
        let message = json!({ "from": from, "to": to, "text": text, "blocked": arrow.is_blocked });
        self.push(now, "message", message);
    }

    /// Records the parts of the state that have changed. The ring may lag, unless `is_exact`.
    pub(super) fn state(&mut self, world: &World, observer: &Observer, is_exact: bool) {
        let (Some(began_at), now) = (self.began_at, world.time.now) else { return };
        let keys = snapshot::keys(world, observer, began_at);
        // The counts of slots must agree with a watched key's new leader.
        let is_exact = is_exact || self.state.get("keys") != Some(&keys);
        let mut parts = vec![
            ("nodes", snapshot::nodes(world)),
            ("cuts", snapshot::cuts(world)),
            ("views", snapshot::views(world, &observer.names)),
            ("keys", keys),
        ];
        if is_exact || now.since(self.ring_recorded_at) >= RING_INTERVAL {
            self.ring_recorded_at = now;
            parts.extend(snapshot::ring(world, &observer.names));
        }
        let changed = parts.into_iter().filter(|(name, part)| self.state.get(*name) != Some(part));
        let changed: Map<_, _> = changed.map(|(name, part)| (name.to_owned(), part)).collect();
        if !changed.is_empty() {
            self.state.extend(changed.clone());
            self.push(now, "state", changed.into());
        }
    }

    /// `failure` is the number of the line that has failed, and the cause.
    pub(super) fn to_json(&self, source: &[String], failure: Option<(usize, &str)>) -> String {
        let failure = failure.map(|(line, cause)| json!({ "line": line, "cause": cause }));
        json!({ "format": FORMAT, "source": source, "failure": failure, "events": self.events })
            .to_string()
    }
}
