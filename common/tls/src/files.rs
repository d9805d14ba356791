//! The paths of the PEM files, and reading them.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use crate::{Error, FileProblem};

/// A bundle of all public authorities has about 250 KiB.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// The PEM files of a program.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Files {
    /// `--tls-cert`: the program's certificate and its chain, in any order.
    pub cert: Option<PathBuf>,
    /// `--tls-key`: the private key. Without it, the key is in `cert`.
    pub key: Option<PathBuf>,
    /// `--tls-ca`: the trusted authorities. Without it, the system's are trusted for servers.
    pub ca: Option<PathBuf>,
}

impl Files {
    /// Whether no file is given.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) fn read(&self) -> Result<Contents, Error> {
        let read = |flag, path: &Option<PathBuf>| {
            path.as_deref().map(|path| Content::read(flag, path)).transpose()
        };
        Ok(Contents {
            cert: read("--tls-cert", &self.cert)?,
            key: read("--tls-key", &self.key)?,
            ca: read("--tls-ca", &self.ca)?,
        })
    }
}

/// What [`Files`] contained when they were read.
#[derive(Clone, PartialEq)]
pub(crate) struct Contents {
    pub(crate) cert: Option<Content>,
    pub(crate) key: Option<Content>,
    pub(crate) ca: Option<Content>,
}

/// The bytes of one file.
#[derive(Clone, PartialEq)]
pub(crate) struct Content {
    flag: &'static str,
    pub(crate) path: PathBuf,
    pub(crate) bytes: Vec<u8>,
}

impl Content {
    pub(crate) fn read(flag: &'static str, path: &Path) -> Result<Self, Error> {
        // An error that quoted this "path" would put the key in the log.
        if path.to_string_lossy().contains("-----BEGIN") {
            return Err(Error::File { flag, path: "...".into(), problem: FileProblem::NotAPath });
        }
        let mut content = Self { flag, path: path.to_owned(), bytes: Vec::new() };
        let read = File::open(path)
            .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut content.bytes));
        match read {
            Ok(bytes) if bytes as u64 > FILE_BYTES_MAX => Err(content.error(FileProblem::TooLarge)),
            Ok(_) => Ok(content),
            Err(error) => Err(content.error(FileProblem::Unreadable(error.to_string()))),
        }
    }

    /// Other bytes, whose problems are reported for this file.
    #[cfg(any(test, feature = "authority"))]
    pub(crate) fn with_bytes(self, bytes: Vec<u8>) -> Self {
        Self { bytes, ..self }
    }

    pub(crate) fn error(&self, problem: FileProblem) -> Error {
        Error::File { flag: self.flag, path: self.path.clone(), problem }
    }
}
