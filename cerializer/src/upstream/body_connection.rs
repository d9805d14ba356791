//! A dedicated connection that transfers one large body at a time, in chunks, so that a slow client
//! delays no other request.

use std::collections::VecDeque;
use std::future::Future;
use std::pin::pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use piccolo_client::{Broken, Event};
use piccolo_schema::kv::{self, GetKind, Op, Set, Value};
use piccolo_tls::asynchronous::Stream;
use tokio::io::AsyncWriteExt as _;

use super::answer::{Answer, Failure};
use super::connector::Connector;
use super::socket::{Socket, is_silent, queue_request};
use crate::key::Key;

/// A connection, past its handshake, that is idle or carries one body.
#[derive(Debug)]
pub(crate) struct BodyConnection {
    socket: Socket<Stream>,
    /// Chunks that were received but not yet returned.
    chunks: VecDeque<Bytes>,
    /// Bytes of the value that are still to be returned.
    left: u64,
}

impl BodyConnection {
    /// Connects.
    ///
    /// # Errors
    ///
    /// The peer cannot be reached in time, refuses, or is not a node.
    pub(super) async fn connect(address: &str, connector: &Connector) -> Result<Self, Failure> {
        let socket = connector.open(address, true).await?;
        Ok(Self { socket, chunks: VecDeque::new(), left: 0 })
    }

    /// Whether the connection can be reused: nothing is in flight, and the node has neither closed
    /// it nor sent anything unexpected.
    pub(crate) fn is_idle(&self) -> bool {
        let conversation = &self.socket.conversation;
        let done = conversation.unanswered() == 0 && conversation.value_owing() == 0;
        done && self.left == 0 && is_silent(self.socket.stream.socket())
    }

    /// Starts to store a value of `bytes` bytes. Pass its chunks to [`BodyConnection::send`].
    ///
    /// # Errors
    ///
    /// The connection broke. Nothing was executed.
    pub(crate) async fn begin(
        &mut self,
        key: Key<'_>,
        set: Set<'_>,
        bytes: u32,
    ) -> Result<(), Failure> {
        let set = Set { value: Value::Behind(bytes), ..set };
        queue_request(&mut self.socket.conversation, key, Op::Set(set))?;
        self.socket.flush().await.map_err(|error| failure_before_send(&error))
    }

    /// Sends the next chunk, which must not exceed the rest of the value.
    ///
    /// # Errors
    ///
    /// The connection broke. Nothing was executed, since the value is incomplete.
    pub(crate) async fn send(&mut self, chunk: &[u8]) -> Result<(), Failure> {
        self.socket.stream.write_all(chunk).await.map_err(|error| failure_before_send(&error))?;
        self.socket.conversation.value_sent(chunk.len() as u64);
        self.socket.stream.flush().await.map_err(|error| failure_before_send(&error))
    }

    /// Waits for the node's answer after the whole value was sent.
    ///
    /// # Errors
    ///
    /// The connection broke; the value may have been stored.
    pub(crate) async fn finish(&mut self) -> Result<Answer, Failure> {
        loop {
            if let Some(answer) = self.receive().await? {
                return Ok(answer);
            }
        }
    }

    /// Requests the whole entry of `key`. If the value is not inline, read it with
    /// [`BodyConnection::poll_chunk`].
    ///
    /// # Errors
    ///
    /// The connection broke.
    pub(crate) async fn get(&mut self, key: Key<'_>) -> Result<Answer, Failure> {
        queue_request(&mut self.socket.conversation, key, Op::Get(GetKind::Whole))?;
        self.socket.flush().await.map_err(|error| failure_after_send(&error))?;
        self.finish().await
    }

    /// Bytes of the value that are still to be returned.
    pub(crate) fn left(&self) -> u64 {
        self.left
    }

    /// The next chunk of the value; `None` at its end.
    pub(crate) fn poll_chunk(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, Failure>>> {
        loop {
            if let Some(chunk) = self.chunks.pop_front() {
                self.left -= chunk.len() as u64;
                return Poll::Ready(Some(Ok(chunk)));
            }
            if self.left == 0 {
                return Poll::Ready(None);
            }
            ready!(pin!(self.receive()).poll(cx))?;
        }
    }

    /// Reads once: returns the answer if it has arrived, and queues value chunks.
    async fn receive(&mut self) -> Result<Option<Answer>, Failure> {
        if self.socket.read().await.map_err(|error| failure_after_send(&error))? == 0 {
            let why = "the node closed the connection".to_owned();
            return Err(Failure::Lost { sent: true, why });
        }
        let Self { socket, chunks, left } = self;
        let mut found = None;
        let parsed = socket.take(|event| match event {
            Event::Answer { answer, .. } => {
                if let kv::Answer::Entry(kv::Entry { value: Some(Value::Behind(bytes)), .. }) =
                    answer
                {
                    *left = u64::from(bytes);
                }
                found = Some(Answer::of(&answer));
            }
            Event::Piece { bytes, .. } => chunks.push_back(Bytes::copy_from_slice(bytes)),
            Event::Welcome => {}
        });
        parsed.map_err(|broken| match broken {
            // A refusal is the node's last message: it has answered every request it accepted.
            Broken::Refused { reason, detail } => Failure::Refused { reason, detail },
            other => Failure::Lost { sent: true, why: other.to_string() },
        })?;
        Ok(found)
    }
}

/// A broken connection on which the request was not sent in full, so it was not executed.
fn failure_before_send(error: &std::io::Error) -> Failure {
    Failure::Lost { sent: false, why: error.to_string() }
}

/// A broken connection on which the request may have been executed.
fn failure_after_send(error: &std::io::Error) -> Failure {
    Failure::Lost { sent: true, why: error.to_string() }
}
