//! Redis' side of the comparison: a redis-server process and a connection to it.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;

use piccolo_resp::{Reply, value};
use piccolo_schema::time::UnixMillis;

use crate::Words;
use crate::redis_process::RedisProcess;

/// A private redis-server, killed on drop.
pub(crate) struct Redis {
    _process: RedisProcess,
    folder: PathBuf,
}

impl Redis {
    /// Starts Debian's Redis 7.0. `name` must be unique among the tests.
    pub(crate) fn start(name: &str) -> Self {
        Self::start_program("redis-server", name)
    }

    /// Starts Valkey 9.1.
    pub(crate) fn valkey(name: &str) -> Self {
        Self::start_program(&program_from("PICCOLO_VALKEY"), name)
    }

    /// Starts Redis 8.8.
    pub(crate) fn redis_8(name: &str) -> Self {
        Self::start_program(&program_from("PICCOLO_REDIS_8"), name)
    }

    fn start_program(program: &str, name: &str) -> Self {
        let folder = std::env::temp_dir().join(format!("piccolo-{name}-{}", std::process::id()));
        let flags = ["--databases", "32", "--unixsocket", "socket"];
        Self { _process: RedisProcess::start(program, &folder, 0, &flags), folder }
    }

    pub(crate) fn connect(&self) -> Connection {
        let socket = UnixStream::connect(self.folder.join("socket")).expect("redis-server listens");
        Connection { socket }
    }
}

fn program_from(variable: &str) -> String {
    std::env::var(variable)
        .unwrap_or_else(|_| panic!("{variable} is not set: source tests/environment.sh"))
}

impl Drop for Redis {
    fn drop(&mut self) {
        std::fs::remove_dir_all(&self.folder).expect("the folder is ours");
    }
}

pub(crate) struct Connection {
    socket: UnixStream,
}

impl Connection {
    pub(crate) fn send(&mut self, words: &[Vec<u8>]) -> Vec<u8> {
        self.send_and_read(words, |reply| {
            value::skip(reply).expect("redis-server replies") == Some(reply.len())
        })
    }

    /// The messages that this subscriber has got since the last call.
    pub(crate) fn messages(&mut self) -> Vec<u8> {
        const PONG: &[u8] = b"*2\r\n$4\r\npong\r\n$0\r\n\r\n";
        // The event of a key that expires in the background can follow the PONG.
        let output = self.send_and_read(&words(["PING"]), |output| {
            split_replies(output).is_some_and(|replies| replies.contains(&PONG))
        });
        let mut replies = split_replies(&output).expect("whole replies");
        replies.retain(|reply| *reply != PONG);
        replies.concat()
    }

    pub(crate) fn send_and_read(
        &mut self,
        words: &[Vec<u8>],
        is_whole: fn(&[u8]) -> bool,
    ) -> Vec<u8> {
        self.socket.write_all(&encoded(words)).expect("redis-server reads");
        let (mut reply, mut chunk) = (Vec::new(), vec![0; 64 << 10]);
        while !is_whole(&reply) {
            let bytes = self.socket.read(&mut chunk).expect("redis-server replies");
            assert!(bytes > 0, "redis-server closed the connection");
            reply.extend_from_slice(&chunk[..bytes]);
        }
        reply
    }

    pub(crate) fn send_line(&mut self, line: &str) -> Vec<u8> {
        self.send(&words(line.split(' ')))
    }

    /// The server's time.
    pub(crate) fn now(&mut self) -> UnixMillis {
        let reply = self.send_line("TIME");
        let seconds = value::array_items(&reply).and_then(|mut items| value::bulk(items.next()?));
        let text = String::from_utf8_lossy(seconds.expect("TIME starts with seconds")).into_owned();
        UnixMillis(text.parse::<u64>().expect("a number") * 1000)
    }
}

/// `None` if the last reply is incomplete.
fn split_replies(mut output: &[u8]) -> Option<Vec<&[u8]>> {
    let mut replies = Vec::new();
    while !output.is_empty() {
        let (reply, rest) = output.split_at(value::skip(output).expect("redis-server replies")?);
        replies.push(reply);
        output = rest;
    }
    Some(replies)
}

/// Builds a command in the form that both sides accept.
pub(crate) fn words<'a>(words: impl IntoIterator<Item = &'a str>) -> Words {
    words.into_iter().map(|word| word.as_bytes().to_vec()).collect()
}

pub(crate) fn encoded(words: &[Vec<u8>]) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut reply = Reply::new(&mut bytes, false);
    reply.array(words.len());
    for word in words {
        reply.bulk(word);
    }
    bytes
}
