//! Exports JSON documents.

use piccolo_schema::kv::Expiry;

use super::Export;
use super::collections::with_key;
use crate::clock::wall_ms;
use crate::front::body::SMALL_BODY_BYTES_MAX;
use crate::http::condition::Conditions;
use crate::http::document::line;
use crate::http::document::request::{Action, DocumentRequest};
use crate::http::problem::{Kind, Problem};
use crate::key::Key;

impl Export {
    /// Writes the line of a document, unless the key is gone. A failed read is tried once more,
    /// since an abort costs the whole export.
    pub(super) async fn write_document(&mut self, name: &[u8]) -> Result<(), Problem> {
        let key = Key { database: self.database, name };
        let request = DocumentRequest::at_root(Action::Get, Conditions::default(), Expiry::Keep);
        let mut found = self.service.read_document(key, &request).await;
        if found.is_err() {
            found = self.service.read_document(key, &request).await;
        }
        let found = match found {
            Err(problem) if problem.kind == Kind::NoSuchKey => return Ok(()),
            other => other.map_err(|problem| with_key(name, problem))?,
        };
        line::append_start(name, found.expires_at_ms, wall_ms(), &mut self.text);
        for chunk in found.text.chunks(SMALL_BODY_BYTES_MAX as usize) {
            self.buffer_output(chunk).await?;
        }
        self.buffer_output(b"}\n").await
    }
}
