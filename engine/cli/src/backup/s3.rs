//! The objects under a prefix in S3-compatible storage. `rusty_s3` signs the requests and parses
//! the replies, and the `client` sends them.

mod client;
mod environment;
mod failure;
mod upload;

use std::fs::File;
use std::io::ErrorKind;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rusty_s3::actions::ListObjectsV2;
use rusty_s3::{Bucket, Credentials, S3Action};

use self::client::Client;
use self::failure::Failure;
use super::store::Object;
use super::{BackupError, check_interrupt};
use crate::import::progress::Progress;

/// The unit of transfer and of retry. S3 wants at least 5 MiB.
const PART_BYTES: u64 = 8 << 20;

pub(super) struct S3 {
    bucket: Bucket,
    /// Empty, or ends with a slash.
    prefix: String,
    credentials: Credentials,
    client: Client,
}

impl S3 {
    pub(super) fn path(&self, name: &str) -> PathBuf {
        format!("s3://{}/{}", self.bucket.name(), self.key(name)).into()
    }

    pub(super) fn put(&self, name: &str, bytes: &[u8]) -> Result<(), BackupError> {
        let key = self.key(name);
        let action = self.bucket.put_object(Some(&self.credentials), &key);
        self.client.call(action, bytes, |_| Some(())).map_err(self.error("write", name))
    }

    pub(super) fn delete(&self, name: &str) -> Result<(), BackupError> {
        let key = self.key(name);
        let action = self.bucket.delete_object(Some(&self.credentials), &key);
        self.client.call(action, &[], |_| Some(())).map_err(self.error("delete", name))
    }

    pub(super) fn list(&self, prefix: &str) -> Result<Vec<Object>, BackupError> {
        let mut action = self.bucket.list_objects_v2(Some(&self.credentials));
        action.with_prefix(self.key(prefix));
        action.with_delimiter("/");
        let (mut objects, mut next) = (Vec::new(), action.clone());
        loop {
            let page = self.client.call(next, &[], |reply| {
                ListObjectsV2::parse_response(str::from_utf8(reply.body()).ok()?).ok()
            });
            let page = page.map_err(self.error("list", ""))?;
            objects.extend(page.contents.iter().filter_map(|it| {
                Some(Object { name: it.key.strip_prefix(&self.prefix)?.into(), bytes: it.size? })
            }));
            let Some(token) = page.next_continuation_token else { return Ok(objects) };
            check_interrupt()?;
            next = action.clone();
            next.with_continuation_token(token);
        }
    }

    /// `None` if the object does not exist. A `HEAD` request would not say why it was refused.
    pub(super) fn size(&self, name: &str) -> Result<Option<u64>, BackupError> {
        Ok(self.list(name)?.iter().find(|it| it.name == name).map(|it| it.bytes))
    }

    /// `path` is what messages call `file`.
    pub(super) fn download(&self, name: &str, file: &File, path: &Path) -> Result<(), BackupError> {
        let why = "no such object (a prefix needs a trailing slash)";
        let missing = std::io::Error::new(ErrorKind::NotFound, why);
        let bytes = self.size(name)?.ok_or_else(|| BackupError::Open(self.path(name), missing))?;
        parts("downloading", bytes, PART_BYTES).try_for_each(|part| {
            let written = file.write_all_at(&self.read(name, &part)?, part.start);
            written.map_err(|error| BackupError::Write(path.into(), error))
        })
    }

    fn read(&self, name: &str, part: &Range<u64>) -> Result<Vec<u8>, BackupError> {
        check_interrupt()?;
        let key = self.key(name);
        let mut action = self.bucket.get_object(Some(&self.credentials), &key);
        action.headers_mut().insert("range", format!("bytes={}-{}", part.start, part.end - 1));
        let bytes = self.client.call(action, &[], |reply| {
            Some(reply.into_body()).filter(|it| it.len() as u64 == part.end - part.start)
        });
        bytes.map_err(self.error("read", name))
    }

    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    fn error(&self, verb: &str, name: &str) -> impl FnOnce(Failure) -> BackupError {
        move |failure| {
            let (path, host) = (self.path(name), self.bucket.base_url().authority());
            let why = format!("cannot {verb} {} at {host}: {failure}", path.display());
            check_interrupt().err().unwrap_or(BackupError::Store(why))
        }
    }
}

/// Divides a transfer, and shows its progress.
fn parts(verb: &'static str, bytes: u64, part_bytes: u64) -> impl Iterator<Item = Range<u64>> {
    let mut progress = Progress::start(verb, bytes);
    (0..bytes).step_by(part_bytes as usize).map(move |start| {
        progress.advance(0, start.min(part_bytes));
        start..bytes.min(start + part_bytes)
    })
}
