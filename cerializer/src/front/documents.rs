//! `/v1/json/KEY`, over RESP.

use hyper::header::{CACHE_CONTROL, CONTENT_LENGTH, ETAG, HeaderValue, X_CONTENT_TYPE_OPTIONS};
use hyper::{Request, StatusCode};
use piccolo_schema::limits::VALUE_BYTES_MAX;

use super::admission::MemoryReservation;
use super::body::Inbound;
use super::errors::{explain_long_argument, fail_on_error_reply};
use super::representation::TTL_HEADER;
use super::service::Service;
use crate::clock::wall_ms;
use crate::http::condition::Conditions;
use crate::http::document::accept_patch;
use crate::http::document::lossless::is_lossless;
use crate::http::document::outcome::{self, Found, Written};
use crate::http::document::request::{Action, DocumentRequest};
use crate::http::problem::{Kind, Problem};
use crate::http::reply::{Reply, empty, whole};
use crate::http::{json, route, tag};
use crate::key::Key;
use crate::resp::Commands;

/// The longest document, and the numbers before it.
const REPLY_BYTES_MAX: usize = VALUE_BYTES_MAX + 1024;

impl Service {
    pub(super) async fn dispatch_document(
        &self,
        mut request: Request<Inbound>,
    ) -> Result<Reply, Problem> {
        let key = route::typed_key(request.uri().path())?;
        let (key, parsed) = (key.borrowed(), DocumentRequest::parse(&request)?);
        match parsed.action {
            Action::Get | Action::Head => {
                reply_to_read(&parsed.conditions, self.read_document(key, &parsed).await?)
            }
            Action::Delete { allows_missing } => {
                match self.write_document(key, &parsed.command(key.name, None), 0).await {
                    Err(problem)
                        if allows_missing
                            && matches!(problem.kind, Kind::NoSuchKey | Kind::NoSuchValue) =>
                    {
                        reply_to_missing(&parsed.conditions, &problem)
                    }
                    written => Ok(reply_to_write(&written?)),
                }
            }
            Action::Put | Action::JsonPatch | Action::MergePatch => {
                let body = self.buffer_body(request.body_mut(), self.body_bytes_max as usize);
                let body = body.await?;
                let text = json::decode(&body)?;
                let _copy = self.reserve_for_command(text.len())?;
                let command = parsed.command(key.name, Some(text.as_bytes()));
                let written = self.write_document(key, &command, body.len() - text.len()).await?;
                drop(command);
                let mut reply = reply_to_write(&written);
                if parsed.action == Action::Put && !is_lossless(text) {
                    reply.headers_mut().remove(ETAG);
                }
                Ok(reply)
            }
        }
    }

    pub(super) async fn read_document(
        &self,
        key: Key<'_>,
        request: &DocumentRequest,
    ) -> Result<Found, Problem> {
        let command = request.command(key.name, None);
        let mut reservation = self.admission.empty_memory_reservation();
        let reply = self.execute_resp_reads(key, &command, REPLY_BYTES_MAX, &mut reservation).await;
        let reply = fail_on_document_error(reply?, 0).map_err(|problem| match problem.kind {
            Kind::OutcomeUnknown => Problem::new(Kind::Timeout, problem.detail),
            _ => problem,
        })?;
        Found::parse(&reservation.attach_to(reply))
    }

    /// For `body_offset`, see [`outcome::problem`].
    pub(super) async fn write_document(
        &self,
        key: Key<'_>,
        command: &Commands,
        body_offset: usize,
    ) -> Result<Written, Problem> {
        let reservation = &mut self.admission.empty_memory_reservation();
        let reply = self.execute_resp_commands(key, command, reservation).await;
        let reply = reply.and_then(|reply| fail_on_document_error(reply, body_offset));
        Written::parse(&reply.map_err(|problem| explain_long_argument("the JSON", problem))?)
    }

    /// Reserves the copy of a document in its command. The longest one counts slightly less, or it
    /// would never fit into the budget beside its import line.
    pub(super) fn reserve_for_command(
        &self,
        bytes: usize,
    ) -> Result<MemoryReservation<'_>, Problem> {
        let mut reservation = self.admission.empty_memory_reservation();
        reservation.grow_to(bytes.min(VALUE_BYTES_MAX - (2 << 20)))?;
        Ok(reservation)
    }
}

fn fail_on_document_error(reply: Vec<u8>, body_offset: usize) -> Result<Vec<u8>, Problem> {
    outcome::problem(&reply, body_offset).map_or_else(|| fail_on_error_reply(reply), Err)
}

fn reply_to_read(conditions: &Conditions, found: Found) -> Result<Reply, Problem> {
    let current = Some(found.version);
    if !conditions.match_holds(current) {
        return Err(Problem::version_mismatch(current));
    }
    let mut reply = if conditions.none_match_holds(current) {
        let mut reply = whole(StatusCode::OK, "application/json", found.text);
        reply.headers_mut().insert(CONTENT_LENGTH, found.text_bytes.into());
        reply
    } else {
        empty(StatusCode::NOT_MODIFIED)
    };
    let ttl_ms = found.expires_at_ms.map(|at| at.saturating_sub(wall_ms()));
    let headers = reply.headers_mut();
    headers.insert(ETAG, tag::value(found.version));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.extend([accept_patch()]);
    headers.extend(ttl_ms.map(|ttl_ms| (TTL_HEADER, ttl_ms.into())));
    Ok(reply)
}

fn reply_to_write(written: &Written) -> Reply {
    let mut reply =
        empty(if written.is_created { StatusCode::CREATED } else { StatusCode::NO_CONTENT });
    reply.headers_mut().extend(written.version.map(|version| (ETAG, tag::value(version))));
    reply
}

/// The response to a DELETE with `?missing=ok` that has found nothing.
fn reply_to_missing(conditions: &Conditions, missing: &Problem) -> Result<Reply, Problem> {
    if conditions.match_holds(None) {
        return Ok(empty(StatusCode::NO_CONTENT));
    }
    Err(Problem::new(Kind::VersionMismatch, &missing.detail))
}
