//! Imports collections over RESP, since the native protocol cannot write them.

use piccolo_schema::collection::Chunk;

use super::Import;
use crate::clock::wall_ms;
use crate::front::errors::fail_on_error_reply;
use crate::front::sub_batch::check_value_bytes;
use crate::http::collection::{LINE_BYTES_MAX, Line};
use crate::http::problem::{Kind, Problem};
use crate::key::Key;
use crate::resp::{self, Commands, Token};

/// How far a node's clock may be ahead when it lets imported fields expire.
const CLOCK_SKEW_MILLIS_MAX: u64 = 1000;

/// The collection whose first chunk was seen most recently.
pub(super) struct CurrentCollection {
    key: Vec<u8>,
    is_skipped_as_existing: bool,
    /// When all elements stored so far have expired; `u64::MAX` if one never does.
    empty_at_ms: u64,
}

impl Import<'_> {
    /// Stores a line that is a chunk of a collection.
    pub(super) async fn store_chunk(&mut self, text: &[u8]) -> Result<(), Problem> {
        if text.len() > LINE_BYTES_MAX {
            return Err(Problem::new(Kind::BodyTooLarge, "the collection line exceeds 32 MiB"));
        }
        // Memory for the line's strings, and for the commands built from them.
        let mut reservation = self.service.admission.empty_memory_reservation();
        reservation.grow_to(2 * text.len())?;
        let line = Line::parse(text, wall_ms())?;
        let bytes_max = self.service.body_bytes_max;
        line.strings
            .iter()
            .try_for_each(|string| check_value_bytes(string.len() as u64, bytes_max))?;
        let (chunk, mut transaction) = (line.piece(), Commands::default());
        chunk.write_with_field_expiry(&line.strings, &line.field_expiries, |args| {
            transaction.push(args);
        });
        match chunk.offset {
            0 => self.store_first_chunk(&chunk, &transaction).await?,
            _ => self.store_later_chunk(&chunk, &transaction).await?,
        }
        if let Some(current) =
            self.current_collection.as_mut().filter(|current| current.key == chunk.key)
        {
            let expiries = line.field_expiries.iter().map(|at| at.unwrap_or(u64::MAX));
            current.empty_at_ms = expiries.fold(current.empty_at_ms, u64::max);
        }
        Ok(())
    }

    /// Replaces the key with this chunk, unless it exists and `keep_existing` is set. Counts the
    /// key as imported or kept, and makes it the current collection.
    async fn store_first_chunk(
        &mut self,
        chunk: &Chunk<'_>,
        transaction: &Commands,
    ) -> Result<(), Problem> {
        let is_skipped_as_existing = if self.keep_existing {
            let key = Key { database: self.database, name: chunk.key };
            !self.service.execute_if_absent(key, transaction).await?
        } else {
            self.run_transaction(chunk.key, transaction).await.map(|_| false)?
        };
        if is_skipped_as_existing {
            self.counts.kept += 1;
        } else {
            self.counts.count_imported_key(chunk.has_expired(wall_ms()));
        }
        self.current_collection = Some(CurrentCollection {
            key: chunk.key.to_vec(),
            is_skipped_as_existing,
            empty_at_ms: 0,
        });
        Ok(())
    }

    /// Appends a chunk, or skips it if its collection was kept. Fails if the earlier chunks are
    /// missing and have not expired, or if `keep_existing` is set and it is not the current
    /// collection.
    async fn store_later_chunk(
        &self,
        chunk: &Chunk<'_>,
        transaction: &Commands,
    ) -> Result<(), Problem> {
        let is_contiguous =
            match self.current_collection.as_ref().filter(|current| current.key == chunk.key) {
                Some(current) if current.is_skipped_as_existing => true,
                None if self.keep_existing => false,
                _ if self.append_if_contiguous(chunk, transaction).await? => true,
                Some(current) if current.empty_at_ms <= wall_ms() + CLOCK_SKEW_MILLIS_MAX => {
                    self.run_transaction(chunk.key, transaction).await.map(|_| true)?
                }
                _ => chunk.has_expired(wall_ms()),
            };
        let detail = if self.keep_existing {
            "the elements before this offset are not in this request: resend the key from offset \
             0, or resume with ?existing=replace"
        } else {
            "the elements before this offset are missing: resend the key from offset 0"
        };
        is_contiguous.then_some(()).ok_or_else(|| Problem::bad_request(detail))
    }

    /// Writes a later chunk if the earlier chunks are stored. Returns whether they were.
    async fn append_if_contiguous(
        &self,
        chunk: &Chunk<'_>,
        transaction: &Commands,
    ) -> Result<bool, Problem> {
        let mut probe = Commands::default();
        chunk.count_only(|args| probe.push(args));
        Ok(chunk.has_earlier_chunks(self.run_transaction(chunk.key, &probe).await?)
            && chunk.has_earlier_chunks(self.run_transaction(chunk.key, transaction).await?))
    }

    /// Runs `transaction` on the key `name`. Returns its first result, or 0 if that is not an
    /// integer.
    async fn run_transaction(&self, name: &[u8], transaction: &Commands) -> Result<u64, Problem> {
        let (service, key) = (self.service, Key { database: self.database, name });
        let reservation = &mut service.admission.empty_memory_reservation();
        let replies = service.execute_resp_commands(key, transaction, reservation).await?;
        let replies = fail_on_error_reply(replies)?;
        let first = resp::tokens(&replies).nth(transaction.count);
        Ok(if let Some(Token::Integer(found)) = first { found as u64 } else { 0 })
    }
}
