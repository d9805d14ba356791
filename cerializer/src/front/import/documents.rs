//! Imports JSON documents.

use piccolo_schema::kv::Expiry;

use super::Import;
use crate::clock::wall_ms;
use crate::front::sub_batch::check_value_bytes;
use crate::http::condition::Conditions;
use crate::http::document::line::DocumentLine;
use crate::http::document::request::{Action, DocumentRequest};
use crate::http::problem::{Kind, Problem};
use crate::key::Key;

impl Import<'_> {
    /// Stores a line that has a document, and counts its key as imported or kept.
    pub(super) async fn store_document(&mut self, text: &[u8]) -> Result<(), Problem> {
        let DocumentLine { key, document, expiry } = DocumentLine::parse(text)?;
        check_value_bytes(document.len() as u64, self.service.body_bytes_max)?;
        let _copy = self.service.reserve_for_command(document.len())?;
        let conditions =
            if self.keep_existing { Conditions::ABSENT } else { Conditions::default() };
        let request = DocumentRequest::at_root(Action::Put, conditions, expiry);
        let command = request.command(&key, Some(document));
        let key = Key { database: self.database, name: &key };
        match self.service.write_document(key, &command, 0).await {
            Ok(_) => {
                let is_expired = matches!(expiry, Expiry::AtMs(at) if at <= wall_ms());
                self.counts.count_imported_key(is_expired);
            }
            Err(problem) if problem.kind == Kind::VersionMismatch => self.counts.kept += 1,
            Err(problem) => return Err(problem),
        }
        Ok(())
    }
}
