//! The RESP connection that the subscribers of one login share. It exists while there are
//! subscribers, and moves to another node when it fails.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use bytes::BufMut as _;
use piccolo_resp::client::Session;
use piccolo_tls::asynchronous::Stream;
use tokio::sync::Notify;

use super::subscriptions::{ClientId, Subscriptions};
use crate::clock::stopwatch;
use crate::front::errors::problem_from_failure;
use crate::front::metrics::EventMetrics;
use crate::http::problem::Problem;
use crate::upstream::answer::Failure;
use crate::upstream::cluster::Cluster;
use crate::upstream::socket::READ_BYTES;
use crate::upstream::transport::{poll_receive, send_available};

/// The interval of pings. A frozen or powered-off machine does not close its connections.
const PING_INTERVAL: Duration = Duration::from_secs(1);

/// The pause before connecting again.
const RECONNECT_DELAY: Duration = Duration::from_millis(250);

/// The one Pub/Sub connection to a node that the subscribers of a login share, and its state.
#[derive(Debug)]
pub(in crate::front) struct SharedConnection {
    pub(super) subscriptions: RefCell<Subscriptions>,
    pub(super) metrics: EventMetrics,
    close_reason: RefCell<Option<Problem>>,
    /// The number of logins with subscribers. Their backlogs share one memory limit.
    backlog_count: Rc<Cell<usize>>,
    cluster: Rc<Cluster>,
    node_timeout: Duration,
    /// The id that the next HTTP subscriber gets.
    last_client_id: Cell<ClientId>,
    /// Whether the task that drives the connection runs.
    is_task_running: Cell<bool>,
    /// Wakes the connection's task when a client comes or goes, so that it sends their commands.
    topics_changed: Notify,
}

impl SharedConnection {
    /// The connection of another login.
    pub(in crate::front) fn for_cluster(&self, cluster: Rc<Cluster>) -> Rc<Self> {
        Rc::new(Self {
            close_reason: self.close_reason.clone(),
            backlog_count: Rc::clone(&self.backlog_count),
            ..Self::new(cluster, self.node_timeout, self.metrics.clone())
        })
    }

    pub(in crate::front) fn new(
        cluster: Rc<Cluster>,
        node_timeout: Duration,
        metrics: EventMetrics,
    ) -> Self {
        Self {
            subscriptions: RefCell::default(),
            metrics,
            close_reason: RefCell::default(),
            backlog_count: Rc::default(),
            cluster,
            node_timeout,
            last_client_id: Cell::new(0),
            is_task_running: Cell::new(false),
            topics_changed: Notify::new(),
        }
    }

    /// The number of HTTP subscribers of all logins.
    pub(in crate::front) fn clients(&self) -> usize {
        self.metrics.connected_clients.get() as usize
    }

    pub(in crate::front) fn has_subscribers(&self) -> bool {
        !self.subscriptions.borrow().is_empty()
    }

    pub(in crate::front) fn close_reason(&self) -> Option<Problem> {
        self.close_reason.borrow().clone()
    }

    /// Closes every event stream.
    pub(in crate::front) fn close(&self, reason: Problem) {
        self.close_reason.replace(Some(reason));
        self.subscriptions.borrow().wake_all();
    }

    /// Counts a client, starts the connection's task if needed, and returns the client's new id.
    /// The client must join its topics before it yields.
    pub(super) fn add(self: &Rc<Self>) -> ClientId {
        if !self.is_task_running.replace(true) {
            tokio::task::spawn_local(Rc::clone(self).run());
        }
        self.metrics.connected_clients.inc();
        self.topics_changed.notify_one();
        self.last_client_id.replace(self.last_client_id.get() + 1)
    }

    /// Counts one client less and wakes the connection's task. The client leaves its topics itself.
    pub(super) fn remove_client(&self) {
        self.metrics.connected_clients.dec();
        self.topics_changed.notify_one();
    }

