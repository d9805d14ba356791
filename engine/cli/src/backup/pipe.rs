//! Backups on standard input and output. Both pass through a temporary file: a restore verifies
//! all before it writes, and a slow pipe must not make the shards' queues overflow.
//! Backups in S3 use a temporary file for the same reasons.

use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;
use std::path::Path;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;

use super::store::file_in_tmpdir;
use super::{BackupError, check_interrupt};

pub(super) const INPUT: &str = "standard input";
pub(super) const OUTPUT: &str = "standard output";
const BUFFER_BYTES: usize = 64 << 10;

pub(super) fn refuse_terminal(stream: &impl IsTerminal, name: &str) -> Result<(), BackupError> {
    if stream.is_terminal() {
        return Err(BackupError::Usage(format!("{name} is a terminal: use a pipe or a file")));
    }
    Ok(())
}

pub(super) fn receive() -> Result<File, BackupError> {
    refuse_terminal(&io::stdin(), INPUT)?;
    let ((mut file, path), mut buffer) = (file_in_tmpdir()?, vec![0; BUFFER_BYTES]);
    loop {
        wait_for(&io::stdin(), PollFlags::IN)?;
        let length = rustix::io::read(io::stdin(), &mut buffer[..]);
        let length = length.map_err(|error| BackupError::Read(INPUT.into(), error.into()))?;
        if length == 0 {
            return Ok(file);
        }
        file.write_all(&buffer[..length]).map_err(|it| BackupError::Write(path.clone(), it))?;
    }
}

pub(super) fn send(file: &File, path: &Path) -> Result<(), BackupError> {
    let (mut offset, mut buffer) = (0, vec![0; BUFFER_BYTES]);
    loop {
        let length = file.read_at(&mut buffer, offset);
        let length = length.map_err(|error| BackupError::Read(path.into(), error))?;
        if length == 0 {
            return Ok(());
        }
        wait_for(&io::stdout(), PollFlags::OUT)?;
        let sent = rustix::io::write(io::stdout(), &buffer[..length]);
        offset += sent.map_err(|error| BackupError::Write(OUTPUT.into(), error.into()))? as u64;
    }
}

/// A blocking read or write would ignore signals.
fn wait_for(stream: &impl AsFd, event: PollFlags) -> Result<(), BackupError> {
    let timeout = Timespec { tv_sec: 1, tv_nsec: 0 };
    while let Ok(0) | Err(Errno::INTR) = poll(&mut [PollFd::new(stream, event)], Some(&timeout)) {
        check_interrupt()?;
    }
    check_interrupt()
}
