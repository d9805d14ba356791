//! GET and HEAD of a key.

use std::ops::Range;

use bytes::Bytes;
use hyper::{Method, Request};
use piccolo_schema::kv::{GetKind, Op};

use super::body::{BUFFERED_BODY_BYTES_MAX, SMALL_BODY_BYTES_MAX};
use super::errors::{problem_from_answer, problem_from_failure};
use super::representation::ValueRepresentation;
use super::service::Service;
use crate::http::condition::Conditions;
use crate::http::problem::{Kind, Problem};
use crate::http::range::RequestedRange;
use crate::http::reply::{Body, Reply};
use crate::http::{accept, envelope, query, route};
use crate::key::{Key, OwnedKey};
use crate::resp::{self, Commands, Token};
use crate::upstream::answer::{Answer, Entry};

/// A parsed GET or HEAD request.
struct ReadRequest {
    key: OwnedKey,
    /// The `If-Match` and `If-None-Match` headers.
    conditions: Conditions,
    is_json_wanted: bool,
    /// The `Range` header; ignored for HEAD and for the JSON envelope.
    range: Option<RequestedRange>,
}

impl ReadRequest {
    fn parse<B>(request: &Request<B>) -> Result<Self, Problem> {
        let key = route::key(request.uri().path());
        let key = key.map_err(|error| Problem::new(Kind::BadKey, error))?;
        let [] = query::parse(request.uri().query(), [])?;
        let conditions = Conditions::of_request(request)?;
        let is_json_wanted = accept::wants_json(request.headers());
        let range = RequestedRange::of(request.headers())
            .filter(|_| !is_json_wanted && request.method() == Method::GET);
        Ok(Self { key, conditions, is_json_wanted, range })
    }

    /// The requested byte range of `entry`; `None` for the whole value.
    fn part(&self, entry: &Entry) -> Result<Option<Range<u64>>, Problem> {
        let Some(range) = &self.range else { return Ok(None) };
        range.part(entry.version, entry.value_bytes.into())
    }

    /// Fails if `If-Match` does not hold, or if JSON is wanted for a value above 1 MiB.
    fn representation(&self, entry: &Entry) -> Result<ValueRepresentation, Problem> {
        if self.is_json_wanted && u64::from(entry.value_bytes) > BUFFERED_BODY_BYTES_MAX {
            let detail = "values above 1 MiB are not available as JSON: omit Accept";
            return Err(Problem::new(Kind::NotAcceptable, detail));
        }
        if !self.conditions.match_holds(Some(entry.version)) {
            return Err(Problem::version_mismatch(Some(entry.version)));
        }
        Ok(ValueRepresentation::of(entry, self.is_json_wanted))
    }
}

impl Service {
    /// Handles GET and HEAD, which differ only in the response body.
    pub(super) async fn handle_get_or_head<B>(
        &self,
        request: &Request<B>,
    ) -> Result<Reply, Problem> {
        let read_request = ReadRequest::parse(request)?;
        // The length of the JSON envelope is known only after writing it, which needs the value.
        let needs_only_length = request.method() == Method::HEAD && !read_request.is_json_wanted;
        let kind = if needs_only_length {
            GetKind::Head
        } else {
            GetKind::UpTo(SMALL_BODY_BYTES_MAX as u32)
        };
        let mut entry = self.entry(read_request.key.borrowed(), kind).await?;
        let representation = read_request.representation(&entry)?;
        if read_request.conditions.is_cached(representation.etag()) {
            return Ok(representation.not_modified_reply());
        }
        match (entry.value.take(), read_request.part(&entry)?) {
            _ if needs_only_length => Ok(representation.head_reply(&entry)),
            (Some(value), None) if read_request.is_json_wanted => {
                let key = &read_request.key.name;
                // Escapes make a value up to six times as long.
                let bytes = envelope::bytes_max(key, &value, &entry.meta);
                let permit = self.admission.permit_for_body(bytes).await?;
                Ok(representation.json_reply(key, &entry, &value, permit))
            }
            (Some(value), None) => Ok(representation.reply(&entry.meta, Body::whole(value))),
            (Some(value), Some(part)) => {
                let bytes = value.slice(part.start as usize..part.end as usize);
                Ok(representation.partial_reply(&entry, &part, Body::whole(bytes)))
            }
            (None, Some(part))
                if let Some(bytes) =
                    Box::pin(self.fetch_range(read_request.key.borrowed(), &entry, &part))
                        .await =>
            {
                Ok(representation.partial_reply(&entry, &part, Body::whole(bytes)))
            }
            (None, _) => Box::pin(self.read_long_value(&read_request)).await,
        }
    }

    /// Fetches the entry of `key`. A missing key is a `NoSuchKey` problem.
    pub(super) async fn entry(&self, key: Key<'_>, kind: GetKind) -> Result<Entry, Problem> {
        match self.cluster.call(key, Op::Get(kind)).await {
            Ok(Answer::Entry(entry)) => Ok(entry),
            Ok(other) => Err(problem_from_answer(other)),
            Err(failure) => Err(problem_from_failure(&failure, false)),
        }
    }

    /// Fetches a short range of a long value with GETRANGE, so that the rest is not transferred.
    /// GETRANGE returns no version, so the result counts only if the version of `entry` is still
    /// current afterwards. `None` otherwise, on any error, and for a range above 1 MiB.
    async fn fetch_range(&self, key: Key<'_>, entry: &Entry, part: &Range<u64>) -> Option<Bytes> {
        if part.end - part.start > BUFFERED_BODY_BYTES_MAX {
            return None;
        }
        let (first, last) = (part.start.to_string(), (part.end - 1).to_string());
        let commands = Commands::of(&[b"GETRANGE", key.name, first.as_bytes(), last.as_bytes()]);
        let mut reservation = self.admission.empty_memory_reservation();
        let reply = self.execute_resp_commands(key, &commands, &mut reservation).await.ok()?;
        let reply = reservation.attach_to(reply);
        let Token::Bulk(bytes) = resp::tokens(&reply).next()? else { return None };
        let after = self.entry(key, GetKind::Head).await.ok()?;
        (after.version == entry.version).then(|| reply.slice_ref(bytes))
    }

    /// Serves a value that is too long for a shared connection.
    async fn read_long_value(&self, read_request: &ReadRequest) -> Result<Reply, Problem> {
        let (entry, mut download) = self.start_value_download(read_request.key.borrowed()).await?;
        let representation = read_request.representation(&entry)?;
        if read_request.conditions.is_cached(representation.etag()) {
            return Ok(representation.not_modified_reply());
        }
        if read_request.is_json_wanted {
            let value = download.read_all(self.body_timeout).await?;
            let key = &read_request.key.name;
            return Ok(representation.json_reply(key, &entry, &value, Some(download.permit)));
        }
        let Some(part) = read_request.part(&entry)? else {
            return Ok(representation.reply(&entry.meta, Body::streamed(download)));
        };
        download.remaining_range = part.clone();
        Ok(representation.partial_reply(&entry, &part, Body::streamed(download)))
    }
}