    /// Connects and reconnects until no topic is left, and then frees the backlog.
    async fn run(self: Rc<Self>) {
        let mut failed_node = None;
        self.backlog_count.update(|count| count + 1);
        while !self.subscriptions.borrow().is_empty() {
            match self.cluster.dedicated_redis(failed_node.take()).await {
                Ok((node, stream)) => {
                    self.subscriptions.borrow_mut().on_connected();
                    let Err(error) = self.serve(stream).await else { break };
                    tracing::warn!("{}: subscribing again: {error}", node.address());
                    self.subscriptions.borrow_mut().on_disconnected();
                    let failure = Failure::Lost { sent: true, why: error.to_string() };
                    self.cluster.record_failure(&failure);
                    failed_node = Some(node);
                }
                Err(failure) => {
                    let problem = problem_from_failure(&failure, false);
                    self.subscriptions.borrow_mut().on_connect_failed(problem);
                }
            }
            tokio::time::sleep(RECONNECT_DELAY).await;
        }
        self.subscriptions.take();
        self.backlog_count.update(|count| count - 1);
        self.is_task_running.set(false);
    }

    /// Writes commands and reads messages until no topic is left. Fails if the connection breaks,
    /// or the node owes a reply and sends nothing for `--node-timeout`.
    async fn serve(&self, mut stream: Stream) -> io::Result<()> {
        let (mut session, mut output, mut written_bytes) = (Session::default(), Vec::new(), 0);
        let (mut ticked_at, mut responsive_at) = (stopwatch(), stopwatch());
        let cluster = self.cluster.connector.guard.cluster();
        while !self.subscriptions.borrow().is_empty() {
            if written_bytes == output.len() {
                let unsent = std::mem::take(&mut self.subscriptions.borrow_mut().unsent);
                (output, written_bytes) = (unsent.bytes, 0);
            }
            let mut unwritten = &output[written_bytes..];
            let owes_reply = self.subscriptions.borrow().has_unanswered_commands();
            let has_received = self.transfer(&mut stream, &mut unwritten, session.input()).await?;
            written_bytes = output.len() - unwritten.len();
            self.subscriptions.borrow_mut().backlog.share_limit(self.backlog_count.get());
            self.handle_input(&mut session)?;
            if has_received || !owes_reply {
                responsive_at = stopwatch();
            } else if stopwatch() >= responsive_at + self.node_timeout {
                return Err(io::Error::other("timed out waiting for the node"));
            }
            if stopwatch() >= ticked_at + PING_INTERVAL {
                ticked_at = stopwatch();
                if self.cluster.connector.guard.cluster() != cluster {
                    return Err(io::Error::other("its cluster has been replaced"));
                }
                self.subscriptions.borrow_mut().on_tick();
            }
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// Writes from `unwritten` until input arrives, the topics change, or `PING_INTERVAL` has
    /// passed. Returns whether any byte arrived.
    async fn transfer(
        &self,
        stream: &mut Stream,
        unwritten: &mut &[u8],
        input: &mut Vec<u8>,
    ) -> io::Result<bool> {
        input.reserve(READ_BYTES);
        let mut changed = pin!(self.topics_changed.notified());
        let either = poll_fn(|cx| {
            send_available(stream, cx, unwritten)?;
            // After a long message the buffer is large, and filling it would delay clients.
            if poll_receive(stream, cx, &mut (&mut *input).limit(READ_BYTES))?.is_ready() {
                return Poll::Ready(Ok(true));
            }
            changed.as_mut().poll(cx).map(|()| Ok(false))
        });
        tokio::time::timeout(PING_INTERVAL, either).await.unwrap_or(Ok(false))
    }

    /// Handles and removes the values that are complete.
    fn handle_input(&self, session: &mut Session) -> io::Result<()> {
        let mut subscriptions = self.subscriptions.borrow_mut();
        while let Some(incoming) = session.next_incoming().map_err(io::Error::other)? {
            subscriptions.on_incoming(incoming).map_err(io::Error::other)?;
        }
        session.discard_consumed();
        Ok(())
    }
}
