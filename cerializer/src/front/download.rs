//! Streams a long value from a node over a dedicated connection.

use std::future::poll_fn;
use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::sync::OwnedSemaphorePermit;

use super::errors::{problem_from_answer, problem_from_failure};
use super::service::Service;
use crate::http::problem::{Kind, Problem};
use crate::http::reply::ChunkSource;
use crate::key::Key;
use crate::upstream::answer::{Answer, Entry, Failure};
use crate::upstream::body_connection::BodyConnection;
use crate::upstream::node::Node;

/// A value on its way from a node to a client.
#[derive(Debug)]
pub(super) struct ValueDownload {
    /// The inline value, if the key was overwritten with a short value in the meantime.
    inline_value: Option<Bytes>,
    /// The node, and the dedicated connection to it; `None` once the whole value is received.
    node_connection: Option<(Rc<Node>, BodyConnection)>,
    /// The byte range still to return, relative to the next byte that arrives.
    pub(super) remaining_range: Range<u64>,
    /// The download's place among the large bodies in flight (`--bodies-max`).
    pub(super) permit: OwnedSemaphorePermit,
}

impl Service {
    /// Waits for a body permit, and reads `key` again on a dedicated connection. The entry may be
    /// newer than the one that was found too long; its value comes only from the download.
    pub(super) async fn start_value_download(
        &self,
        key: Key<'_>,
    ) -> Result<(Entry, ValueDownload), Problem> {
        let failed = |failure: Failure| {
            self.cluster.record_failure(&failure);
            problem_from_failure(&failure, false)
        };
        let permit = self.admission.acquire_body_permit().await?;
        // The cluster counts its own failures to connect.
        let connected = self.cluster.download_connection(key).await;
        let (node, mut connection) = connected.map_err(|why| problem_from_failure(&why, false))?;
        let answer = tokio::time::timeout(self.node_timeout, connection.get(key)).await;
        let mut entry = match answer.unwrap_or(Err(Failure::Timeout)).map_err(failed)? {
            Answer::Entry(entry) => entry,
            other => return Err(problem_from_answer(other)),
        };
        let (inline_value, remaining_range) = (entry.value.take(), 0..entry.value_bytes.into());
        Ok((
            entry,
            ValueDownload {
                inline_value,
                node_connection: Some((node, connection)),
                remaining_range,
                permit,
            },
        ))
    }
}

impl ValueDownload {
    /// The next chunk, if it arrives within `limit`; `None` at the end.
    pub(super) async fn next_value_chunk(
        &mut self,
        limit: Duration,
    ) -> Result<Option<Bytes>, Problem> {
        let chunk = poll_fn(|cx| Pin::new(&mut *self).poll_piece(cx));
        let chunk = tokio::time::timeout(limit, chunk).await;
        let chunk = chunk.map_err(|_| problem_from_failure(&Failure::Timeout, false))?;
        chunk.transpose().map_err(|error| Problem::new(Kind::NoNode, error))
    }

    /// Reads the whole value into memory.
    pub(super) async fn read_all(&mut self, limit: Duration) -> Result<Bytes, Problem> {
        let mut all = BytesMut::with_capacity(self.remaining_range.end as usize);
        while let Some(chunk) = self.next_value_chunk(limit).await? {
            all.extend_from_slice(&chunk);
        }
        Ok(all.freeze())
    }

    /// The next chunk of the whole value, ignoring the range. Returns the connection to its pool
    /// once the last byte is read.
    fn poll_chunk_from_node(&mut self, cx: &mut Context<'_>) -> Poll<Option<io::Result<Bytes>>> {
        let Some((_, connection)) = &mut self.node_connection else { return Poll::Ready(None) };
        let chunk = match self.inline_value.take() {
            Some(value) => Some(Ok(value)),
            None => ready!(connection.poll_chunk(cx)),
        };
        if let Some((node, connection)) =
            self.node_connection.take_if(|(_, connection)| connection.left() == 0)
        {
            node.put_back(connection);
        }
        Poll::Ready(chunk).map_err(|failure| {
            tracing::warn!("download of a value aborted: {failure}");
            io::Error::other(failure)
        })
    }
}

impl ChunkSource for ValueDownload {
    fn poll_piece(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Bytes>>> {
        while !self.remaining_range.is_empty() {
            let Some(chunk) = ready!(self.poll_chunk_from_node(cx)?) else { break };
            let (bytes, Range { start, end }) = (chunk.len() as u64, self.remaining_range.clone());
            self.remaining_range = start.saturating_sub(bytes)..end.saturating_sub(bytes);
            if start < bytes {
                return Poll::Ready(Some(Ok(chunk.slice(start as usize..end.min(bytes) as usize))));
            }
        }
        Poll::Ready(None)
    }

    fn bytes_left(&self) -> Option<u64> {
        Some(self.remaining_range.end - self.remaining_range.start)
    }
}
