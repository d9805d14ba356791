//! Tells the writes of clients from those that a master replicates when keys and fields expire.

use piccolo_resp::value::{self, Token};

use super::translate::Write;
use crate::import::keys::expiry;
use crate::transfer::error::ImportError;
use crate::transfer::remote::bulk::PIPELINE_COMMANDS_MAX;
use crate::transfer::remote::connection::RetryingConnection;
use crate::transfer::remote::socket::{Request, encode_command};

/// Classifies the writes of one master.
#[derive(Default)]
pub(super) struct Activity {
    /// The key of the previous write, if that was `HDEL`. A `DEL` can follow its last field.
    shrunk_hash: Option<Vec<u8>>,
}

impl Activity {
    /// Whether `writes`, which the target has not applied yet, do more than delete what expires by
    /// `expired_until`.
    pub(super) fn has_client_write(
        &mut self,
        writes: &[Write],
        target: &mut RetryingConnection,
        expired_until: i64,
    ) -> Result<bool, ImportError> {
        let is_expired = |token: Token<'_>| match token {
            Token::Integer(time) => {
                time != -1 && expiry::original(time).unwrap_or(time) <= expired_until
            }
            other => matches!(other, Token::Array(_)),
        };
        let runs = writes.chunk_by(|one, next| one.database == next.database);
        for run in runs.flat_map(|run| run.chunks(PIPELINE_COMMANDS_MAX)) {
            let Some(queries) = self.expiry_queries(run) else { return Ok(true) };
            target.select(run[0].database);
            if !value::tokens(&target.call_all(&queries)?.concat()).all(is_expired) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The queries for the expiry times of what `writes` delete; `None` if they do anything else.
    fn expiry_queries(&mut self, writes: &[Write]) -> Option<Vec<Request>> {
        let mut queries = Vec::new();
        for write in writes {
            let shrunk_hash = self.shrunk_hash.take();
            match write.words.iter().map(Vec::as_slice).collect::<Vec<_>>()[..] {
                // A read that is replicated because it caches its result.
                [b"PFCOUNT", ..] => {}
                [b"DEL" | b"UNLINK", key] if shrunk_hash.as_deref() == Some(key) => {}
                [b"DEL" | b"UNLINK", key] => queries.push(encode_command(&[b"PEXPIRETIME", key])),
                [b"HDEL", key, ref fields @ ..] => {
                    let count = fields.len().to_string();
                    let head = [b"HPEXPIRETIME", key, b"FIELDS", count.as_bytes()];
                    queries.push(encode_command(&[&head[..], fields].concat()));
                    self.shrunk_hash = Some(key.into());
                }
                _ => return None,
            }
        }
        Some(queries)
    }
}
