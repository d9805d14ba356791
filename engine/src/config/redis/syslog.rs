//! Translates the directives for syslog.

use super::translate::Translator;

/// The numbers of RFC 5424.
const USER_FACILITY: u8 = 1;
const LOCAL0_FACILITY: u8 = 16;

/// How the lines for syslog are labeled.
#[derive(Debug, Clone)]
pub(crate) struct SyslogSettings {
    pub(crate) ident: String,
    pub(crate) facility: u8,
}

impl Translator<'_> {
    /// `None` if syslog is off. An invalid value only gets a warning, so that the node starts.
    pub(super) fn syslog_settings(&mut self) -> Option<SyslogSettings> {
        let enabled = self.nonempty("syslog-enabled")?;
        match enabled.values.concat().to_ascii_lowercase().as_str() {
            "no" => return None,
            "yes" => {}
            _ => self.warn(enabled, "taken as yes: write yes or no"),
        }
        let mut facility = LOCAL0_FACILITY;
        if let Some(given) = self.nonempty("syslog-facility") {
            let name = given.values.concat().to_ascii_lowercase();
            match name.strip_prefix("local").map(str::parse::<u8>) {
                Some(Ok(number @ 0..=7)) => facility += number,
                _ if name == "user" => facility = USER_FACILITY,
                _ => self.warn(given, "taken as local0: write user, or local0 to local7"),
            }
        }
        let ident = self.last["syslog-ident"].values.concat();
        Some(SyslogSettings { ident, facility })
    }
}
