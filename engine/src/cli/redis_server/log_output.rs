//! `logfile` and `syslog-enabled`: where the log goes.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use super::syslog;
use crate::config::redis::{ProcessSettings, SyslogSettings};

pub(super) struct LogOutput {
    file: File,
    /// `None` for standard output.
    path: Option<PathBuf>,
    syslog: Option<SyslogSettings>,
}

impl LogOutput {
    pub(super) fn open(settings: &ProcessSettings) -> Result<Self, String> {
        let path = settings.log_file.as_deref();
        let file = match path {
            Some(path) => append_to(path).map_err(|why| {
                format!("Can't open the log file {}: {why}: change logfile", path.display())
            }),
            None => (io::stdout().as_fd().try_clone_to_owned().map(File::from))
                .map_err(|why| format!("cannot log to standard output: {why}")),
        };
        Ok(Self { file: file?, path: path.map(Path::to_owned), syslog: settings.syslog.clone() })
    }
}

impl Write for LogOutput {
    /// Reopens the file for each line, because logrotate's rules for Redis send no signal.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if let Some(Ok(file)) = self.path.as_deref().map(append_to) {
            self.file = file;
        }
        let written = self.file.write_all(line);
        if let Some(settings) = &self.syslog {
            syslog::send(settings, &String::from_utf8_lossy(line))?;
        }
        written.map(|()| line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

fn append_to(path: &Path) -> io::Result<File> {
    File::options().append(true).create(true).open(path)
}
