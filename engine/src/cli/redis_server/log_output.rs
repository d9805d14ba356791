//! `logfile`: where the log goes.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

pub(super) struct LogOutput {
    file: File,
    /// `None` for standard output.
    path: Option<PathBuf>,
}

impl LogOutput {
    pub(super) fn open(path: Option<&Path>) -> Result<Self, String> {
        let file = match path {
            Some(path) => append_to(path).map_err(|why| {
                format!("Can't open the log file {}: {why}: change logfile", path.display())
            }),
            None => (io::stdout().as_fd().try_clone_to_owned().map(File::from))
                .map_err(|why| format!("cannot log to standard output: {why}")),
        };
        Ok(Self { file: file?, path: path.map(Path::to_owned) })
    }
}

impl Write for LogOutput {
    /// Reopens the file for each line, because logrotate's rules for Redis send no signal.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if let Some(Ok(file)) = self.path.as_deref().map(append_to) {
            self.file = file;
        }
        self.file.write(line)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

fn append_to(path: &Path) -> io::Result<File> {
    File::options().append(true).create(true).open(path)
}
