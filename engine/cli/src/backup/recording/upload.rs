//! Copies a segment from its temporary file into the store.

use std::fs::File;
use std::io::{self, Read, Seek};

use crate::backup::BackupError;
use crate::backup::new_file::NewFile;
use crate::backup::store::Store;

/// A file up to this size takes one request to S3, which is also sent after a signal.
const SINGLE_REQUEST_BYTES_MAX: u64 = 8 << 20;

pub(super) fn upload(store: &Store, name: &str, mut file: &File) -> Result<(), BackupError> {
    let path = store.path(name);
    let error = |error| BackupError::Write(path.clone(), error);
    file.rewind().map_err(error)?;
    match store {
        Store::Directory(_) => {
            let mut new = NewFile::create(&path)?;
            io::copy(&mut file, &mut new.file).and_then(|_| new.persist()).map_err(error)
        }
        Store::S3(s3) if file.metadata().map_err(error)?.len() <= SINGLE_REQUEST_BYTES_MAX => {
            let mut bytes = Vec::new();
            file.read_to_end(&mut bytes).map_err(error)?;
            s3.put(name, &bytes)
        }
        Store::S3(s3) => s3.upload(name, file, &path),
    }
}
