//! A shard's lease on its catalog. No change of the libraries takes effect while a lease is valid.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use piccolo_schema::time::Moment;

use super::catalog::Catalog;
use super::message::{Message, Poll, Update};

/// About as long as a failover of the libraries' slot, which then hardly delays a function.
pub(super) const LEASE: Duration = Duration::from_millis(1500);
const RENEWAL_INTERVAL: Duration = Duration::from_millis(200);
/// The time between polls while commands wait: a little less than the shard's tick.
const RETRY_INTERVAL: Duration = Duration::from_millis(40);
/// How long a shard renews a lease that it does not use.
const UNUSED_TIME_MAX: Duration = Duration::from_mins(1);
/// How long commands wait for a lease: less than the timeout of a forwarded request.
const WAIT_MAX: Duration = Duration::from_millis(4500);

/// The error for [`NoLease::TimedOut`].
pub const NO_LEASE_ERROR: &str = "CLUSTERDOWN a node cannot confirm its function libraries with \
    the leader of slot 0. Nothing was changed; see `piccolo status`.";

/// Why a catalog cannot be used now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NoLease {
    /// The shard is asking for a lease.
    Pending,
    /// The shard has asked for too long. Commands fail until it gets a lease.
    TimedOut,
}

/// The catalog of one shard, which its tasks share. The mutex is never contended: it merely lets
/// the shard move between threads.
#[derive(Clone, Debug, Default)]
pub struct SharedCatalog(Arc<Mutex<LeasedCatalog>>);

impl SharedCatalog {
    /// Borrows the catalog.
    pub fn lock(&self) -> MutexGuard<'_, LeasedCatalog> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A catalog with its lease.
#[derive(Debug, Default)]
pub struct LeasedCatalog {
    catalog: Catalog,
    valid_until: Moment,
    /// See [`Poll::epoch`].
    epoch: u64,
    /// When the last poll was sent; `None` if the next one is due at once.
    polled_at: Option<Moment>,
    used_at: Option<Moment>,
    /// Since when commands have waited for a lease.
    awaited_since: Option<Moment>,
}

impl LeasedCatalog {
    /// The catalog, if it is known to be current at `now`.
    ///
    /// # Errors
    ///
    /// If the shard has no lease. It then asks for one.
    #[inline]
    pub fn current(&mut self, now: Moment) -> Result<&Catalog, NoLease> {
        self.used_at = Some(now);
        if now < self.valid_until {
            return Ok(&self.catalog);
        }
        let waited = now.since(*self.awaited_since.get_or_insert(now));
        Err(if waited < WAIT_MAX { NoLease::Pending } else { NoLease::TimedOut })
    }

    /// The catalog, which may be outdated.
    pub fn last_known(&self) -> &Catalog {
        &self.catalog
    }

    /// Gives up the lease. The next lease covers every change that has been stored by now.
    pub fn release(&mut self) {
        (self.epoch, self.valid_until, self.polled_at) = (self.epoch + 1, Moment(0), None);
    }

    /// The poll to send now, if one is due.
    pub fn take_poll(&mut self, now: Moment) -> Option<Message> {
        if now.since(self.used_at?) > UNUSED_TIME_MAX && self.polled_at.is_some() {
            (self.used_at, self.awaited_since) = (None, None);
            self.release();
            return None;
        }
        let interval = if now < self.valid_until { RENEWAL_INTERVAL } else { RETRY_INTERVAL };
        self.polled_at.is_none_or(|at| now.since(at) >= interval).then(|| {
            self.polled_at = Some(now);
            Message::Poll(Poll { epoch: self.epoch, sent_at: now, version: self.catalog.version })
        })
    }

    /// Handles a grant, unless it is void or older than the last one.
    pub fn on_grant(&mut self, poll: Poll, update: &Update, now: Moment) {
        let valid_until = poll.sent_at + LEASE;
        if poll.epoch == self.epoch
            && valid_until > self.valid_until
            && self.catalog.apply(update).is_some()
        {
            self.valid_until = valid_until;
            self.awaited_since.take_if(|_| now < valid_until);
        }
    }

    /// Gives up the lease of `epoch`. The next poll tells the leader.
    pub fn on_revoke(&mut self, epoch: u64, now: Moment) {
        if epoch == self.epoch {
            self.release();
        }
        self.used_at.get_or_insert(now);
    }
}
