//! The listening Unix socket, and its file.

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use mio::net::UnixListener;
use socket2::{Domain, SockAddr, SockRef, Socket, Type};

use super::LISTEN_BACKLOG;
use crate::config::SocketMode;

/// Why a node cannot listen at a path.
#[derive(Debug, thiserror::Error)]
pub(crate) enum UnixSocketError {
    #[error("address already in use (another Redis or Piccolo?): choose another path")]
    InUse,
    #[error("a file that is not a socket has this name: remove it, or choose another path")]
    NotASocket,
    #[error("the path is too long for a socket: use at most 103 bytes")]
    TooLong,
    #[error("{0}: choose a path in an existing directory that this user can write to")]
    System(#[from] io::Error),
}

/// A non-blocking listener that removes its file when it is dropped.
#[derive(Debug)]
pub(in crate::io) struct UnixSocket {
    pub(super) listener: UnixListener,
    path: PathBuf,
    file_id: (u64, u64),
}

impl UnixSocket {
    /// Replaces a socket that a dead process has left at `path`, but no other file.
    pub(super) fn bind(path: &Path, mode: SocketMode) -> Result<Self, UnixSocketError> {
        let address = SockAddr::unix(path).or(Err(UnixSocketError::TooLong))?;
        remove_stale_socket(path, &address)?;
        let socket = new_socket()?;
        socket.bind(&address)?;
        let listener = UnixListener::from_std(OwnedFd::from(socket).into());
        let bound = Self { listener, path: path.to_owned(), file_id: file_id(path)? };
        // No client can connect before `listen`.
        if mode.0 != 0 {
            fs::set_permissions(path, Permissions::from_mode(mode.0))?;
        }
        SockRef::from(&bound.listener).listen(LISTEN_BACKLOG)?;
        Ok(bound)
    }
}

impl Drop for UnixSocket {
    fn drop(&mut self) {
        // Another server may have taken over the path.
        if file_id(&self.path).is_ok_and(|id| id == self.file_id)
            && let Err(error) = fs::remove_file(&self.path)
        {
            tracing::warn!("cannot remove {}: {error}", self.path.display());
        }
    }
}

fn remove_stale_socket(path: &Path, address: &SockAddr) -> Result<(), UnixSocketError> {
    let Ok(metadata) = fs::symlink_metadata(path) else { return Ok(()) };
    if !metadata.file_type().is_socket() {
        return Err(UnixSocketError::NotASocket);
    }
    match new_socket()?.connect(address) {
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => Ok(fs::remove_file(path)?),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        // Also a full backlog, or the socket of another user.
        _ => Err(UnixSocketError::InUse),
    }
}

fn new_socket() -> io::Result<Socket> {
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    socket.set_nonblocking(true).map(|()| socket)
}

/// The device and the inode.
fn file_id(path: &Path) -> io::Result<(u64, u64)> {
    fs::symlink_metadata(path).map(|metadata| (metadata.dev(), metadata.ino()))
}
