//! `/v1/hash/KEY`, `/v1/list/KEY`, `/v1/set/KEY` and `/v1/zset/KEY`, over RESP.

use hyper::{Method, Request, StatusCode};
use piccolo_resp::client::{Cause, ServerError};
use piccolo_schema::collection;

use super::admission::{BATCH_JSON_BYTES_MAX, MemoryReservation};
use super::body::Inbound;
use super::errors::{explain_long_argument, fail_on_error_reply};
use super::representation::TTL_HEADER;
use super::service::Service;
use super::write::WriteRequest;
use crate::http::collection_request::{Read, Write};
use crate::http::elements::{self, ELEMENTS_MAX};
use crate::http::envelope;
use crate::http::problem::{Kind, Problem};
use crate::http::reply::{Reply, empty, whole};
use crate::http::route::{self, Route};
use crate::key::Key;
use crate::resp::{self, Commands};

impl Service {
    pub(super) async fn dispatch_collection(
        &self,
        kind: collection::Kind,
        request: Request<Inbound>,
    ) -> Result<Reply, Problem> {
        let key = route::typed_key(request.uri().path())?;
        let result = match *request.method() {
            Method::GET | Method::HEAD => {
                self.read_collection(key.borrowed(), &Read::parse(kind, &request)?).await
            }
            Method::PUT | Method::POST => self
                .write_collection(kind, key.borrowed(), request)
                .await
                .map_err(|problem| explain_long_argument("an element", problem)),
            Method::DELETE => {
                self.handle_delete(WriteRequest::for_key(key, &request)?, request.uri().query())
                    .await
            }
            _ => Err(Problem::method_not_allowed(Route::Kv.allow())),
        };
        result.map_err(|problem| explain_wrong_type(kind, problem))
    }

    async fn read_collection(&self, key: Key<'_>, read: &Read) -> Result<Reply, Problem> {
        let mut reply_memory = self.admission.empty_memory_reservation();
        // Count first, so that a huge collection does not block its shard for a refused response.
        if read.page.is_none() {
            let count = Commands::of(&read.kind.count_command(key.name));
            let reply = self.run_collection_reads(key, &count, &mut reply_memory).await?;
            if resp::integers(&reply).any(|count| count > ELEMENTS_MAX as i64) {
                return Err(too_large_problem());
            }
        }
        let replies =
            self.run_collection_reads(key, &read.commands(key.name), &mut reply_memory).await?;
        let found = read.found(&replies).ok_or_else(Problem::no_such_key)?;
        let mut text_memory = self.admission.empty_memory_reservation();
        let mut text = Vec::from(if read.page.is_some() { r#"{"elements":"# } else { "" });
        elements::append(read.kind, read.encoding, &found.strings, &mut text, |bytes| {
            if bytes > BATCH_JSON_BYTES_MAX {
                Err(too_large_problem())
            } else {
                text_memory.grow_to(bytes)
            }
        })?;
        if read.page.is_some() {
            text.extend_from_slice(br#","cursor":"#);
            envelope::append(&found.next_cursor.map(|cursor| cursor.to_string()), &mut text);
            text.push(b'}');
        }
        text.push(b'\n');
        let mut reply = whole(StatusCode::OK, "application/json", text_memory.attach_to(text));
        reply.headers_mut().extend(found.ttl_ms.map(|ttl_ms| (TTL_HEADER, ttl_ms.into())));
        Ok(reply)
    }

    async fn run_collection_reads(
        &self,
        key: Key<'_>,
        commands: &Commands,
        reservation: &mut MemoryReservation<'_>,
    ) -> Result<Vec<u8>, Problem> {
        let replies =
            self.execute_resp_reads(key, commands, BATCH_JSON_BYTES_MAX, reservation).await;
        replies.and_then(fail_on_error_reply).map_err(|problem| match problem.kind {
            Kind::NotAcceptable => too_large_problem(),
            Kind::BadRequest
                if ServerError::of(&problem.detail)
                    == ServerError::Generic(Cause::ReplyTooLong) =>
            {
                too_large_problem()
            }
            Kind::OutcomeUnknown => Problem::new(Kind::Timeout, problem.detail),
            _ => problem,
        })
    }

    async fn write_collection(
        &self,
        kind: collection::Kind,
        key: Key<'_>,
        mut request: Request<Inbound>,
    ) -> Result<Reply, Problem> {
        let write = Write::parse(kind, &request)?;
        let bytes_max = BATCH_JSON_BYTES_MAX.min(self.body_bytes_max as usize);
        let (commands, is_empty) = {
            let body = self.buffer_body(request.body_mut(), bytes_max).await?;
            let strings = elements::parse(kind, write.encoding, &body)?;
            (write.commands(key.name, &strings)?, strings.is_empty())
        };
        // Sending a transaction may copy its commands.
        let mut reservation = self.admission.empty_memory_reservation();
        reservation.grow_to(2 * commands.bytes.len())?;
        let count = if !write.requires_absence {
            let replies = self.execute_resp_commands(key, &commands, &mut reservation).await?;
            resp::integers(&fail_on_error_reply(replies)?).next().unwrap_or(0)
        } else if self.execute_if_absent(key, &commands).await? {
            0
        } else {
            return Err(Problem::new(
                Kind::VersionMismatch,
                "the key exists: omit If-None-Match to replace it",
            ));
        };
        if write.replaces {
            let is_created = count == 0 && !is_empty;
            return Ok(empty(if is_created {
                StatusCode::CREATED
            } else {
                StatusCode::NO_CONTENT
            }));
        }
        let name = if kind == collection::Kind::List { "length" } else { "added" };
        Ok(whole(
            StatusCode::OK,
            "application/json",
            envelope::json(&serde_json::json!({ name: count })),
        ))
    }
}

fn explain_wrong_type(kind: collection::Kind, problem: Problem) -> Problem {
    if ServerError::of(&problem.detail) != ServerError::WrongType {
        return problem;
    }
    let detail = format!(
        "the key is not a {}: use the path of its type, or replace it with PUT",
        kind.name()
    );
    Problem::new(Kind::WrongType, detail)
}

fn too_large_problem() -> Problem {
    let detail =
        format!("more than {ELEMENTS_MAX} elements or 16 MiB: read smaller pages with ?limit=");
    Problem::new(Kind::NotAcceptable, detail)
}
