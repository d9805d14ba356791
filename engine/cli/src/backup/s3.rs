//! The objects under a prefix in S3-compatible storage.

mod body;
mod client;
mod credentials;
mod endpoint;
mod environment;
mod failure;
mod http;
mod multipart;
mod parts;
mod profiles;
mod request;
mod signature;
mod tls;
mod upload;
mod wait;
mod xml;

use std::fs::File;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;

use ureq::http::{Method, StatusCode};

use self::client::Client;
use self::failure::Failure;
use self::http::header;
use self::multipart::Abandoned;
use self::parts::PART_BYTES;
use self::request::Request;
use super::store::Object;
use super::{BackupError, check_interrupt};

pub(super) struct S3 {
    bucket: String,
    /// Empty, or ends with a slash.
    prefix: String,
    /// The headers that ask for server-side encryption.
    encryption: Vec<(&'static str, String)>,
    client: Client,
    /// Whether the server has refused `If-None-Match` as not implemented.
    lacks_conditions: AtomicBool,
    abandoned: Abandoned,
}

impl S3 {
    pub(super) fn path(&self, name: &str) -> PathBuf {
        format!("s3://{}/{}", self.bucket, self.key(name)).into()
    }

    /// Succeeds also if the object does not exist, which Google Cloud Storage reports as an error.
    pub(super) fn delete(&self, name: &str) -> Result<(), BackupError> {
        match self.client.call(&self.request(Method::DELETE, name), |_| Some(())) {
            Err(failure) if failure.code() == Some("NoSuchKey") => Ok(()),
            outcome => outcome.map_err(self.error("delete", name)),
        }
    }

    pub(super) fn list(&self, prefix: &str) -> Result<Vec<Object>, BackupError> {
        let mut request = Request::new(Method::GET, "")
            .query("list-type", "2")
            .query("encoding-type", "url")
            .query("delimiter", "/")
            .query("prefix", self.key(prefix));
        let mut objects = Vec::new();
        loop {
            let page = self.client.call(&request, |reply| xml::page(reply.body(), &self.prefix));
            let page = page.map_err(self.error("list", ""))?;
            objects.extend(page.objects);
            let Some(token) = page.next else { return Ok(objects) };
            check_interrupt()?;
            request = request.query("continuation-token", token);
        }
    }

    /// `None` if the object does not exist. A `HEAD` request would not say why it was refused.
    pub(super) fn size(&self, name: &str) -> Result<Option<u64>, BackupError> {
        Ok(self.list(name)?.iter().find(|it| it.name == name).map(|it| it.bytes))
    }

    /// `path` is what messages call `file`.
    pub(super) fn download(&self, name: &str, file: &File, path: &Path) -> Result<(), BackupError> {
        check_interrupt()?;
        let bytes = self.read_all("downloading", name, |start, bytes| {
            file.write_all_at(bytes, start).map_err(|error| BackupError::Write(path.into(), error))
        });
        bytes?.map(drop).ok_or_else(|| self.missing(name))
    }

    /// `part` must not be empty, nor longer than 8 MiB.
    pub(super) fn read(&self, name: &str, part: &Range<u64>) -> Result<Vec<u8>, BackupError> {
        check_interrupt()?;
        let bytes = self.client.call(&self.range_request(name, part), |reply| {
            Some(reply.into_body()).filter(|it| it.len() as u64 == part.end - part.start)
        });
        bytes.map_err(|it| {
            if it.code() == Some("NoSuchKey") {
                self.missing(name)
            } else {
                self.error("read", name)(it)
            }
        })
    }

    /// Gives `take` each part with its offset, in any order. Returns the size, as [`Self::size`].
    fn read_all(
        &self,
        verb: &'static str,
        name: &str,
        take: impl Fn(u64, &[u8]) -> Result<(), BackupError> + Sync,
    ) -> Result<Option<u64>, BackupError> {
        let first = match self.client.call(&self.range_request(name, &(0..PART_BYTES)), Some) {
            Err(it) if it.code() == Some("NoSuchKey") => return Ok(None),
            Err(it) if it.status() == Some(StatusCode::RANGE_NOT_SATISFIABLE) => {
                return Ok(Some(0));
            }
            reply => reply.map_err(self.error("read", name))?,
        };
        let received = first.body().len() as u64;
        let stated = header(&first, "content-range").rsplit_once('/');
        let size = match stated.and_then(|(_, size)| size.parse().ok()) {
            None if received == PART_BYTES => self.size(name)?,
            size => size.or(Some(received)),
        };
        take(0, &first.into_body())?;
        parts::transfer(verb, received..size.unwrap_or(0), PART_BYTES, |part| {
            take(part.start, &self.read(name, &part)?)
        })?;
        Ok(size)
    }

    fn range_request(&self, name: &str, part: &Range<u64>) -> Request {
        let range = format!("bytes={}-{}", part.start, part.end - 1);
        self.request(Method::GET, name).header("range", range)
    }

    fn request(&self, method: Method, name: &str) -> Request {
        Request::new(method, &self.key(name))
    }

    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    fn missing(&self, name: &str) -> BackupError {
        let why = "no such object (a prefix needs a trailing slash)";
        BackupError::Open(self.path(name), io::Error::new(ErrorKind::NotFound, why))
    }

    fn error(&self, verb: &str, name: &str) -> impl FnOnce(Failure) -> BackupError {
        move |failure| {
            let (path, host) = (self.path(name), self.client.host());
            let advice = failure.advice().map(|it| format!(" ({it})")).unwrap_or_default();
            let why = format!("cannot {verb} {} at {host}: {failure}{advice}", path.display());
            check_interrupt().err().unwrap_or(BackupError::Store(why))
        }
    }
}
