//! GET and HEAD of a key.

use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};
use hyper::{Method, Request};
use piccolo_schema::kv::{GetKind, Op};
use tokio::sync::OwnedSemaphorePermit;

use super::body::{SMALL_BYTES_MAX, WHOLE_BYTES_MAX, held, no_answer, refused};
use super::representation::Representation;
use super::service::Service;
use crate::http::condition::Conditions;
use crate::http::problem::{Kind, Problem};
use crate::http::reply::{Body, Pieces, Reply};
use crate::http::{accept, envelope, query, route};
use crate::upstream::answer::{Answer, Entry, Failure};
use crate::upstream::node::Node;
use crate::upstream::stream::Stream;

/// What a request reads.
struct Reading {
    key: Bytes,
    conditions: Conditions,
    json: bool,
}

impl Reading {
    fn of<B>(request: &Request<B>) -> Result<Self, Problem> {
        let bad = |error: &dyn ToString| Problem::new(Kind::BadRequest, error.to_string());
        let key = route::key(request.uri().path());
        let key = key.map_err(|error| Problem::new(Kind::BadKey, error))?;
        let [] = query::parse(request.uri().query(), []).map_err(|error| bad(&error))?;
        let conditions = Conditions::of(request.headers())
            .map_err(|(name, error)| bad(&format!("{name}: {error}")))?;
        Ok(Self { key, conditions, json: accept::wants_json(request.headers()) })
    }

    /// How `entry` is given out; an answer instead, if the client has that already.
    fn representation(&self, entry: &Entry) -> Result<Result<Representation, Reply>, Problem> {
        if self.json && u64::from(entry.value_bytes) > WHOLE_BYTES_MAX {
            let detail = "values above 1 MiB are given out as they are: leave Accept out";
            return Err(Problem::new(Kind::NotAcceptable, detail));
        }
        if !self.conditions.match_holds(Some(entry.version)) {
            return Err(Problem::version_mismatch(Some(entry.version)));
        }
        let representation = Representation::of(entry, self.json);
        Ok(if self.conditions.is_known(representation.tag()) {
            Err(representation.not_modified())
        } else {
            Ok(representation)
        })
    }
}

impl Service {
    /// GET and HEAD, which differ in nothing but the bytes of the value.
    pub(super) async fn read<B>(&self, request: &Request<B>) -> Result<Reply, Problem> {
        let asked = Reading::of(request)?;
        // How long JSON is shows once it is written.
        let length_alone = request.method() == Method::HEAD && !asked.json;
        let kind = if length_alone { GetKind::Head } else { GetKind::UpTo(SMALL_BYTES_MAX as u32) };
        let entry = match self.cluster.call(&asked.key, Op::Get(kind)).await {
            Ok(Answer::Entry(entry)) => entry,
            Ok(other) => return Err(refused(other)),
            Err(failure) => return Err(no_answer(&failure, false)),
        };
        let representation = match asked.representation(&entry)? {
            Ok(representation) => representation,
            Err(reply) => return Ok(reply),
        };
        match entry.value {
            _ if length_alone => Ok(representation.without_value(&entry)),
            Some(value) => self.given(&asked, &representation, &entry.meta, value, None).await,
            None => self.read_long(&asked).await,
        }
    }

    /// A value that was too long to come with others, on a connection of its own.
    async fn read_long(&self, asked: &Reading) -> Result<Reply, Problem> {
        let failed = |failure: Failure| {
            self.cluster.note(&failure);
            no_answer(&failure, false)
        };
        let permit = self.room().await?;
        let (node, mut stream) = self.cluster.stream(&asked.key).await.map_err(failed)?;
        let answer = tokio::time::timeout(self.node_timeout, stream.get(&asked.key)).await;
        let mut entry = match answer.unwrap_or(Err(Failure::Timeout)).map_err(failed)? {
            Answer::Entry(entry) => entry,
            other => return Err(refused(other)),
        };
        // It may be another one by now than the one that was found too long.
        let representation = match asked.representation(&entry)? {
            Ok(representation) => representation,
            Err(reply) => return Ok(reply),
        };
        let (value, permit) = if let Some(value) = entry.value.take() {
            node.put_back(stream);
            (value, Some(permit))
        } else {
            let mut download = Download { from: Some((node, stream)), permit: Some(permit) };
            if !asked.json {
                return Ok(representation.reply(&entry.meta, Body::pieces(download)));
            }
            let value = tokio::time::timeout(self.body_timeout, download.whole()).await;
            let value = value.map_err(|_| failed(Failure::Timeout))?;
            let value = value.map_err(|error| Problem::new(Kind::NoNode, error))?;
            (value, download.permit.take())
        };
        self.given(asked, &representation, &entry.meta, value, permit).await
    }

    /// The answer with a value that is here. JSON that is long waits for room, unless it has some,
    /// and keeps it until it is written: escapes make a value up to six times as long.
    async fn given(
        &self,
        asked: &Reading,
        representation: &Representation,
        meta: &[u8],
        value: Bytes,
        permit: Option<OwnedSemaphorePermit>,
    ) -> Result<Reply, Problem> {
        if !asked.json {
            return Ok(representation.reply(meta, Body::whole(value)));
        }
        let permit = match permit {
            None if envelope::bytes_max(&asked.key, &value) as u64 > SMALL_BYTES_MAX => {
                Some(self.room().await?)
            }
            permit => permit,
        };
        let text = representation.json(&asked.key, &value);
        let text = match permit {
            Some(permit) => held(text, permit),
            None => Bytes::from(text),
        };
        Ok(representation.reply(meta, Body::whole(text)))
    }
}

/// A value on its way from a node to a client.
#[derive(Debug)]
struct Download {
    /// Not there once the value is through.
    from: Option<(Rc<Node>, Stream)>,
    permit: Option<OwnedSemaphorePermit>,
}

impl Download {
    /// All of it.
    async fn whole(&mut self) -> io::Result<Bytes> {
        let mut all = BytesMut::with_capacity(self.bytes_left() as usize);
        while let Some(piece) = std::future::poll_fn(|cx| Pin::new(&mut *self).poll_piece(cx)).await
        {
            all.extend_from_slice(&piece?);
        }
        Ok(all.freeze())
    }
}

impl Pieces for Download {
    fn poll_piece(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Bytes>>> {
        let Some((_, stream)) = &mut self.from else { return Poll::Ready(None) };
        let piece = match stream.poll_piece(cx) {
            Poll::Pending => return Poll::Pending,
            Poll::Ready(piece) => piece,
        };
        let through = stream.left() == 0;
        if through && let Some((node, stream)) = self.from.take() {
            node.put_back(stream);
        }
        Poll::Ready(piece.map(|piece| {
            piece.map_err(|failure| {
                log::warn!("a value broke off: {failure}");
                io::Error::other(failure)
            })
        }))
    }

    fn bytes_left(&self) -> u64 {
        self.from.as_ref().map_or(0, |(_, stream)| stream.left())
    }
}
