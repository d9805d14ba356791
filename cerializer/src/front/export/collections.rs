//! Exports collections over RESP, since the native protocol cannot read them.

use piccolo_schema::collection::{self, Chunk, CollectionType, PageCursor};

use super::Export;
use crate::clock::wall_ms;
use crate::front::admission::MemoryReservation;
use crate::front::errors::fail_on_error_reply;
use crate::http::collection::{append_left_out, append_line};
use crate::http::problem::{Kind, Problem};
use crate::http::query;
use crate::key::Key;
use crate::resp::{self, Commands, Token};

/// What an export must know of a collection before it reads the elements.
struct Header {
    collection_type: CollectionType,
    expires_at_ms: Option<u64>,
    bytes: usize,
}

impl Export {
    /// Writes the lines of a key that is not a string. A stream or a Bloom filter gets only a
    /// marker line, and a key that is gone gets none.
    pub(super) async fn write_collection(&mut self, key: &[u8]) -> Result<(), Problem> {
        let Some(Header { collection_type, expires_at_ms, bytes }) = self.fetch_header(key).await?
        else {
            return Ok(());
        };
        if collection_type == CollectionType::Json {
            return self.write_document(key).await;
        }
        let Some(kind) = collection_type.kind().filter(|it| *it != collection::Kind::Stream) else {
            append_left_out(key, collection_type, &mut self.text);
            return self.buffer_output(b"").await;
        };
        let first = Chunk { key, kind, offset: 0, expires_at_ms };
        self.write_chunks(first, PageCursor::new(kind, bytes)).await
    }

    /// Writes one line per page of the collection.
    async fn write_chunks(
        &mut self,
        mut chunk: Chunk<'_>,
        mut walk: PageCursor,
    ) -> Result<(), Problem> {
        let key = chunk.key;
        let service = std::rc::Rc::clone(&self.service);
        loop {
            let mut reservation = service.admission.empty_memory_reservation();
            let command = walk.next_page_command(key, |args| Commands::of(args));
            let reply = self.run_read_commands(key, &command, &mut reservation).await;
            // Elements may be far longer than the earlier ones: retry with a smaller page.
            if let (Err(_), Some(narrow)) = (&reply, walk.with_smallest_page()) {
                walk = narrow;
                continue;
            }
            let reply = reply?;
            let (cursor, strings) = parse_page(chunk.kind, &reply);
            // The reply, its base64, and the line.
            reservation.grow_to(4 * reply.len())?;
            let next = walk.advance(cursor, &strings);
            let (strings, expiries) = match chunk.kind {
                collection::Kind::Hash => self.with_field_expiries(key, strings).await?,
                _ => (strings, Vec::new()),
            };
            if !strings.is_empty() {
                append_line(&chunk, &strings, &expiries, wall_ms(), &mut self.text);
                self.buffer_output(b"").await?;
            }
            chunk.offset += (strings.len() / chunk.kind.width()) as u64;
            let Some(next) = next else { return Ok(()) };
            walk = next;
        }
    }

    /// `None` if the key is gone.
    async fn fetch_header(&self, key: &[u8]) -> Result<Option<Header>, Problem> {
        let mut commands = Commands::of(&[b"TYPE", key]);
        commands.push(&[b"PEXPIRETIME", key]);
        commands.push(&[b"MEMORY".as_slice(), b"USAGE", key]);
        let mut reservation = self.service.admission.empty_memory_reservation();
        let replies = self.run_read_commands(key, &commands, &mut reservation).await?;
        drop(reservation);
        let tokens: Vec<_> = resp::tokens(&replies).collect();
        let [Token::Status(name), Token::Integer(expires_at_ms @ -1..), Token::Integer(bytes)] =
            tokens[..]
        else {
            return Ok(None);
        };
        let collection_type = CollectionType::named(name)
            .ok_or_else(|| unreadable_key_problem(key, "its type changed"))?;
        let expires_at_ms = expires_at_ms.try_into().ok();
        Ok(Some(Header { collection_type, expires_at_ms, bytes: bytes as usize }))
    }

    /// Runs read commands; an error reply is a problem.
    async fn run_read_commands(
        &self,
        name: &[u8],
        commands: &Commands,
        reservation: &mut MemoryReservation<'_>,
    ) -> Result<Vec<u8>, Problem> {
        let replies = self.read_with_retry(name, commands, reservation).await;
        replies.and_then(fail_on_error_reply).map_err(|problem| with_key(name, problem))
    }

    /// Retries once after any failure, even a timeout, since an abort costs the whole export.
    pub(super) async fn read_with_retry(
        &self,
        name: &[u8],
        commands: &Commands,
        reservation: &mut MemoryReservation<'_>,
    ) -> Result<Vec<u8>, Problem> {
        let key = Key { database: self.database, name };
        match self.service.execute_resp_commands(key, commands, reservation).await {
            Err(_) => self.service.execute_resp_commands(key, commands, reservation).await,
            replies => replies,
        }
    }
}

/// Names the key for the log. A missing permission stays as it is, for the audit log.
pub(super) fn with_key(key: &[u8], problem: Problem) -> Problem {
    match problem.kind {
        Kind::Forbidden => problem,
        _ => unreadable_key_problem(key, &problem.detail),
    }
}

/// Parses a page into its cursor, which a list does not have, and its strings.
fn parse_page(kind: collection::Kind, reply: &[u8]) -> (Option<u64>, Vec<&[u8]>) {
    let mut strings = resp::bulk_strings(reply);
    let cursor = (kind != collection::Kind::List).then(|| resp::number(strings.next()?).ok());
    (cursor.flatten(), strings.collect())
}

fn unreadable_key_problem(key: &[u8], why: &str) -> Problem {
    Problem::new(Kind::BadGateway, format!("cannot read collection {:?}: {why}", query::shown(key)))
}
