//! DNS resolution of seed names, in a separate thread because the OS resolver may block for long.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use crossbeam_queue::ArrayQueue;
use piccolo_schema::time::Moment;
use piccolo_text::log_limiter::LogLimiter;
use tracing::Level;

use crate::io::thread_waker::ThreadWaker;

/// Interval between two lookups while the node waits for its seeds.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The result of resolving one name.
type LookupResult = io::Result<Vec<SocketAddr>>;

/// Resolves a fixed list of names on demand.
#[derive(Debug)]
pub(super) struct Resolver {
    /// The seeds of `--join` as `HOST:PORT`, with host names or IP addresses.
    seed_names: Arc<[String]>,
    /// The latest finished lookup, until it is taken: one answer for each name, in order.
    answers: Arc<ArrayQueue<Vec<LookupResult>>>,
    is_resolving: Arc<AtomicBool>,
    reactor_waker: Arc<ThreadWaker>,
    unresolved: UnresolvedNames,
    /// The earliest time at which `retry_if_due` starts another lookup.
    retry_at: Moment,
}

/// The names whose last lookup failed, each with a log rate limit: a node without a cluster retries
/// every second, which is too often to log.
#[derive(Debug, Default)]
struct UnresolvedNames(BTreeMap<String, LogLimiter>);

impl Resolver {
    pub(super) fn new(names: Vec<String>, reactor_waker: Arc<ThreadWaker>) -> Self {
        let answers = Arc::new(ArrayQueue::new(1));
        let (is_resolving, unresolved) = (Arc::default(), UnresolvedNames::default());
        Self {
            seed_names: names.into(),
            answers,
            is_resolving,
            reactor_waker,
            unresolved,
            retry_at: Moment(0),
        }
    }

    /// The seeds that are IP addresses and need no lookup.
    pub(super) fn literal_addresses(&self) -> Vec<SocketAddr> {
        self.seed_names.iter().filter_map(|name| name.parse().ok()).collect()
    }

    /// Starts resolving in a new thread, unless a lookup is in progress; if all seeds are IP
    /// addresses, the result is ready at once. Wakes the reactor for `take_resolved_seeds`.
    pub(super) fn start_lookup(&self) {
        if self.seed_names.iter().all(|name| name.parse::<SocketAddr>().is_ok()) {
            let literal_addresses =
                self.literal_addresses().into_iter().map(|address| Ok(vec![address]));
            drop(self.answers.force_push(literal_addresses.collect()));
            return self.reactor_waker.wake();
        }
        if self.is_resolving.swap(true, Relaxed) {
            return;
        }
        let (names, answers) = (self.seed_names.clone(), self.answers.clone());
        let (is_resolving, reactor_waker) = (self.is_resolving.clone(), self.reactor_waker.clone());
        let spawned = std::thread::Builder::new().name("resolver".into()).spawn(move || {
            let resolve = |name: &String| name.to_socket_addrs().map(Iterator::collect);
            drop(answers.force_push(names.iter().map(resolve).collect()));
            is_resolving.store(false, Relaxed);
            reactor_waker.wake();
        });
        if let Err(error) = spawned {
            self.is_resolving.store(false, Relaxed);
            tracing::warn!("cannot start a thread to resolve the seeds: {error}");
        }
    }

    /// Starts resolving again if the retry interval has passed.
    pub(super) fn retry_if_due(&mut self, now: Moment) {
        if now >= self.retry_at {
            self.retry_at = now + RETRY_INTERVAL;
            self.start_lookup();
        }
    }

    /// Takes the result of a finished lookup, if any. Logs names that could not be resolved.
    pub(super) fn take_resolved_seeds(&mut self, now: Moment) -> Option<Vec<SocketAddr>> {
        let answers = self.answers.pop()?;
        for (name, answer) in self.seed_names.iter().zip(&answers) {
            match self.unresolved.record_lookup_result(now, name, answer) {
                Some((Level::INFO, text)) => tracing::info!("{text}"),
                Some((_, text)) => tracing::warn!("{text}"),
                None => {}
            }
        }
        Some(answers.into_iter().flatten().flatten().collect())
    }
}

impl UnresolvedNames {
    /// Records a lookup result, and returns the line to log: a failure once a minute per name, and
    /// a success only after a failure.
    fn record_lookup_result(
        &mut self,
        now: Moment,
        name: &str,
        answer: &LookupResult,
    ) -> Option<(Level, String)> {
        match answer {
            Ok(addresses) => self.0.remove(name).map(|_| {
                let addresses: Vec<_> = addresses.iter().map(ToString::to_string).collect();
                (Level::INFO, format!("the seed {name} is resolved now: {}", addresses.join(", ")))
            }),
            Err(error) => self.0.entry(name.into()).or_default().allow(now).then(|| {
                let text = format!(
                    "the seed {name} of --join cannot be resolved: {error} (retrying; logged once \
                     a minute)"
                );
                (Level::WARN, text)
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_lookup_is_logged_at_once_then_every_minute_and_on_recovery() {
        let (mut unresolved, start) = (UnresolvedNames::default(), Moment(9));
        let failed = || LookupResult::Err(io::Error::other("no such host"));
        let mut at = |second, answer: LookupResult| {
            unresolved.record_lookup_result(start + Duration::from_secs(second), "a:1", &answer)
        };
        let logged: Vec<u64> = (0..130).filter(|second| at(*second, failed()).is_some()).collect();
        assert_eq!(logged, [0, 60, 120]);
        let found = || Ok(vec!["10.0.0.1:1".parse().unwrap()]);
        let (level, text) = at(130, found()).unwrap();
        assert_eq!(
            (level, text.as_str()),
            (Level::INFO, "the seed a:1 is resolved now: 10.0.0.1:1")
        );
        assert_eq!(at(131, found()), None);
        let (level, text) = at(132, failed()).unwrap();
        assert!(level == Level::WARN && text.contains("no such host"), "lost again: {text}");
    }

    #[test]
    fn one_name_does_not_hide_another() {
        let mut unresolved = UnresolvedNames::default();
        let mut fails = |name| {
            unresolved.record_lookup_result(Moment(0), name, &Err(io::Error::other("x"))).is_some()
        };
        assert!(fails("a:1") && fails("b:1") && !fails("a:1"));
    }
}
