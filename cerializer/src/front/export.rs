//! `GET /v1/bulk`: exports keys and values as lines of JSON, with backpressure from the client.

mod collections;
mod documents;
mod field_expiry;

use std::io;
use std::rc::Rc;

use bytes::Bytes;
use hyper::{Method, Request, StatusCode};
use piccolo_schema::database::Database;
use piccolo_schema::kv::{GetKind, Op, Reason, Scan};
use tokio::sync::{OwnedSemaphorePermit, mpsc};

use super::activity::Activity;
use super::audit;
use super::body::{BUFFERED_BODY_BYTES_MAX, Inbound, SMALL_BODY_BYTES_MAX};
use super::errors::{problem_from_answer, problem_from_failure};
use super::representation::entry_meta;
use super::service::Service;
use crate::http::operation::{Action, Operation};
use crate::http::problem::{Kind, Problem};
use crate::http::reply::{Body, Reply, whole};
use crate::http::{base64, envelope, query, route};
use crate::key::Key;
use crate::upstream::answer::{Answer, Entry};

/// Keys requested per scan page.
const KEYS_PER_SCAN_PAGE: u32 = 1000;

/// The keys of a scan page, and the cursor of the next page.
type KeysAndNextCursor = (Vec<Vec<u8>>, u64);

/// An export in progress.
struct Export {
    service: Rc<Service>,
    database: Database,
    prefix: Vec<u8>,
    /// Output that is not yet sent to the client.
    text: Vec<u8>,
    chunk_sender: mpsc::Sender<io::Result<Bytes>>,
    /// The client connection's timeout state, to which a scan without output reports progress.
    activity: Rc<Activity>,
    _permit: OwnedSemaphorePermit,
}

impl Service {
    /// `GET /v1/bulk`: takes an export permit, scans the first page of keys, and spawns the task
    /// that streams the response body.
    pub(super) async fn export(
        self: &Rc<Self>,
        request: &Request<Inbound>,
    ) -> Result<Reply, Problem> {
        let database = route::database(request.uri().path())?;
        let [prefix] = query::parse(request.uri().query(), ["prefix"])?;
        let (chunk_sender, lines) = mpsc::channel(1);
        let export = Export {
            service: Rc::clone(self),
            database,
            prefix: prefix.unwrap_or_default().into_owned(),
            text: Vec::new(),
            chunk_sender,
            activity: request.body().activity(),
            _permit: self.admission.try_import_export_permit()?,
        };
        // Scan before the head is sent, while a failure can still set the status.
        export.check_read_permission().await?;
        let first = export.scan_page(0).await?;
        tokio::task::spawn_local(export.run(first));
        Ok(whole(StatusCode::OK, "application/x-ndjson", "").map(|_| Body::streamed(lines)))
    }
}

impl Export {
    /// `SCAN` lists keys that the user may not read. Reading a key with the prefix gives most such
    /// exports a 403 instead of an aborted body.
    async fn check_read_permission(&self) -> Result<(), Problem> {
        if self.service.cluster.connector.credentials.is_default_user() {
            return Ok(());
        }
        let key = Key { database: self.database, name: &[&self.prefix[..], b"*"].concat() };
        match self.service.entry(key, GetKind::Head).await {
            Err(problem) if problem.kind == Kind::Forbidden => Err(problem),
            _ => Ok(()),
        }
    }

    /// Streams all pages. A failure aborts the response body, so that the client notices.
    async fn run(mut self, first: KeysAndNextCursor) {
        if let Err(problem) = self.write_pages(first).await
            && self.chunk_sender.send(Err(io::Error::other(problem.detail.clone()))).await.is_ok()
        {
            if problem.kind == Kind::Forbidden {
                let user = &self.service.cluster.connector.credentials.user;
                audit::record(
                    audit::DENIED,
                    user,
                    self.activity.client,
                    &Method::GET,
                    route::Route::Bulk,
                );
            } else {
                tracing::warn!("export aborted: {}", problem.detail);
            }
        }
    }

