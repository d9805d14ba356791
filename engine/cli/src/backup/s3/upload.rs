//! A multipart upload that replaces no object, and is read back before it counts.

use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

use rusty_s3::S3Action;
use rusty_s3::actions::{CompleteMultipartUploadResponse, CreateMultipartUpload};
use ureq::http::StatusCode;
use ureq::http::header::ETAG;

use super::failure::Failure;
use super::{PART_BYTES, S3, parts};
use crate::backup::{BackupError, check_interrupt};

/// The limit of S3.
const PARTS_MAX: u64 = 10_000;

struct Upload<'a> {
    s3: &'a S3,
    name: &'a str,
    key: &'a str,
    id: &'a str,
    file: &'a File,
    path: &'a Path,
    bytes: u64,
}

impl S3 {
    /// `path` is what messages call `file`.
    pub(crate) fn upload(&self, name: &str, file: &File, path: &Path) -> Result<(), BackupError> {
        let bytes = file.metadata().map_err(|error| BackupError::Read(path.into(), error))?.len();
        let key = &self.key(name);
        let action = self.bucket.create_multipart_upload(Some(&self.credentials), key);
        let created = self.client.call(action, &[], |reply| {
            CreateMultipartUpload::parse_response(str::from_utf8(reply.body()).ok()?).ok()
        });
        let created = created.map_err(self.error("write", name))?;
        Upload { s3: self, name, key, id: created.upload_id(), file, path, bytes }.run()
    }
}

impl Upload<'_> {
    fn run(&self) -> Result<(), BackupError> {
        let Self { s3, name, .. } = self;
        let unverified = |error: BackupError| error.and("an unverified backup may remain");
        let etags = self.send_parts().inspect_err(|_| self.abort())?;
        let refusal = match self.complete(&etags).inspect_err(|_| self.abort()) {
            Ok(()) => None,
            Err(Failure::Refused(StatusCode::PRECONDITION_FAILED, _)) => {
                Some(BackupError::Exists(s3.path(name)))
            }
            Err(it) if it.is_transient() => return Err(unverified(s3.error("write", name)(it))),
            Err(it) => Some(s3.error("write", name)(it)),
        };
        // A retry is refused if only the reply to the first attempt was lost.
        if self.is_stored().map_err(unverified)? {
            return Ok(());
        }
        refusal.map_or(Ok(()), Err)?;
        let error = BackupError::Invalid(s3.path(name), "differs from what was uploaded".into());
        Err(if s3.delete(name).is_ok() { error } else { error.and("delete it") })
    }

    /// Returns the parts' ETags.
    fn send_parts(&self) -> Result<Vec<String>, BackupError> {
        let S3 { bucket, credentials, client, .. } = self.s3;
        let send = |(part, number)| {
            check_interrupt()?;
            let action = bucket.upload_part(Some(credentials), self.key, number, self.id);
            let etag = client.call(action, &self.read(&part)?, |reply| {
                reply.headers().get(ETAG)?.to_str().ok().map(String::from)
            });
            etag.map_err(self.s3.error("write", self.name))
        };
        let part_bytes = PART_BYTES.max(self.bytes.div_ceil(PARTS_MAX));
        parts("uploading", self.bytes, part_bytes).zip(1..).map(send).collect()
    }

    fn complete(&self, etags: &[String]) -> Result<(), Failure> {
        let S3 { bucket, credentials, client, .. } = self.s3;
        let etags = etags.iter().map(String::as_str);
        let plain = bucket.complete_multipart_upload(Some(credentials), self.key, self.id, etags);
        let (body, mut conditional) = (plain.clone().body(), plain.clone());
        conditional.headers_mut().insert("if-none-match", "*");
        // S3 can report an error in the body of a reply with status 200.
        let send = |action| {
            client.call(action, body.as_bytes(), |reply| {
                let text = str::from_utf8(reply.body()).ok()?;
                CompleteMultipartUploadResponse::parse(text.trim()).ok().map(drop)
            })
        };
        match send(conditional) {
            Err(Failure::Refused(StatusCode::NOT_IMPLEMENTED, _)) => send(plain),
            outcome => outcome,
        }
    }

    fn abort(&self) {
        let S3 { bucket, credentials, client, .. } = self.s3;
        client.clean_up(bucket.abort_multipart_upload(Some(credentials), self.key, self.id));
    }

    fn is_stored(&self) -> Result<bool, BackupError> {
        if self.s3.size(self.name)? != Some(self.bytes) {
            return Ok(false);
        }
        for part in parts("comparing", self.bytes, PART_BYTES) {
            if self.s3.read(self.name, &part)? != self.read(&part)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn read(&self, part: &Range<u64>) -> Result<Vec<u8>, BackupError> {
        let mut bytes = vec![0; (part.end - part.start) as usize];
        let result = self.file.read_exact_at(&mut bytes, part.start);
        result.map(|()| bytes).map_err(|error| BackupError::Read(self.path.into(), error))
    }
}
