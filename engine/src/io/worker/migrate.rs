//! A shard's connections to the targets of MIGRATE. Each has a thread from its first use on, so the
//! shard waits neither for DNS nor for the target.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::time::Duration;

use crossbeam_queue::ArrayQueue;
use piccolo_command::acl::Sha256;
use piccolo_core::shard::{Shard, TARGET_CONNECTIONS_MAX, TargetRequest};
use piccolo_resp::Reply;
use piccolo_resp::client::Session;
use piccolo_tls::blocking::Stream;

use crate::io::thread_waker::ThreadWaker;
use crate::tls::NodeTls;

/// Room for the reply to HELLO with many modules.
const REPLY_BYTES_MAX: usize = 16 << 10;
/// How long an unused connection stays open. Without reuse, a MIGRATE for each key would exhaust
/// the local ports. It is longer than a MIGRATE waits for a leader by default.
const IDLE_TIME_MAX: Duration = Duration::from_mins(1);

// The steps, as Valkey's errors name them.
const CONNECTING: &str = "connecting to the client";
const WRITING: &str = "writing to target instance";
const READING: &str = "reading to target instance";

/// The step that has failed, and why.
type Failure = (&'static str, io::Error);

/// The shard's end of the threads.
#[derive(Debug)]
pub(super) struct MigrateThreads {
    senders: [Option<SyncSender<TargetRequest>>; TARGET_CONNECTIONS_MAX],
    unanswered_count: usize,
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    answers: ArrayQueue<(usize, Vec<u8>)>,
    shard_waker: Arc<ThreadWaker>,
    tls: Arc<NodeTls>,
}

impl MigrateThreads {
    pub(super) fn new(shard_waker: Arc<ThreadWaker>, tls: Arc<NodeTls>) -> Self {
        let shared = Shared { answers: ArrayQueue::new(TARGET_CONNECTIONS_MAX), shard_waker, tls };
        Self { senders: Default::default(), unanswered_count: 0, shared: Arc::new(shared) }
    }

    #[inline]
    pub(super) fn is_idle(&self) -> bool {
        self.unanswered_count == 0 || self.shared.answers.is_empty()
    }

    #[inline]
    pub(super) fn deliver_answers(&mut self, shard: &mut Shard) {
        while self.unanswered_count > 0
            && let Some((index, answer)) = self.shared.answers.pop()
        {
            self.unanswered_count -= 1;
            shard.on_target_answer(index, &answer);
        }
    }

    #[inline]
    pub(super) fn send_requests(&mut self, shard: &mut Shard) {
        while let Some((index, request)) = shard.next_target_request() {
            self.unanswered_count += 1;
            if let Err(error) = self.send(index, request) {
                self.shared.answer(index, Vec::new(), Err((CONNECTING, error)));
            }
        }
    }

    #[cold]
    fn send(&mut self, index: usize, request: TargetRequest) -> io::Result<()> {
        let sender = match &mut self.senders[index] {
            Some(sender) => sender,
            vacant => {
                let ((sender, requests), shared) = (mpsc::sync_channel(1), self.shared.clone());
                let thread = std::thread::Builder::new().name("migrate".into());
                thread.spawn(move || shared.serve(index, &requests))?;
                vacant.insert(sender)
            }
        };
        sender.try_send(request).map_err(io::Error::other)
    }
}

impl Shared {
    /// Runs until the shard's thread ends.
    fn serve(&self, index: usize, requests: &Receiver<TargetRequest>) {
        let mut open = None;
        while let Ok(request) = requests.recv_timeout(IDLE_TIME_MAX).or_else(|_| {
            open = None;
            requests.recv()
        }) {
            let mut replies = Vec::new();
            let result = match (&request.connect_to, open.take()) {
                (Some(address), old) => self.connect(address, old, &request, &mut replies),
                (None, Some(connection)) => connection.exchange(&request, &mut replies),
                (None, None) => Err((WRITING, ErrorKind::NotConnected.into())),
            };
            self.answer(index, replies, result.map(|connection| open = Some(connection)));
        }
    }

    /// Sends the first request of a MIGRATE: on the `old` connection if it has the same target and
    /// credentials, and the target has not closed it.
    fn connect(
        &self,
        address: &str,
        old: Option<Connection>,
        request: &TargetRequest,
        replies: &mut Vec<u8>,
    ) -> Result<Connection, Failure> {
        let identity = (address.to_owned(), Sha256::of(&request.commands));
        match old.filter(|old| old.identity == identity).map(|old| old.exchange(request, replies)) {
            Some(Err((_, error))) if error.kind() != ErrorKind::WouldBlock => replies.clear(),
            Some(result) => return result,
            None => {}
        }
        let configs = self.tls.current().filter(|_| self.tls.mode.connects_with_tls());
        let tls = configs.map(|configs| configs.migrate.clone());
        let stream =
            Stream::open(address, tls, request.timeout).map_err(|error| (CONNECTING, error))?;
        let session = Session::with_limit(REPLY_BYTES_MAX);
        Connection { stream, session, identity }.exchange(request, replies)
    }

    fn answer(&self, index: usize, mut replies: Vec<u8>, result: Result<(), Failure>) {
        if let Err((step, error)) = result {
            let timed_out = error.kind() == ErrorKind::WouldBlock;
            let cause = if timed_out { ErrorKind::TimedOut.into() } else { error };
            Reply::new(&mut replies, false)
                .error(&format!("IOERR error or timeout {step}: {cause}"));
        }
        self.answers.push((index, replies)).expect("a connection has one request at a time");
        self.shard_waker.wake();
    }
}

struct Connection {
    stream: Stream,
    session: Session,
    /// The address, and a digest of the commands that logged in.
    identity: (String, Sha256),
}

impl Connection {
    /// A failure closes the connection, so that a late reply cannot acknowledge another key.
    fn exchange(mut self, request: &TargetRequest, replies: &mut Vec<u8>) -> Result<Self, Failure> {
        let stream = &mut self.stream;
        let sent =
            stream.set_timeout(request.timeout).and_then(|()| stream.write_all(&request.commands));
        sent.and_then(|()| stream.flush()).map_err(|error| (WRITING, error))?;
        for _ in 0..request.command_count {
            let reply = self.session.receive(|buffer| stream.read(buffer));
            replies.extend_from_slice(reply.map_err(|error| (READING, error))?);
        }
        Ok(self)
    }
}
