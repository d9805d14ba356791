//! PUT and DELETE of a key.

use bytes::Bytes;
use hyper::body::Body as _;
use hyper::header::ETAG;
use hyper::{Request, StatusCode};
use piccolo_schema::kv::{Condition, Expiry, GetKind, Op, Reason, Set, Value};
use tokio::sync::OwnedSemaphorePermit;

use super::body::{
    BUFFERED_BODY_BYTES_MAX, Inbound, SMALL_BODY_BYTES_MAX, next_chunk, read_whole_body,
};
use super::errors::{problem_from_answer, problem_from_failure};
use super::service::Service;
use crate::http::condition::{Conditions, unchanged};
use crate::http::long_value::LongValue;
use crate::http::operation::{Put, allows_missing, expiry};
use crate::http::problem::{Kind, Problem};
use crate::http::reply::{self, Reply};
use crate::http::{meta, query, route, tag};
use crate::key::{Key, OwnedKey};
use crate::upstream::answer::{Answer, Failure};
use crate::upstream::body_connection::BodyConnection;

/// Maximum attempts of a read-then-write precondition while the key changes concurrently.
const PRECONDITION_ATTEMPTS_MAX: usize = 4;

/// The key and preconditions of a PUT or DELETE request.
pub(super) struct WriteRequest {
    key: OwnedKey,
    conditions: Conditions,
}

impl WriteRequest {
    pub(super) fn parse<B>(request: &Request<B>) -> Result<Self, Problem> {
        let key = route::key(request.uri().path());
        Self::for_key(key.map_err(|error| Problem::new(Kind::BadKey, error))?, request)
    }

    pub(super) fn for_key<B>(key: OwnedKey, request: &Request<B>) -> Result<Self, Problem> {
        let conditions = Conditions::of_request(request)?;
        Ok(Self { key, conditions })
    }
}

/// The expiry and metadata that `request` stores with its value.
fn parse_expiry_and_metadata<B>(request: &Request<B>) -> Result<Put, Problem> {
    let [ttl] = query::parse(request.uri().query(), ["ttl"])?;
    let expiry = match ttl.as_deref() {
        None => Expiry::Never,
        Some(b"keep") => Expiry::Keep,
        Some(text) => expiry(text)?,
    };
    Ok(Put { expiry, meta: meta::of(request.headers()).map_err(Problem::bad_request)? })
}

impl Service {
    /// Handles PUT of a key. A value above 64 KiB is streamed on a dedicated connection. A body
    /// without `Content-Length` is buffered first, and may have at most 1 MiB.
    pub(super) async fn put(&self, request: Request<Inbound>) -> Result<Reply, Problem> {
        let write_request = WriteRequest::parse(&request)?;
        let put = parse_expiry_and_metadata(&request)?;
        let mut body = request.into_body();
        let length = body.size_hint().exact();
        if let Some(bytes) = length.filter(|bytes| *bytes > self.body_bytes_max) {
            let max = self.body_bytes_max;
            let detail = format!("the body has {bytes} bytes: the limit is {max}");
            return Err(Problem::new(Kind::BodyTooLarge, detail));
        }
        if let Some(bytes) = length.filter(|bytes| *bytes > SMALL_BODY_BYTES_MAX) {
            let source = BodySource::Client(body);
            return Box::pin(self.put_long_value(&write_request, &put, bytes as u32, source, None))
                .await;
        }
        let whole_max = BUFFERED_BODY_BYTES_MAX.min(self.body_bytes_max);
        let collected = read_whole_body(
            &mut body,
            whole_max,
            self.body_timeout,
            self.admission.acquire_body_permit(),
        )
        .await?;
        let Some((value, permit)) = collected else {
            if whole_max < BUFFERED_BODY_BYTES_MAX {
                let detail = format!("the body exceeds the limit of {whole_max} bytes");
                return Err(Problem::new(Kind::BodyTooLarge, detail));
            }
            let detail = "a body above 1 MiB needs a Content-Length";
            return Err(Problem::new(Kind::LengthRequired, detail));
        };
        if value.len() as u64 > SMALL_BODY_BYTES_MAX {
            let (bytes, source) = (value.len() as u32, BodySource::Memory(value));
            return Box::pin(self.put_long_value(&write_request, &put, bytes, source, permit))
                .await;
        }
        let write = |condition| Op::Set(put.set(Value::Here(&value), condition));
        Self::reply_for_write_answer(self.write_conditionally(&write_request, write).await?)
    }

