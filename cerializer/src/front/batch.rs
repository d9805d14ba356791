//! `POST /v1/batch`, and `POST /v1/kv/KEY?op=`, which is a batch of one.

use hyper::header::ETAG;
use hyper::{Request, StatusCode};
use piccolo_schema::kv::{self, Value};
use serde::Serialize;

use super::admission::{BATCH_JSON_BYTES_MAX, MemoryReservation};
use super::audit::PartlyForbidden;
use super::body::{BUFFERED_BODY_BYTES_MAX, Inbound, SMALL_BODY_BYTES_MAX};
use super::errors::problem_from_answer;
use super::representation::entry_meta;
use super::service::Service;
use super::sub_batch::SubBatch;
use crate::clock::{stopwatch, wall_ms};
use crate::http::envelope::{self, EntryMeta, OVERHEAD_BYTES, append};
use crate::http::operation::{Action, Operation};
use crate::http::problem::{Kind, Problem};
use crate::http::reply::{Reply, whole};
use crate::http::{item, query, route, tag};
use crate::upstream::answer::{Answer, Entry};
use crate::upstream::batch::Answers;

/// The JSON result of a write.
#[derive(Default, Serialize)]
struct WriteResultJson {
    /// The HTTP status of this one operation, not of the whole batch.
    status: u16,
    /// The sum after `incr`.
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<i64>,
    /// The value's length after `append`.
    #[serde(skip_serializing_if = "Option::is_none")]
    length: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<String>,
}

/// A response body that is being built.
struct BatchResponseBuilder<'a> {
    json_body: Vec<u8>,
    /// The part of the shared memory budget that covers `json_body`.
    reservation: MemoryReservation<'a>,
    has_forbidden_operation: bool,
    /// Whether values that are JSON are embedded as JSON (`?encoding=json`).
    has_json_values: bool,
}

impl Service {
    /// `POST /v1/batch`: runs the operations in sub-batches, and answers 200 with a result for
    /// each. Operations not yet sent after `--body-timeout` are not executed, and get a `Busy`
    /// result.
    pub(super) async fn handle_batch(
        &self,
        mut request: Request<Inbound>,
    ) -> Result<Reply, Problem> {
        let database = route::database(request.uri().path())?;
        let [encoding] = query::parse(request.uri().query(), ["encoding"])?;
        let has_json_values = match encoding.as_deref() {
            None => false,
            Some(b"json") => true,
            Some(_) => return Err(Problem::bad_request("encoding: write json, or omit it")),
        };
        let body = self.buffer_body(request.body_mut(), BATCH_JSON_BYTES_MAX).await?;
        let operations = item::batch(database, &body, has_json_values)?;
        let mut results = BatchResponseBuilder::new(self, has_json_values);
        results.json_body.extend_from_slice(br#"{"results":["#);
        let deadline = stopwatch() + self.body_timeout;
        let mut remaining = operations.as_slice();
        while !remaining.is_empty() {
            let sub_batch = if stopwatch() < deadline {
                self.send_sub_batch(remaining).await
            } else {
                let late = Problem::new(Kind::Busy, "not executed: the batch took too long");
                SubBatch::with_same_result(remaining, Err(late))
            };
            remaining = &remaining[sub_batch.operations.len()..];
            self.complete_sub_batch(sub_batch, &mut results).await;
        }
        results.json_body.pop_if(|last| *last == b',');
        results.json_body.extend_from_slice(b"]}");
        Ok(results.into_reply())
    }

    /// `POST /v1/kv/KEY?op=`: runs one operation, and answers with its JSON result. The version
    /// that it wrote, if any, is the `ETag`.
    pub(super) async fn handle_single_operation(
        &self,
        mut request: Request<Inbound>,
    ) -> Result<Reply, Problem> {
        let body = self.buffer_body(request.body_mut(), BUFFERED_BODY_BYTES_MAX as usize).await?;
        let operation = Operation::of(&request, &body)?;
        let answer = self.sub_batch(std::slice::from_ref(&operation)).await.remove(0);
        let mut results = BatchResponseBuilder::new(self, false);
        let version = self.complete_operation(&operation, answer, &mut results).await?;
        let mut reply = results.into_reply();
        reply.headers_mut().extend(version.map(|version| (ETAG, tag::value(version))));
        Ok(reply)
    }

    /// Completes each operation, and appends its result or problem to `results`, followed by a
    /// comma.
    async fn complete_sub_batch(
        &self,
        mut sub_batch: SubBatch<'_>,
        results: &mut BatchResponseBuilder<'_>,
    ) {
        let expected = sub_batch.answers().map_or(0, Answers::short_bytes)
            + sub_batch.operations.len() * OVERHEAD_BYTES;
        results.json_body.reserve(expected.min(SMALL_BODY_BYTES_MAX as usize));
        for (at, operation) in sub_batch.operations.iter().enumerate() {
            let short = sub_batch.answers().and_then(|answers| answers.short(at));
            if !short.is_some_and(|entry| results.try_add_short_value(operation, &entry))
                && let Err(problem) =
                    self.complete_operation(operation, sub_batch.take_result(at), results).await
            {
                results.has_forbidden_operation |= problem.kind == Kind::Forbidden;
                problem.append(&mut results.json_body);
            }
            results.json_body.push(b',');
        }
    }

    /// Completes `operation` after its sub-batch (a long read, or the delete of `getdel`), and
    /// appends the result. Returns the version that it wrote.
    async fn complete_operation(
        &self,
        operation: &Operation<'_>,
        answer: Result<Answer, Problem>,
        results: &mut BatchResponseBuilder<'_>,
    ) -> Result<Option<u64>, Problem> {
        let key = &operation.key;
        let (entry, value) = match (answer?, &operation.action) {
            (Answer::Entry(entry), &Action::GetDelete(condition)) => {
                let fits = |entry: &Entry, value: &[u8]| {
                    results.reserve_memory_for_entry(key, entry, value)
                };
                Box::pin(self.get_and_delete(operation.target(), entry, condition, fits)).await?
            }
            (Answer::Entry(entry), _) => {
                let (entry, value) = self.entry_with_value(operation.target(), entry).await?;
                results.reserve_memory_for_entry(key, &entry, &value)?;
                (entry, value)
            }
            (answer, action) => return results.add_write_result(action, answer),
        };
        results.add_read_result(key, &value, &entry_meta(&entry));
        Ok(None)
    }
}

impl<'a> BatchResponseBuilder<'a> {
    fn new(service: &'a Service, has_json_values: bool) -> Self {
        let reservation = service.admission.empty_memory_reservation();
        Self { json_body: Vec::new(), reservation, has_forbidden_operation: false, has_json_values }
    }