    /// Sends the keys of the given scan page with their values, then scans and sends all the rest.
    async fn write_pages(
        &mut self,
        (mut keys, mut cursor): KeysAndNextCursor,
    ) -> Result<(), Problem> {
        loop {
            self.export_keys_with_values(keys).await?;
            self.flush().await?;
            if cursor == 0 {
                return Ok(());
            }
            (keys, cursor) = self.scan_page(cursor).await?;
            // A rare prefix can produce no output for long, which must not count as a timeout.
            self.activity.on_progress();
        }
    }

    async fn scan_page(&self, cursor: u64) -> Result<KeysAndNextCursor, Problem> {
        let scan = Scan { cursor, count: KEYS_PER_SCAN_PAGE, prefix: &self.prefix, pattern: b"" };
        match self.service.cluster.call(Key::none_of(self.database), Op::Scan(scan)).await {
            Ok(Answer::Page { cursor, keys }) => Ok((keys, cursor)),
            Ok(other) => Err(problem_from_answer(other)),
            Err(failure) => Err(problem_from_failure(&failure, false)),
        }
    }

    /// Reads the keys in sub-batches, and writes the lines of each string or collection. Keys
    /// deleted since the scan are skipped.
    async fn export_keys_with_values(&mut self, keys: Vec<Vec<u8>>) -> Result<(), Problem> {
        let database = self.database;
        let read = |key: Vec<u8>| Operation { database, key: key.into(), action: Action::Get };
        let reads: Vec<_> = keys.into_iter().map(read).collect();
        let mut done = 0;
        while done < reads.len() {
            for answer in self.service.sub_batch(&reads[done..]).await {
                let key = &reads[done].key;
                match answer? {
                    Answer::Entry(entry) => match &entry.value {
                        Some(value) => self.write_short_value(key, &entry, value).await?,
                        None => self.write_long_value(key).await?,
                    },
                    Answer::Refused { reason: Reason::WrongType, .. } => {
                        self.write_collection(key).await?;
                    }
                    Answer::Absent => {}
                    other => return Err(problem_from_answer(other)),
                }
                done += 1;
            }
        }
        Ok(())
    }

    /// Adds the JSON line of a key whose whole value is in memory to the output.
    async fn write_short_value(
        &mut self,
        key: &[u8],
        entry: &Entry,
        value: &[u8],
    ) -> Result<(), Problem> {
        self.text.push(b'{');
        envelope::append_fields(key, value, &entry_meta(entry), &mut self.text);
        self.buffer_output(b"}\n").await
    }

    /// Downloads the value and writes its line; does nothing if the key is gone. A value above 1
    /// MiB is always written in base64, since only its end shows if it is UTF-8.
    async fn write_long_value(&mut self, key: &[u8]) -> Result<(), Problem> {
        let target = Key { database: self.database, name: key };
        let (entry, mut download) = match self.service.start_value_download(target).await {
            Err(problem) if problem.kind == Kind::NoSuchKey => return Ok(()),
            other => other?,
        };
        let limit = self.service.body_timeout;
        if u64::from(entry.value_bytes) <= BUFFERED_BODY_BYTES_MAX {
            return self.write_short_value(key, &entry, &download.read_all(limit).await?).await;
        }
        let (before, after) = envelope::around_base64(key, &entry_meta(&entry));
        let mut encoder = base64::Encoder::default();
        self.buffer_output(&before).await?;
        while let Some(chunk) = download.next_value_chunk(limit).await? {
            self.buffer_output(encoder.push(&chunk).as_bytes()).await?;
        }
        self.buffer_output(encoder.finish().as_bytes()).await?;
        self.buffer_output(&after).await
    }

    /// Appends `text` to the output, and flushes once 64 KiB are buffered.
    async fn buffer_output(&mut self, text: &[u8]) -> Result<(), Problem> {
        self.text.extend_from_slice(text);
        if self.text.len() as u64 >= SMALL_BODY_BYTES_MAX { self.flush().await } else { Ok(()) }
    }

    /// Waits until the client can take a chunk, and passes on the buffered output, if any. Fails if
    /// the client has disconnected.
    async fn flush(&mut self) -> Result<(), Problem> {
        let permit = self.chunk_sender.reserve().await;
        let permit = permit.map_err(|_| Problem::new(Kind::BodyTimeout, "client disconnected"))?;
        if !self.text.is_empty() {
            permit.send(Ok(std::mem::take(&mut self.text).into()));
        }
        Ok(())
    }
}
