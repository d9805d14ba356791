//! Gives the target the source's function libraries.

use std::collections::BTreeSet;

use piccolo_rdb::functions;
use piccolo_resp::client::ServerError;
use piccolo_text::plural::count_phrase;

use crate::export::library_obstacles;
use crate::import::error::FollowError;
use crate::import::keys::KeySink as _;
use crate::import::keys::summary::Summary;
use crate::import::target_cluster::Target;
use crate::transfer::error::{ImportError, quote};
use crate::transfer::progress::print_line;
use crate::transfer::remote::info::Info;

#[derive(Default)]
pub(super) struct Libraries {
    /// The source's `FUNCTION DUMP`, if the target is known to have those libraries.
    pub(super) copied: Option<Vec<u8>>,
    /// All that were ever loaded, since a target that restarts may get deleted ones back.
    names: BTreeSet<Vec<u8>>,
}

impl Libraries {
    pub(super) fn update(&mut self, dump: Vec<u8>, target: &mut Target) -> Result<(), FollowError> {
        if self.copied.as_ref() == Some(&dump) {
            return Ok(());
        }
        let malformed = |_| ImportError::NotRedis("the source".into());
        let libraries = functions::decode(&dump, usize::MAX).map_err(malformed)?;
        // First, since a function may have moved to another library. A missing one gets `ERR`.
        for name in &self.names {
            let reply = target.connection.call(&[b"FUNCTION", b"DELETE", name])?;
            if !matches!(ServerError::of_reply(&reply), None | Some(ServerError::Generic(_))) {
                return Err(target.connection.unexpected_reply_error(&reply).into());
            }
        }
        target.summary = Summary::default();
        for code in &libraries {
            match obstacle(code, &target.info_at_start) {
                Some(note) => {
                    target.summary.skipped_library_count += 1;
                    target.summary.notes.insert(note);
                }
                None => target.library(Some(code))?,
            }
        }
        let Summary { imported_libraries, skipped_library_count, notes, .. } = &target.summary;
        self.names.extend(imported_libraries.iter().cloned());
        if *skipped_library_count > 0 {
            for note in notes {
                print_line(note);
            }
            let what =
                count_phrase(*skipped_library_count, "function library", "function libraries");
            return Err(FollowError::CannotHold(what));
        }
        self.copied = Some(dump);
        Ok(())
    }
}

/// Redis would load some of these libraries, and fail only when a function runs.
fn obstacle(code: &[u8], target: &Info) -> Option<String> {
    let (obstacle, line) =
        library_obstacles(code, target.is_valkey()).next().filter(|_| !target.is_piccolo())?;
    let first_line = quote(code.split(|byte| *byte == b'\n').next().unwrap_or_default());
    Some(format!("cannot copy the library {first_line} {} in line {line}", obstacle.text()[0]))
}