    /// Fast path: appends the result of a `get` without measuring it, if its worst-case length
    /// fits. Returns whether it did.
    fn try_add_short_value(&mut self, operation: &Operation<'_>, entry: &kv::Entry<'_>) -> bool {
        let (Action::Get, Some(Value::Here(value))) = (&operation.action, entry.value) else {
            return false;
        };
        let bytes = self.json_body.len() + envelope::bytes_worst(&operation.key, value, entry.meta);
        let fits = bytes <= BATCH_JSON_BYTES_MAX && self.reservation.grow_to(bytes).is_ok();
        if fits {
            let entry_meta =
                EntryMeta::new(entry.version, entry.expires_at_ms, entry.meta, wall_ms);
            self.add_read_result(&operation.key, value, &entry_meta);
        }
        fits
    }

    fn add_read_result(&mut self, key: &[u8], value: &[u8], entry_meta: &EntryMeta<'_>) {
        self.json_body.extend_from_slice(br#"{"status":200,"#);
        if self.has_json_values {
            envelope::append_fields_embedding_json(key, value, entry_meta, &mut self.json_body);
        } else {
            envelope::append_fields(key, value, entry_meta, &mut self.json_body);
        }
        self.json_body.push(b'}');
    }

    /// Grows the reservation to cover the response with this entry added. Fails if the response
    /// would exceed 16 MiB, or the memory budget is used up.
    fn reserve_memory_for_entry(
        &mut self,
        key: &[u8],
        entry: &Entry,
        value: &[u8],
    ) -> Result<(), Problem> {
        let bytes = self.json_body.len() + envelope::bytes_max(key, value, &entry.meta);
        if bytes > BATCH_JSON_BYTES_MAX {
            let detail = "the response would exceed 16 MiB: request this key in another batch";
            return Err(Problem::new(Kind::NotAcceptable, detail));
        }
        self.reservation.grow_to(bytes)
    }

    /// Appends the JSON result of a successful write, and returns its new version (`None` for a
    /// delete). Any other answer is returned as a problem, and appends nothing.
    fn add_write_result(
        &mut self,
        action: &Action<'_>,
        answer: Answer,
    ) -> Result<Option<u64>, Problem> {
        let with_status = |status| WriteResultJson { status, ..WriteResultJson::default() };
        let (written, version) = match (answer, action) {
            (Answer::Number { value, version }, Action::Append(_)) => {
                (WriteResultJson { length: Some(value), ..with_status(200) }, Some(version))
            }
            (Answer::Number { value, version }, _) => {
                (WriteResultJson { value: Some(value), ..with_status(200) }, Some(version))
            }
            (Answer::Written { .. }, Action::Delete(_)) => (with_status(204), None),
            (Answer::Written { version, created }, Action::Put(..)) => {
                (with_status(if created { 201 } else { 204 }), Some(version))
            }
            (Answer::Written { version, .. }, _) => (with_status(200), Some(version)),
            (Answer::Unmet(None), Action::Delete(_) | Action::Expire(..)) => {
                return Err(Problem::no_such_key());
            }
            (other, _) => return Err(problem_from_answer(other)),
        };
        append(
            &WriteResultJson { version: version.map(tag::text), ..written },
            &mut self.json_body,
        );
        Ok(version)
    }

    fn into_reply(mut self) -> Reply {
        self.json_body.push(b'\n');
        let mut reply =
            whole(StatusCode::OK, "application/json", self.reservation.attach_to(self.json_body));
        if self.has_forbidden_operation {
            reply.extensions_mut().insert(PartlyForbidden);
        }
        reply
    }
}
