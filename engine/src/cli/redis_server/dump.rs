//! Lets a starting node load its RDB file with the code of `piccolo import`.

use std::path::Path;

use piccolo_cli::import::startup::{self, LoadError};

use crate::config::ShardConnector;

pub(super) fn load(
    dump: &Path,
    must_sync: bool,
    connect: ShardConnector,
) -> Result<String, String> {
    startup::load(dump, must_sync, connect).map_err(|error| describe_failed_load(dump, &error))
}

fn describe_failed_load(dump: &Path, error: &LoadError) -> String {
    let dump = dump.display();
    match error {
        LoadError::File(why) => format!("{why}; to start without its keys, move the file away"),
        LoadError::Unsupported(what) => format!(
            "cannot load all of {dump} ({what}): to load the rest, move the file away, start \
             again, and run `piccolo import FILE --partial --to HOST:PORT`"
        ),
        LoadError::ExcludedDatabase(last) => {
            format!("cannot load {dump}: {error}: set that to {} or more", last.number() + 1)
        }
        LoadError::Refused(_) => format!(
            "cannot load {dump} ({error}): make room for it in `maxmemory` and on the disk, or \
             move the file away to start without its keys"
        ),
    }
}
