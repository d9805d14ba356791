//! `--aclfile-watch`. Like the TLS files, the file is polled and compared by content, which also
//! notices Kubernetes' swap of a symbolic link.

use std::path::{Path, PathBuf};

use piccolo_core::users::SharedUsers;
use piccolo_schema::time::Moment;

use super::{CHECK_INTERVAL, read};
use crate::io::clock::Clock;

pub(super) struct AclFileWatch {
    path: PathBuf,
    clock: Clock,
    next_read_at: Moment,
    last_read: Option<Result<Vec<u8>, String>>,
    /// `last_read` is loaded, or its error is logged.
    is_handled: bool,
}

impl AclFileWatch {
    pub(super) fn new(path: &Path) -> Self {
        let (path, clock) = (path.to_owned(), Clock::start());
        Self { path, clock, next_read_at: Moment(0), last_read: None, is_handled: false }
    }

    /// Loads the contents that two reads in a row have found, so a half-written file is skipped.
    pub(super) fn poll(&mut self, users: &SharedUsers) {
        let now = self.clock.now().moment;
        if now < self.next_read_at {
            return;
        }
        self.next_read_at = now + CHECK_INTERVAL;
        let text = read(&self.path).map_err(|error| error.to_string());
        if self.last_read.as_ref() != Some(&text) {
            (self.last_read, self.is_handled) = (Some(text), false);
        } else if !self.is_handled {
            self.is_handled = text.and_then(|text| users.reload(&text)).unwrap_or_else(|why| {
                tracing::warn!(
                    "--aclfile {}: {why}. No user was changed; correct the file before a restart",
                    self.path.display()
                );
                true
            });
        }
    }
}
