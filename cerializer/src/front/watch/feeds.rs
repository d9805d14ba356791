//! Feeds: one upstream watch for each database that has clients. Each feed has a thread, so that
//! reading every change from every replica delays no request.
//!
//! The session of a user has feeds of its own. They watch only the requested prefix, because the
//! nodes refuse a prefix that the user may not read.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::rc::Rc;
use std::time::Duration;

use piccolo_client::watch::{Notice, Watch};
use piccolo_client::{Database, Error};
use piccolo_schema::kv::Reason;
use tokio::sync::{mpsc, watch};

use super::backlog::Backlog;
use crate::clock::{stopwatch, wall_ms};
use crate::front::metrics::EventMetrics;
use crate::http::problem::{Kind, Problem};
use crate::upstream::answer::is_permission_denied;
use crate::upstream::cluster::Cluster;
use crate::upstream::connector::SessionId;

/// Maximum total size of all backlogs.
const BACKLOG_BYTES_MAX: usize = 32 << 20;

/// Maximum feeds of all sessions. Each has a thread, and polls every node.
const SESSION_FEEDS_MAX: usize = 128;

/// Maximum feeds of one session.
const FEEDS_PER_SESSION_MAX: usize = 32;

/// How long a feed keeps running without clients, in case one reconnects.
const UNUSED_FEED_TIMEOUT: Duration = Duration::from_mins(1);

/// Maximum notices that a feed's thread sends in one batch.
const BATCH_NOTICES_MAX: usize = 512;

/// After this long without a notice the thread sends an empty batch, to find out whether the feed
/// is still in use.
const FEED_IN_USE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How long a client waits for a feed to start. The watch itself times out sooner on an
/// unresponsive member, and its error names the member.
const FEED_START_TIMEOUT: Duration = Duration::from_secs(15);

/// What a feed's thread passes on: the notices of one wait, or the error of the watch.
type NoticeBatch = Result<Vec<Notice>, Error>;

/// What a feed watches, and under which login.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct FeedKey {
    session: Option<SessionId>,
    database: Database,
    prefix: Vec<u8>,
}

impl FeedKey {
    /// Whether this feed may serve the clients of `wanted`.
    fn covers(&self, wanted: &Self) -> bool {
        (self.session, self.database) == (wanted.session, wanted.database)
            && wanted.prefix.starts_with(&self.prefix)
    }
}

/// The change feeds of all logins, each an upstream watch and its backlog of events.
#[derive(Debug)]
pub(in crate::front) struct Feeds {
    backlogs: RefCell<BTreeMap<FeedKey, watch::Sender<Backlog>>>,
    pub(super) metrics: EventMetrics,
}

impl Feeds {
    pub(in crate::front) fn new(metrics: EventMetrics) -> Rc<Self> {
        Rc::new(Self { backlogs: RefCell::default(), metrics })
    }

    /// The number of HTTP clients that watch any database.
    pub(in crate::front) fn clients(&self) -> usize {
        self.backlogs.borrow().values().map(watch::Sender::receiver_count).sum()
    }

    pub(in crate::front) fn has_clients(&self, session: Option<SessionId>) -> bool {
        self.backlogs
            .borrow()
            .iter()
            .any(|(key, backlog)| key.session == session && !backlog.is_closed())
    }

    /// Closes the feeds and event streams of one login.
    pub(in crate::front) fn close(&self, session: Option<SessionId>, reason: &Problem) {
        self.close_where(reason, |key| key.session == session);
    }

    fn close_where(&self, reason: &Problem, is_selected: impl Fn(&FeedKey) -> bool) {
        for (_, backlog) in self.backlogs.borrow_mut().extract_if(.., |key, _| is_selected(key)) {
            backlog.send_modify(|backlog| backlog.close(reason.clone()));
        }
    }

    /// Subscribes a client to a database's backlog. Returns once every later change is certain to
    /// reach the backlog. Starts the feed if there is none.
    pub(super) async fn add_subscriber(
        self: &Rc<Self>,
        database: Database,
        prefix: &[u8],
        cluster: &Cluster,
    ) -> Result<watch::Receiver<Backlog>, Problem> {
        let session = cluster.connector.session;
        let key = FeedKey {
            session,
            database,
            prefix: session.map_or_else(Vec::new, |_| prefix.to_vec()),
        };
        let running = self.subscribe_to_running_feed(&key);
        let mut backlog = running.map_or_else(|| self.start_feed(key, cluster), Ok)?;
        let started_or_failed =
            backlog.wait_for(|backlog| backlog.is_feed_ready || backlog.close_reason.is_some());
        let problem = match tokio::time::timeout(FEED_START_TIMEOUT, started_or_failed).await {
            Ok(Ok(backlog)) => backlog.close_reason.clone(),
            _ => Some(Problem::new(Kind::NoNode, "timed out starting the watch on a live node")),
        };
        problem.map_or(Ok(backlog), Err)
    }