    /// Handles DELETE of a key, under its preconditions: 204, or 404 for a missing key unless
    /// `?missing=ok` is given.
    pub(super) async fn handle_delete(
        &self,
        write_request: WriteRequest,
        query: Option<&str>,
    ) -> Result<Reply, Problem> {
        let [missing] = query::parse(query, ["missing"])?;
        let allows_missing = allows_missing(missing.as_deref())?;
        match self.write_conditionally(&write_request, Op::Delete).await? {
            Answer::Written { .. } => Ok(reply::empty(StatusCode::NO_CONTENT)),
            // Preconditions apply only if the request would otherwise succeed (RFC 9110, 13.2.1).
            Answer::Absent | Answer::Unmet(None) if !allows_missing => Err(Problem::no_such_key()),
            Answer::Absent if write_request.conditions.match_holds(None) => {
                Ok(reply::empty(StatusCode::NO_CONTENT))
            }
            Answer::Absent => Err(Problem::version_mismatch(None)),
            other => Err(problem_from_answer(other)),
        }
    }

    /// Writes under the request's preconditions. If a node cannot check them, reads the version,
    /// checks them here, and writes only if it is unchanged; that is tried up to 4 times.
    async fn write_conditionally<'a>(
        &self,
        write_request: &WriteRequest,
        write: impl Fn(Condition) -> Op<'a>,
    ) -> Result<Answer, Problem> {
        if let Some(condition) = write_request.conditions.single() {
            return self.try_write(write_request.key.borrowed(), write(condition)).await;
        }
        for _ in 0..PRECONDITION_ATTEMPTS_MAX {
            let condition = match self.resolve_preconditions(write_request).await? {
                Ok(condition) => condition,
                Err(current) => return Ok(Answer::Unmet(current)),
            };
            let answer = self.try_write(write_request.key.borrowed(), write(condition)).await?;
            if !matches!(answer, Answer::Unmet(_)) {
                return Ok(answer);
            }
        }
        Err(Problem::new(Kind::Busy, "too many concurrent writes to the key: retry"))
    }

    /// Sends one write, with failover. A failure becomes a problem, `OutcomeUnknown` if the write
    /// may have been executed. A node's refusal is an `Ok` answer.
    pub(super) async fn try_write(&self, key: Key<'_>, op: Op<'_>) -> Result<Answer, Problem> {
        self.cluster.call(key, op).await.map_err(|failure| problem_from_failure(&failure, true))
    }

    /// Checks preconditions that a node cannot check, by reading the current version. The inner
    /// result is the condition that the key is unchanged, or the version that fails them.
    async fn resolve_preconditions(
        &self,
        write_request: &WriteRequest,
    ) -> Result<Result<Condition, Option<u64>>, Problem> {
        let key = write_request.key.borrowed();
        let mut answer = self.cluster.call(key, Op::Get(GetKind::Head)).await;
        if let Ok(Answer::Refused { reason: Reason::WrongType, .. }) = answer {
            // This changes nothing, and returns the version of a collection too.
            let keep = Op::Expire { expiry: Expiry::Keep, condition: Condition::Always };
            answer = Box::pin(self.cluster.call(key, keep)).await;
        }
        let current = match answer {
            Ok(Answer::Written { version, .. }) => Some(version),
            Ok(Answer::Entry(entry)) => Some(entry.version),
            Ok(Answer::Absent) => None,
            Ok(other) => return Err(problem_from_answer(other)),
            Err(failure) => return Err(problem_from_failure(&failure, false)),
        };
        let conditions = &write_request.conditions;
        let met = conditions.match_holds(current) && conditions.none_match_holds(current);
        Ok(if met { Ok(unchanged(current)) } else { Err(current) })
    }

    /// 201 if the key was created, else 204, with the `ETag`. Any answer but `Written` is a
    /// problem.
    fn reply_for_write_answer(answer: Answer) -> Result<Reply, Problem> {
        let Answer::Written { version, created } = answer else {
            return Err(problem_from_answer(answer));
        };
        let status = if created { StatusCode::CREATED } else { StatusCode::NO_CONTENT };
        let mut reply = reply::empty(status);
        reply.headers_mut().insert(ETAG, tag::value(version));
        Ok(reply)
    }

    /// Streams a long value under the request's preconditions, and builds the response. Waits for a
    /// body permit unless `permit` is given. Fails with `Busy` if it loses a race with another
    /// write.
    async fn put_long_value(
        &self,
        write_request: &WriteRequest,
        put: &Put,
        bytes: u32,
        source: BodySource<'_>,
        permit: Option<OwnedSemaphorePermit>,
    ) -> Result<Reply, Problem> {
        let condition = match write_request.conditions.single() {
            Some(condition) => condition,
            None => self
                .resolve_preconditions(write_request)
                .await?
                .map_err(Problem::version_mismatch)?,
        };
        let _permit = match permit {
            Some(permit) => permit,
            None => self.admission.acquire_body_permit().await?,
        };
        match self
            .stream_value_to_node(
                write_request.key.borrowed(),
                put.set(Value::Behind(bytes), condition),
                source,
            )
            .await?
        {
            // The body is consumed, so the write cannot be retried.
            Answer::Unmet(current)
                if write_request.conditions.match_holds(current)
                    && write_request.conditions.none_match_holds(current) =>
            {
                Err(Problem::new(Kind::Busy, "the key changed during the upload: retry"))
            }
            answer => Self::reply_for_write_answer(answer),
        }
    }

    /// Streams a long value to the node in chunks, on a dedicated connection.
    pub(super) async fn stream_value_to_node(
        &self,
        key: Key<'_>,
        set: Set<'_>,
        mut source: BodySource<'_>,
    ) -> Result<Answer, Problem> {
        let failed = |failure: Failure| {
            self.cluster.record_failure(&failure);
            problem_from_failure(&failure, true)
        };
        // The cluster counts its own failures to connect.
        let connected = self.cluster.body_connection(key).await;
        let (node, mut connection) = connected.map_err(|why| problem_from_failure(&why, true))?;
        connection.begin(key, set, set.value.bytes() as u32).await.map_err(failed)?;
        if let Err(failure) = self.send_body_to_node(&mut source, &mut connection).await? {
            // A node that rejects the value sends the reason before it closes.
            let last_answer = tokio::time::timeout(self.node_timeout, connection.finish()).await;
            return match last_answer {
                Ok(Ok(answer)) => Err(problem_from_answer(answer)),
                _ => Err(failed(failure)),
            };
        }
        let answer = tokio::time::timeout(self.node_timeout, connection.finish()).await;
        let answer = answer.unwrap_or(Err(Failure::Timeout)).map_err(failed)?;
        node.put_back(connection);
        Ok(answer)
    }

    /// Sends a whole body. The outer error is the client's fault, the inner error the node's.
    async fn send_body_to_node(
        &self,
        source: &mut BodySource<'_>,
        connection: &mut BodyConnection,
    ) -> Result<Result<(), Failure>, Problem> {
        loop {
            let next = match source {
                BodySource::Client(body) => next_chunk(body, self.body_timeout).await?,
                BodySource::Json(value) => value.next().map(Bytes::from),
                BodySource::Memory(value) => {
                    Some(std::mem::take(value)).filter(|value| !value.is_empty())
                }
            };
            let Some(next) = next else { return Ok(Ok(())) };
            let sent = tokio::time::timeout(self.body_timeout, connection.send(&next)).await;
            let why = "the node stopped reading".to_owned();
            if let Err(failure) = sent.unwrap_or(Err(Failure::Lost { sent: false, why })) {
                return Ok(Err(failure));
            }
        }
    }
}

/// Where a long body comes from.
pub(super) enum BodySource<'a> {
    /// The body of the HTTP request, which is passed on as it arrives.
    Client(Inbound),
    Memory(Bytes),
    /// A long string in an import line or batch, which is decoded chunk by chunk.
    Json(Box<LongValue<'a>>),
}
