//! Applies the cluster's stored `loglevel` to this process.

use log::LevelFilter;
use piccolo_core::users::SharedSettings;
use piccolo_program::logger;

const NAME: &str = "loglevel";

#[derive(Debug)]
pub(super) struct LogLevel {
    at_startup: LevelFilter,
}

impl LogLevel {
    pub(super) fn new(settings: &SharedSettings) -> Self {
        let at_startup = log::max_level();
        settings.publish(NAME, at_startup.as_str().to_ascii_lowercase());
        Self { at_startup }
    }

    pub(super) fn update(&self, settings: &SharedSettings) {
        let stored = settings.stored(NAME).and_then(|level| level.parse().ok());
        let level = stored.unwrap_or(self.at_startup);
        if level != log::max_level() {
            logger::set_level(level);
        }
    }
}
