//! Multipart uploads. One that is not completed is aborted, since its parts would be billed.

use std::mem;
use std::sync::{Mutex, MutexGuard, PoisonError};

use ureq::http::Method;

use super::client::{ATTEMPTS_MAX, Retried};
use super::failure::Failure;
use super::http::header;
use super::parts::{self, PART_BYTES};
use super::request::Request;
use super::upload::{Checksum, Content, with_checksum};
use super::{S3, xml};
use crate::backup::{BackupError, check_interrupt};
use crate::transfer::progress::print_line;

/// The limit of S3.
const PARTS_MAX: u64 = 10_000;
const ABANDONED_MAX: usize = 16;

/// The names and ids of uploads that could not be aborted. The next upload tries again.
#[derive(Default)]
pub(super) struct Abandoned(Mutex<Vec<(String, String)>>);

impl Abandoned {
    fn lock(&self) -> MutexGuard<'_, Vec<(String, String)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl S3 {
    /// The inner result is that of the completion, after whose failure the object may exist.
    pub(super) fn upload_in_parts(
        &self,
        name: &str,
        content: &Content<'_>,
    ) -> Result<Result<Checksum, Failure>, BackupError> {
        for _ in 1..ATTEMPTS_MAX {
            match self.attempt_upload(name, content)? {
                Err(failure) if failure.is_conflict() => check_interrupt()?,
                outcome => return Ok(outcome),
            }
        }
        self.attempt_upload(name, content)
    }

    fn attempt_upload(
        &self,
        name: &str,
        content: &Content<'_>,
    ) -> Result<Result<Checksum, Failure>, BackupError> {
        let request = self.new_object(Method::POST, name).query("uploads", "");
        let created = self.client.call(&request, |reply| {
            Some((xml::upload_id(reply.body())?, reply.extensions().get::<Retried>().is_some()))
        });
        let (id, was_retried) = created.map_err(self.error("write", name))?;
        let abandoned = mem::take(&mut *self.abandoned.lock());
        for (name, id) in abandoned {
            self.abort(&name, &id);
        }
        let outcome = self.send_parts(name, &id, content).map(|it| self.complete(name, &id, &it));
        match outcome {
            Ok(Ok(_)) if was_retried => self.abort_duplicates(name),
            Ok(Ok(_)) => {}
            _ => self.abort(name, &id),
        }
        outcome
    }

    /// Returns the parts' ETags.
    fn send_parts(
        &self,
        name: &str,
        id: &str,
        content: &Content<'_>,
    ) -> Result<Vec<(String, Checksum)>, BackupError> {
        let part_bytes = PART_BYTES.max(content.body.size().div_ceil(PARTS_MAX));
        parts::transfer("uploading", 0..content.body.size(), part_bytes, |part| {
            let request = self
                .request(Method::PUT, name)
                .query("uploadId", id)
                .query("partNumber", (part.start / part_bytes + 1).to_string());
            let (request, check) = with_checksum(request, &content.part(part))?;
            let sent = self.client.call(&request, |reply| {
                let etag = header(&reply, "etag");
                (!etag.is_empty()).then(|| (etag.into(), check(&reply)))
            });
            sent.map_err(self.error("write", name))
        })
    }

    fn complete(
        &self,
        name: &str,
        id: &str,
        parts: &[(String, Checksum)],
    ) -> Result<Checksum, Failure> {
        let body = xml::completion(parts.iter().map(|(etag, _)| etag.as_str()));
        let request = self.request(Method::POST, name).query("uploadId", id).text(&body);
        self.call_unless_exists(&request, |reply| xml::completed(reply.body()))?;
        let is_confirmed = parts.iter().all(|(_, checksum)| *checksum == Checksum::Confirmed);
        Ok(if is_confirmed { Checksum::Confirmed } else { Checksum::Unconfirmed })
    }

    fn abort(&self, name: &str, id: &str) {
        let request = self.request(Method::DELETE, name).query("uploadId", id);
        // The second attempt is for a connection that the server has closed.
        match self.client.clean_up(&request).or_else(|_| self.client.clean_up(&request)) {
            Err(failure) if failure.code() != Some("NoSuchUpload") => {
                let path = self.path(name);
                let path = path.display();
                print_line(&format!("warning: cannot abort the upload of {path}: {failure}"));
                let mut abandoned = self.abandoned.lock();
                if abandoned.len() < ABANDONED_MAX {
                    abandoned.push((name.into(), id.into()));
                }
            }
            _ => {}
        }
    }

    /// Aborts uploads whose ids were lost with a reply. They are empty, so a failure costs nothing.
    fn abort_duplicates(&self, name: &str) {
        let key = self.key(name);
        let request = Request::new(Method::GET, "").query("uploads", "").query("prefix", &key);
        let reply = self.client.clean_up(&request).ok();
        for id in reply.and_then(|it| xml::open_uploads(it.body(), &key)).unwrap_or_default() {
            self.abort(name, &id);
        }
    }
}
