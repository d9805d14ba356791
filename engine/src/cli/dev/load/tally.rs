//! What the clients of the load have seen, in numbers and in words.

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_text::plural::count_phrase;

use crate::cli::dev::node;

/// The requests to one node.
#[derive(Debug, Clone, Default)]
pub(super) struct Tally {
    requests: usize,
    /// The number of failed requests, by error code or cause.
    errors: BTreeMap<String, usize>,
    longest_wait: Duration,
}

/// The writes since the load first started, and the outcome of the last read-back.
#[derive(Debug, Clone, Default)]
pub(super) struct Writes {
    pub(super) acknowledged: u64,
    pub(super) lost: u64,
    pub(super) keys_read_back: usize,
    pub(super) keys_unreadable: usize,
}

impl Tally {
    pub(super) fn record(&mut self, wait: Duration, error: Option<&str>) {
        self.requests += 1;
        self.longest_wait = self.longest_wait.max(wait);
        if let Some(kind) = error {
            *self.errors.entry(kind.to_owned()).or_default() += 1;
        }
    }

    fn describe(&self) -> String {
        let kinds = self.errors.iter().map(|(kind, count)| format!("{count} {kind}"));
        let errors = kinds.reduce(|all, kind| format!("{all}, {kind}"));
        let errors = errors.as_deref().unwrap_or("no errors");
        let wait = match self.longest_wait.as_micros().div_ceil(1000) {
            millis @ 0..1000 => format!("{millis} ms"),
            _ => format!("{:.1} s", self.longest_wait.as_secs_f64()),
        };
        let requests = count_phrase(self.requests, "request", "requests");
        format!("{requests}, {errors}, longest wait {wait}")
    }
}

/// One line for all clients, or one for each node if a request failed, and one for the writes.
pub(super) fn report(tallies: &BTreeMap<usize, Tally>, writes: &Writes) -> String {
    let mut lines = Vec::new();
    if tallies.values().any(|tally| !tally.errors.is_empty()) {
        for (&index, tally) in tallies {
            lines.push(format!("Clients of {}: {}", node::name(index), tally.describe()));
        }
    } else if let Some(longest_wait) = tallies.values().map(|tally| tally.longest_wait).max() {
        let requests = tallies.values().map(|tally| tally.requests).sum();
        let all = Tally { requests, longest_wait, ..Tally::default() };
        lines.push(format!("Clients: {}", all.describe()));
    }
    let Writes { acknowledged, lost, keys_read_back, keys_unreadable } = *writes;
    let check = match keys_unreadable {
        0 => format!("({} read back)", count_phrase(keys_read_back, "key", "keys")),
        keys => format!(
            "so far, but {} not be read back",
            count_phrase(keys, "key could", "keys could")
        ),
    };
    lines.push(format!("Acknowledged writes lost: {lost} of {acknowledged} {check}"));
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_are_listed_by_node_only_if_a_request_failed() {
        let mut tallies = BTreeMap::from([(0, Tally::default()), (1, Tally::default())]);
        for (index, tally) in &mut tallies {
            tally.record(Duration::from_millis(3 + *index as u64), None);
        }
        let writes = Writes { acknowledged: 9, lost: 1, keys_read_back: 4, keys_unreadable: 0 };
        assert_eq!(
            report(&tallies, &writes),
            "Clients: 2 requests, no errors, longest wait 4 ms\n\
             Acknowledged writes lost: 1 of 9 (4 keys read back)"
        );
        tallies.get_mut(&1).unwrap().record(Duration::from_secs(5), Some("CLUSTERDOWN"));
        let line = "Clients of node-2: 2 requests, 1 CLUSTERDOWN, longest wait 5.0 s";
        assert_eq!(report(&tallies, &writes).lines().nth(1), Some(line));
    }

    #[test]
    fn an_incomplete_check_says_so() {
        let writes = Writes { acknowledged: 9, keys_unreadable: 4, ..Writes::default() };
        let line = "Acknowledged writes lost: 0 of 9 so far, but 4 keys could not be read back";
        assert_eq!(report(&BTreeMap::new(), &writes), line);
    }
}
