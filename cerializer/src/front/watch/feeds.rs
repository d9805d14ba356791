//! Feeds: one upstream watch for each database that has clients. Each feed has a thread, so that
//! reading every change from every replica delays no request.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::rc::Rc;
use std::time::Duration;

use piccolo_client::watch::{Notice, Watch, Watcher};
use piccolo_client::{Database, Error, Greeting};
use tokio::sync::{mpsc, watch};

use super::backlog::Backlog;
use crate::clock::{stopwatch, wall_ms};
use crate::config::Config;
use crate::front::metrics::WatchMetrics;
use crate::http::problem::{Kind, Problem};
use crate::upstream::cluster::Cluster;

/// Maximum total size of all backlogs.
const BACKLOG_BYTES_MAX: usize = 32 << 20;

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

/// The change feeds: for each watched database, one upstream watch and its backlog of events.
#[derive(Debug)]
pub(in crate::front) struct Feeds {
    backlogs: RefCell<BTreeMap<Database, watch::Sender<Backlog>>>,
    /// The password and client name with which a feed connects to the nodes.
    greeting: Greeting,
    pub(super) metrics: WatchMetrics,
}

impl Feeds {
    pub(in crate::front) fn new(config: &Config, metrics: WatchMetrics) -> Rc<Self> {
        let password = config.node_password.clone().unwrap_or_default().into_bytes();
        Rc::new(Self {
            backlogs: RefCell::default(),
            greeting: Greeting { password, name: "cerializer-watch".to_owned(), pieces: false },
            metrics,
        })
    }

    /// The number of HTTP clients that watch any database.
    pub(in crate::front) fn clients(&self) -> usize {
        self.backlogs.borrow().values().map(watch::Sender::receiver_count).sum()
    }

    /// Closes every event stream.
    pub(in crate::front) fn stop(&self) {
        for backlog in self.backlogs.borrow().values() {
            backlog.send_modify(|backlog| backlog.close(Problem::new(Kind::Busy, "stopping")));
        }
    }

    /// Subscribes a client to a database's backlog. Returns once every later change is certain to
    /// reach the backlog. Starts the feed if there is none.
    pub(super) async fn add_subscriber(
        self: &Rc<Self>,
        database: Database,
        cluster: &Cluster,
    ) -> Result<watch::Receiver<Backlog>, Problem> {
        let running = self.backlogs.borrow().get(&database).map(watch::Sender::subscribe);
        let mut backlog = running.map_or_else(|| self.start_feed(database, cluster), Ok)?;
        let started_or_failed =
            backlog.wait_for(|backlog| backlog.is_feed_ready || backlog.close_reason.is_some());
        let problem = match tokio::time::timeout(FEED_START_TIMEOUT, started_or_failed).await {
            Ok(Ok(backlog)) => backlog.close_reason.clone(),
            _ => Some(Problem::new(Kind::NoNode, "timed out starting the watch on a live node")),
        };
        problem.map_or(Ok(backlog), Err)
    }

    /// Starts a thread that watches `database`, and a task that fills its backlog and removes the
    /// feed when it ends. Returns the first subscription.
    fn start_feed(
        self: &Rc<Self>,
        database: Database,
        cluster: &Cluster,
    ) -> Result<watch::Receiver<Backlog>, Problem> {
        let watcher = Watcher::new(&cluster.addresses(), self.greeting.clone(), database, b"");
        let (to_feed, batches) = mpsc::channel(2);
        let listen = move || {
            let mut watch = Watch::new(watcher);
            while to_feed.blocking_send(wait_for_notice_batch(&mut watch)).is_ok() {}
        };
        let thread = std::thread::Builder::new().name(format!("watch-{database}")).spawn(listen);
        thread.map_err(|error| {
            Problem::new(Kind::Busy, format!("cannot start a watch thread: {error}"))
        })?;
        let (backlog, first) = watch::channel(Backlog::new(RandomState::new().hash_one(database)));
        self.backlogs.borrow_mut().insert(database, backlog.clone());
        let feeds = Rc::clone(self);
        tokio::task::spawn_local(async move {
            let problem = feeds.fill_backlog(&backlog, batches).await;
            backlog.send_modify(|backlog| backlog.close(problem));
            feeds.backlogs.borrow_mut().remove(&database);
        });
        Ok(first)
    }

    /// Moves notices into the backlog, and trims it to its share of `BACKLOG_BYTES_MAX`, until the
    /// watch fails or has had no client for a minute. Returns why it ended.
    async fn fill_backlog(
        &self,
        backlog: &watch::Sender<Backlog>,
        mut batches: mpsc::Receiver<NoticeBatch>,
    ) -> Problem {
        let mut last_used = stopwatch();
        while stopwatch() < last_used + UNUSED_FEED_TIMEOUT
            && let Some(batch) = batches.recv().await
        {
            let notices = match batch {
                Ok(notices) => notices,
                Err(Error::Unreachable { detail }) => return Problem::new(Kind::NoNode, detail),
                Err(error) => return Problem::new(Kind::BadGateway, error),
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

/// Blocks about a second for a notice, and adds those already received, up to `BATCH_NOTICES_MAX`.
/// The batch is empty if none came.
fn wait_for_notice_batch(watch: &mut Watch) -> NoticeBatch {
    let first = watch.wait_for(FEED_IN_USE_CHECK_INTERVAL)?;
    // Errors are sticky, so one that is ignored here is returned by the next call.
    let rest = std::iter::from_fn(|| watch.wait_for(Duration::ZERO).ok().flatten());
    Ok(first.into_iter().chain(rest).take(BATCH_NOTICES_MAX).collect())
}
