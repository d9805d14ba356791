//! `syslog-enabled yes`: a copy of the log goes to the local syslog daemon.

use std::io::{self, Write};
use std::os::unix::net::{UnixDatagram, UnixStream};
use std::time::Duration;

use rustix::io::Errno;

use crate::config::redis::SyslogSettings;

const SOCKET_PATH: &str = "/dev/log";

/// A daemon that hangs must not stop the lines for `logfile`.
const WRITE_TIMEOUT: Option<Duration> = Some(Duration::from_secs(1));

/// The severities of RFC 5424. Redis logs its ordinary lines as notices too.
const SEVERITIES: [(&str, u8); 5] =
    [("ERROR", ERROR_SEVERITY), ("WARN", 4), ("INFO", 5), ("DEBUG", 7), ("TRACE", 7)];
const ERROR_SEVERITY: u8 = 3;

/// Returns a warning if no daemon listens.
pub(super) fn check() -> Option<String> {
    let error = Connection::open().err()?;
    Some(format!("cannot log to syslog at {SOCKET_PATH}: {error}: start syslog, or set logfile"))
}

/// Sends a line of the log. It connects each time, so that the daemon may restart.
pub(super) fn send(settings: &SyslogSettings, line: &str) -> io::Result<()> {
    // In both formats the level follows the time. Only a fatal error has neither.
    let find = |word| SEVERITIES.iter().find(|(level, _)| *level == word);
    let severity = line.split([' ', '"']).find_map(find).map_or(ERROR_SEVERITY, |it| it.1);
    let (priority, pid) = (settings.facility * 8 + severity, std::process::id());
    let message = format!("<{priority}>{}[{pid}]: {}", settings.ident, line.trim_end());
    match Connection::open()? {
        Connection::Datagram(socket) => socket.send(message.as_bytes()).map(drop),
        Connection::Stream(mut socket) => socket.write_all((message + "\0").as_bytes()),
    }
}

enum Connection {
    Datagram(UnixDatagram),
    /// For syslog-ng's `unix-stream`.
    Stream(UnixStream),
}

impl Connection {
    fn open() -> io::Result<Self> {
        let socket = UnixDatagram::unbound()?;
        socket.set_write_timeout(WRITE_TIMEOUT)?;
        match socket.connect(SOCKET_PATH) {
            Err(error) if Errno::from_io_error(&error) == Some(Errno::PROTOTYPE) => {
                let socket = UnixStream::connect(SOCKET_PATH)?;
                socket.set_write_timeout(WRITE_TIMEOUT)?;
                Ok(Self::Stream(socket))
            }
            result => result.map(|()| Self::Datagram(socket)),
        }
    }
}
