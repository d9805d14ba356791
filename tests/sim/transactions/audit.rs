//! Creates the tokens before the faults, and inspects every key after they have healed.

use std::collections::BTreeSet;

use super::history::{self, Lists, Step};
use super::tokens::Group;
use super::workload::STRING_NAME;
use crate::messaging::elements_in;
use crate::reply::Value;
use crate::world::World;

impl World {
    pub(crate) fn create_tokens(&mut self) {
        for group in Group::ALL {
            for (key, token) in group.keys(&self.transactions.tags).iter().zip(group.tokens()) {
                self.call(&group.create_command(key, token));
            }
        }
    }

    /// Checks the keys and the history, and keeps the first violation of each kind. The clients
    /// must be paused.
    pub(crate) fn audit_transactions(&mut self) {
        self.await_answers("requests are open", |it| !it.requests.is_empty());
        let lists = self.check_tokens().and_then(|()| self.take_lists());
        let (history, findings) = (&self.transactions.history, &mut self.messaging.findings);
        if let Some(lists) = lists {
            history::check(history, &lists, findings);
        }
        for transaction in history {
            findings.count(&format!("{}: {:?}", transaction.command, transaction.fate), 1);
        }
        self.audit_values();
        let findings = &mut self.messaging.findings;
        let mut seen = BTreeSet::new();
        for violation in std::mem::take(&mut findings.violations) {
            let name = violation.split(':').next().unwrap_or_default().to_owned();
            findings.count(&format!("violation: {name}"), 1);
            findings.violations.extend(seen.insert(name).then_some(violation));
        }
    }

    fn check_tokens(&mut self) -> Option<()> {
        for group in Group::ALL {
            let mut found = Vec::new();
            for key in group.keys(&self.transactions.tags) {
                found.extend(self.read_and_overwrite(&key, &group.read_command(&key))?);
            }
            group.check(found, "at the end", &mut self.messaging.findings);
        }
        Some(())
    }

    fn take_lists(&mut self) -> Option<Lists> {
        let steps = self.transactions.history.iter().flat_map(|it| &it.steps);
        let keys: BTreeSet<String> = steps.map(Step::key).map(str::to_owned).collect();
        let take = |key: String| {
            let is_string = key.contains(STRING_NAME);
            let read = if is_string { format!("GET {key}") } else { format!("LRANGE {key} 0 -1") };
            self.read_and_overwrite(&key, &read).map(|elements| (key, elements))
        };
        keys.into_iter().map(take).collect()
    }

    /// Returns the elements of a key. Any failure is a violation, since no lock may be left.
    fn read_and_overwrite(&mut self, key: &str, read: &str) -> Option<Vec<usize>> {
        let mut call = |words: &str| match self.try_call(words) {
            error @ (None | Some(Value::Error(_))) => {
                let violation = format!("unavailable key: {words} got {error:?} after the faults");
                self.messaging.findings.violations.push(violation);
                None
            }
            reply => reply,
        };
        let elements = elements_in(&call(read)?);
        call(&format!("SET {key} audited")).map(|_| elements)
    }
}
