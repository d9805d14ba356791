//! Opens a stored backup or recording for `piccolo export`, by the rules of `piccolo restore`.

use std::path::Path;

use super::location::Location;
use super::reader::Reader;
pub(crate) use super::recording::time::{Until, format as format_time};
use super::{BackupError, ConnectionFlags, deferred, recording};

/// Verifies all blocks. Like a backup of a cluster, it refuses deferred expiry times unless they
/// are allowed, since no other server would restore them.
pub(crate) fn open(
    location: &Path,
    until: Option<Until>,
    allows_deferred_ttls: bool,
    connection: &ConnectionFlags,
) -> Result<Reader, BackupError> {
    let location = Location::parse(location, connection.timeout())?;
    let (reader, mut checked) = (recording::open(&location, until, false)?, Ok(()));
    reader.verify(|piece| {
        if !allows_deferred_ttls && checked.is_ok() {
            checked = deferred::check(piece.records);
        }
    })?;
    checked.map(|()| reader)
}