    /// Chooses the feed with the longest prefix. A wider feed counts only once it is ready, since
    /// the nodes may still refuse it.
    fn subscribe_to_running_feed(&self, wanted: &FeedKey) -> Option<watch::Receiver<Backlog>> {
        let backlogs = self.backlogs.borrow();
        let found = backlogs.iter().rfind(|(key, backlog)| {
            *key == wanted || key.covers(wanted) && backlog.borrow().is_feed_ready
        });
        found.map(|(_, backlog)| backlog.subscribe())
    }

    /// If there are `max` selected feeds, closes one of them that has no client.
    fn make_room(&self, max: usize, is_selected: impl Fn(&FeedKey) -> bool) -> Result<(), Problem> {
        let backlogs = self.backlogs.borrow();
        let selected = || backlogs.iter().filter(|(key, _)| is_selected(key));
        if selected().count() < max {
            return Ok(());
        }
        let full = Problem::new(
            Kind::Busy,
            format!("{max} prefixes are watched: watch a common prefix instead"),
        );
        let unused = selected().find(|(_, backlog)| backlog.is_closed());
        let Some(unused) = unused.map(|(key, _)| key.clone()) else { return Err(full) };
        drop(backlogs);
        self.close_where(&full, |key| *key == unused);
        Ok(())
    }

    /// Starts a thread that watches the nodes, and a task that fills its backlog and removes the
    /// feed when it ends. Returns the first subscription.
    fn start_feed(
        self: &Rc<Self>,
        key: FeedKey,
        cluster: &Cluster,
    ) -> Result<watch::Receiver<Backlog>, Problem> {
        let FeedKey { session, database, .. } = key;
        if session.is_some() {
            self.make_room(FEEDS_PER_SESSION_MAX, |other| other.session == session)?;
            self.make_room(SESSION_FEEDS_MAX, |other| other.session.is_some())?;
        }
        let mut watch = cluster.connector.watch(&cluster.addresses(), database, &key.prefix);
        let (to_feed, batches) = mpsc::channel(2);
        let listen = move || {
            while to_feed.blocking_send(wait_for_notice_batch(&mut watch)).is_ok() {}
        };
        let thread = std::thread::Builder::new().name(format!("watch-{database}")).spawn(listen);
        thread.map_err(|error| {
            Problem::new(Kind::Busy, format!("cannot start a watch thread: {error}"))
        })?;
        let (backlog, first) = watch::channel(Backlog::new(RandomState::new().hash_one(database)));
        self.backlogs.borrow_mut().insert(key.clone(), backlog.clone());
        let feeds = Rc::clone(self);
        tokio::task::spawn_local(async move {
            let problem = feeds.fill_backlog(&key, &backlog, batches).await;
            // If the feed was closed, a new one may have its key.
            if backlog.borrow().close_reason.is_none() {
                feeds.close_where(&problem, |other| *other == key);
            }
        });
        Ok(first)
    }

    /// Moves notices into the backlog, and trims it to its share of `BACKLOG_BYTES_MAX`, until the
    /// watch fails, is closed or has had no client for a minute. Returns why it ended.
    async fn fill_backlog(
        &self,
        key: &FeedKey,
        backlog: &watch::Sender<Backlog>,
        mut batches: mpsc::Receiver<NoticeBatch>,
    ) -> Problem {
        let mut last_used = stopwatch();
        while stopwatch() < last_used + UNUSED_FEED_TIMEOUT
            && let Some(batch) = batches.recv().await
            && backlog.borrow().close_reason.is_none()
        {
            let notices = match batch {
                Ok(notices) => notices,
                Err(error) => return problem_from_watch_error(error, key.session.is_some()),
            };
            backlog.send_if_modified(|backlog| {
                let (has_events, now_ms) = (!notices.is_empty(), wall_ms());
                // Trim before pushing, so that a client that keeps up never loses part of a batch.
                backlog.trim(BACKLOG_BYTES_MAX / self.backlogs.borrow().len());
                for notice in notices {
                    backlog.push(notice, now_ms);
                }
                has_events
            });
            if !backlog.is_closed() {
                last_used = stopwatch();
            }
            tokio::task::yield_now().await;
        }
        Problem::new(Kind::Busy, "the watch has ended")
    }
}

fn problem_from_watch_error(error: Error, is_user: bool) -> Problem {
    match error {
        Error::Unreachable { detail } => Problem::new(Kind::NoNode, detail),
        Error::Refused { detail, .. } if is_permission_denied(&detail) => {
            Problem::new(Kind::Forbidden, detail)
        }
        Error::Refused { reason: Reason::Unauthorised, detail } if is_user => {
            Problem::new(Kind::Unauthorised, detail)
        }
        error => Problem::new(Kind::BadGateway, error),
    }
}

/// Blocks about a second for a notice, and adds those already received, up to `BATCH_NOTICES_MAX`.
/// The batch is empty if none came.
fn wait_for_notice_batch(watch: &mut Watch) -> NoticeBatch {
    let first = watch.wait_for(FEED_IN_USE_CHECK_INTERVAL)?;
    // Errors are sticky, so one that is ignored here is returned by the next call.
    let rest = std::iter::from_fn(|| watch.wait_for(Duration::ZERO).ok().flatten());
    Ok(first.into_iter().chain(rest).take(BATCH_NOTICES_MAX).collect())
}
