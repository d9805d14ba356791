//! The launcher of Redis and Valkey. The tests of other crates include this file by its path, so it
//! uses only the standard library.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread;

/// Part of the line that each version logs once it has loaded its data, in lower case.
const READY: &str = "ready to accept connections";

/// A server that saves only on request, and is killed on drop.
#[derive(Debug)]
pub(crate) struct RedisProcess(pub(crate) Child);

impl RedisProcess {
    /// Runs `program` in `folder`, which also gets its log, and waits until it is ready. It listens
    /// at `port` on loopback, or with port 0 only at a `--unixsocket` among `flags`.
    #[track_caller]
    pub(crate) fn start(program: &str, folder: &Path, port: u16, flags: &[&str]) -> Self {
        fs::create_dir_all(folder).expect("make a folder for the server");
        let log_path = folder.join("redis-server.log");
        let mut log = File::create(&log_path).expect("create the log");
        let mut command = Command::new(program);
        command.args(["--port", &port.to_string(), "--bind", "127.0.0.1", "--save", ""]);
        // SORT with ALPHA depends on the locale.
        command.args(flags).env("LC_ALL", "C").current_dir(folder);
        command.stdin(Stdio::null()).stdout(Stdio::piped());
        let mut server = Self(command.spawn().expect("tests/setup has installed the server"));
        let mut output = BufReader::new(server.0.stdout.take().expect("its output is piped"));
        let is_ready = (&mut output).lines().map_while(Result::ok).any(|line| {
            writeln!(log, "{line}").expect("write the log");
            line.to_lowercase().contains(READY)
        });
        assert!(is_ready, "{command:?} has exited: {:?}", fs::read_to_string(log_path));
        thread::spawn(move || io::copy(&mut output, &mut log));
        server
    }
}

impl Drop for RedisProcess {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}
