//! Clients that cache counters with CLIENT TRACKING, and the client that changes the counters.

use super::checks::Fate;
use super::checks::staleness::Cached;
use super::clients::{Request, Role};
use crate::reply::Value;
use crate::world::World;

pub(super) const COUNTERS: [&str; 3] = ["counter0", "counter1", "counter2"];

/// Reads a key that it does not declare.
const READ_BY_SCRIPT: &str = "EVAL_RO return(redis.call('get',ARGV[1])) 0";

/// How a cache gets its invalidations.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum CacheMode {
    Default,
    Broadcast,
    Redirect,
}

/// A command of a cache or of the writer.
#[derive(Clone, Copy, Debug)]
pub(crate) enum CacheRequest {
    /// CLIENT TRACKING, or the SUBSCRIBE of a REDIRECT's target.
    Track,
    Get(&'static str),
    Increment(&'static str),
}

impl World {
    pub(super) fn change_counter(&mut self, index: usize) {
        let key = self.pick(&COUNTERS);
        self.send(index, &format!("INCR {key}"), Request::Cache(CacheRequest::Increment(key)));
    }

    pub(super) fn subscribe_to_invalidations(&mut self, index: usize) {
        if !self.connection(index).is_tracking {
            self.send(index, "SUBSCRIBE __redis__:invalidate", Request::Cache(CacheRequest::Track));
        }
    }

    /// Turns tracking on, or reads the counters that are not cached.
    pub(super) fn fill_cache(&mut self, index: usize, mode: CacheMode) {
        if self.connection(index).is_tracking {
            for key in COUNTERS {
                if !self.connection(index).cache.contains_key(key) {
                    let by_script = self.messaging.uses_scripts && key == COUNTERS[0];
                    let read = if by_script { READ_BY_SCRIPT } else { "GET" };
                    let request = Request::Cache(CacheRequest::Get(key));
                    self.send(index, &format!("{read} {key}"), request);
                }
            }
            return;
        }
        let options = match mode {
            CacheMode::Default => String::new(),
            CacheMode::Broadcast => " BCAST PREFIX counter".to_owned(),
            CacheMode::Redirect => {
                format!(" REDIRECT {}", self.connection(index - 1).client_id.unwrap_or_default())
            }
        };
        let request = Request::Cache(CacheRequest::Track);
        self.send(index, &format!("CLIENT TRACKING ON{options}"), request);
    }

    pub(super) fn on_cache_reply(
        &mut self,
        index: usize,
        request: CacheRequest,
        fate: Fate,
        reply: &Value,
    ) {
        let (value, now) = (reply.number().unwrap_or(0), self.time.now);
        match request {
            _ if fate != Fate::Acknowledged || self.connection(index).is_closing => {}
            CacheRequest::Track => self.connection(index).is_tracking = true,
            CacheRequest::Get(key) => {
                _ = self.connection(index).cache.insert(key, Cached { value, since: now });
            }
            CacheRequest::Increment(key) => self.messaging.counters.on_written(key, value, now),
        }
    }

    /// Drops these keys from a cache; all keys if there are none.
    pub(super) fn on_invalidation(&mut self, index: usize, keys: &[&str]) {
        let is_invalid = |key: &&str| keys.is_empty() || keys.contains(key);
        let is_redirected = self.messaging.all[index].role == Role::RedirectTarget;
        let index = index + usize::from(is_redirected);
        let Some(connection) = &mut self.messaging.all[index].connection else { return };
        // The network does not keep the order between two connections, so the reply may be stale.
        for request in connection.requests.iter_mut().filter(|_| is_redirected) {
            if matches!(request, Request::Cache(CacheRequest::Get(key)) if is_invalid(key)) {
                *request = Request::Other;
            }
        }
        for key in COUNTERS.into_iter().filter(is_invalid) {
            self.check_cached(index, key);
            self.connection(index).cache.remove(key);
        }
    }

    /// A cache is emptied when its connection, or that of its REDIRECT, closes.
    pub(super) fn on_invalidation_path_closed(&mut self, index: usize) {
        self.on_invalidation(index, &[]);
        if self.messaging.all[index].role == Role::RedirectTarget {
            self.connection(index).is_tracking = false;
            self.disconnect(index + 1);
        }
    }

    /// Checks a key if it is cached. A node can invalidate nothing while it does not run.
    pub(super) fn check_cached(&mut self, index: usize, key: &'static str) {
        let connection = self.connection(index);
        let (host, Some(&cached)) = (connection.node.host, connection.cache.get(key)) else {
            return;
        };
        let (host, clients) = (&self.hosts[host], &mut self.messaging);
        let since = cached.since.max(host.paused_until).max(host.stalled_until);
        let before = clients.findings.violations.len();
        clients.counters.check(
            key,
            Cached { since, ..cached },
            self.time.now,
            &mut clients.findings,
        );
        for violation in &mut clients.findings.violations[before..] {
            *violation =
                format!("{violation} in {:?} at host {}", clients.all[index].role, host.index);
        }
    }
}
