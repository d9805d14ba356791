//! `POST /v1/bulk`: imports lines of JSON as they arrive. The response follows the last line, since
//! most clients do not read while they send.

mod collections;
mod documents;

use hyper::{Request, StatusCode};
use piccolo_schema::database::Database;
use piccolo_schema::kv::Expiry;
use piccolo_schema::limits::VALUE_BYTES_MAX;
use serde::Serialize;

use super::body::{BUFFERED_BODY_BYTES_MAX, Inbound, next_chunk};
use super::errors::problem_from_answer;
use super::service::Service;
use crate::clock::wall_ms;
use crate::http::collection::{Line, is_left_out};
use crate::http::document::line::DocumentLine;
use crate::http::envelope::json;
use crate::http::json::BYTE_ORDER_MARK;
use crate::http::operation::{Action, Operation};
use crate::http::problem::{Kind, Problem};
use crate::http::reply::{Reply, whole};
use crate::http::{item, query, route};
use crate::upstream::answer::Answer;

/// Maximum length of a line: the longest value in base64, plus the longest key fully escaped.
const LINE_BYTES_MAX: usize = 86 << 20;
const _: () = assert!(LINE_BYTES_MAX > VALUE_BYTES_MAX / 3 * 4 + (512 << 10));

/// An import in progress.
struct Import<'a> {
    service: &'a Service,
    database: Database,
    /// Whether a key that already exists is left as it is, as without `existing=replace`.
    keep_existing: bool,
    /// The number of the next line, from 1.
    line: u64,
    counts: ImportedKeyCounts,
    /// The collection whose first chunk came last, and which later chunks may continue.
    current_collection: Option<collections::CurrentCollection>,
}

/// What an import did with its keys, as reported in the response.
#[derive(Default, Serialize)]
struct ImportedKeyCounts {
    imported: u64,
    /// Keys that already existed and were not overwritten.
    kept: u64,
    /// Imported keys that had already expired.
    #[serde(skip_serializing_if = "Option::is_none")]
    expired: Option<u64>,
    /// Streams and Bloom filters, which were skipped, since an export has only their keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    left_out: Option<u64>,
}

impl ImportedKeyCounts {
    /// The request has not said what should happen to the keys that were kept.
    fn conflict(&self) -> Problem {
        let left_out = self.left_out.map(|it| format!(", {it} left out")).unwrap_or_default();
        let detail = format!(
            "existing keys were left unchanged ({} kept, {} imported{left_out}): add \
             ?existing=replace to overwrite them, or ?existing=keep to accept that",
            self.kept, self.imported
        );
        Problem::new(Kind::KeysExist, detail)
    }

    fn count_imported_key(&mut self, is_expired: bool) {
        self.imported += 1;
        if is_expired {
            *self.expired.get_or_insert(0) += 1;
        }
    }
}

impl Service {
    /// `POST /v1/bulk`: stores the lines of the body, and answers with the counts of keys. It stops
    /// at the first line that fails, and names it; earlier lines stay stored.
    pub(super) async fn import(&self, request: Request<Inbound>) -> Result<Reply, Problem> {
        let database = route::database(request.uri().path())?;
        let [existing] = query::parse(request.uri().query(), ["existing"])?;
        let keep_existing = match existing.as_deref() {
            Some(b"replace") => false,
            None | Some(b"keep") => true,
            Some(_) => return Err(Problem::bad_request("existing: write replace or keep")),
        };
        let has_chosen = existing.is_some();
        let _permit = self.admission.try_import_export_permit()?;
        let mut import = Import {
            service: self,
            database,
            keep_existing,
            line: 1,
            counts: ImportedKeyCounts::default(),
            current_collection: None,
        };
        match import.import_body(request.into_body()).await {
            Ok(()) if !has_chosen && import.counts.kept > 0 => Err(import.counts.conflict()),
            Ok(()) => Ok(whole(StatusCode::OK, "application/json", json(&import.counts))),
            Err(problem) => Err(problem.at_line(import.line)),
        }
    }
}

impl Import<'_> {
    /// Reads the request body to its end, and stores its lines as they become complete.
    async fn import_body(&mut self, mut body: Inbound) -> Result<(), Problem> {
        let (mut text, mut reservation) =
            (Vec::new(), self.service.admission.empty_memory_reservation());
        while let Some(chunk) = next_chunk(&mut body, self.service.body_timeout).await? {
            let end = chunk.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
            let (complete_lines, partial_line) = chunk.split_at(end);
            reservation.grow_to(text.len() + chunk.len())?;
            if !complete_lines.is_empty() {
                append_within_line_limit(&mut text, complete_lines)?;
                self.store_lines(&text).await?;
                text.clear();
            }
            append_within_line_limit(&mut text, partial_line)?;
        }
        self.store_lines(&text).await
    }

    /// Stores the lines of `text` until one fails, and leaves that line's number in `self.line`.
    async fn store_lines(&mut self, text: &[u8]) -> Result<(), Problem> {
        let mut operations = Vec::new();
        for line in text.split_inclusive(|byte| *byte == b'\n').map(<[u8]>::trim_ascii_end) {
            let is_blank = line.is_empty() || line == BYTE_ORDER_MARK;
            match (!is_blank).then(|| item::line(self.database, line, self.keep_existing)) {
                Some(Ok(operation)) => operations.push(operation),
                other => {
                    self.execute_writes(&std::mem::take(&mut operations)).await?;
                    match other {
                        Some(_) if Line::is_collection_line(line) => self.store_chunk(line).await?,
                        Some(_) if DocumentLine::is_document_line(line) => {
                            self.store_document(line).await?;
                        }
                        Some(_) if is_left_out(line) => *self.counts.left_out.get_or_insert(0) += 1,
                        blank_or_bad => drop(blank_or_bad.transpose()?),
                    }
                    self.line += 1;
                }
            }
        }
        self.execute_writes(&operations).await
    }

    /// Runs the writes in sub-batches, counts each key as imported or kept, and advances
    /// `self.line`. Returns at the first write that fails.
    async fn execute_writes(&mut self, mut operations: &[Operation<'_>]) -> Result<(), Problem> {
        while !operations.is_empty() {
            let answers = self.service.sub_batch(operations).await;
            let (done, now_ms) = (operations, wall_ms());
            operations = &operations[answers.len()..];
            for (operation, answer) in done.iter().zip(answers) {
                match answer? {
                    Answer::Written { .. } => {
                        self.counts.count_imported_key(is_expired(&operation.action, now_ms));
                    }
                    Answer::Unmet(_) => self.counts.kept += 1,
                    other => return Err(problem_from_answer(other)),
                }
                self.line += 1;
            }
        }
        Ok(())
    }
}

/// Whether `written` is a put with an absolute expiry time that has passed.
fn is_expired(written: &Action<'_>, now_ms: u64) -> bool {
    let (Action::Put(_, put, _) | Action::PutLong(_, put, _)) = written else { return false };
    matches!(put.expiry, Expiry::AtMs(expires_at_ms) if expires_at_ms <= now_ms)
}

fn append_within_line_limit(text: &mut Vec<u8>, more: &[u8]) -> Result<(), Problem> {
    let bytes = text.len() + more.len();
    if bytes > LINE_BYTES_MAX {
        return Err(Problem::new(Kind::BodyTooLarge, "the line exceeds 86 MiB"));
    }
    // Growing in steps would copy the buffer each time; untouched pages cost nothing.
    if bytes as u64 > BUFFERED_BODY_BYTES_MAX {
        text.reserve_exact(LINE_BYTES_MAX - text.len());
    }
    text.extend_from_slice(more);
    Ok(())
}
