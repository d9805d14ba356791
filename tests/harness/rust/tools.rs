//! Third-party programs that the tests use, and our own scripts in `tests/suites/helpers`.

use std::env;
use std::fs::File;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use super::process::folder;
use super::redis::RedisProcess;
use super::{Client, HANG_TIMEOUT, Reply, ports};

/// Path of a script in `tests/suites/helpers`.
pub(crate) fn script(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("suites/helpers").join(name)
}

/// The Python that has redis-py; `tests/setup` makes a virtual environment for it.
#[track_caller]
pub(crate) fn python() -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("tests/ has a parent");
    let path = env::var_os("PICCOLO_PYTHON")
        .map_or_else(|| root.join("target/python/bin/python3"), PathBuf::from);
    assert!(path.exists(), "{} is missing: `tests/setup` makes it", path.display());
    path
}

/// Path of a program in `tests/compat/clients`.
pub(crate) fn client_program(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("compat/clients").join(name)
}

/// Where node finds ioredis and node-redis; `tests/setup` installs them.
#[track_caller]
pub(crate) fn node_modules() -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("tests/ has a parent");
    let path = env::var_os("PICCOLO_NODE_MODULES")
        .map_or_else(|| root.join("target/node/node_modules"), PathBuf::from);
    assert!(path.exists(), "{} is missing: `tests/setup` makes it", path.display());
    path
}

/// `redis-cli` (or `redis-benchmark`) aimed at a node.
pub(crate) fn redis(tool: &str, node: SocketAddr) -> Command {
    let mut command = Command::new(tool);
    command.args(["-h", &node.ip().to_string(), "-p", &node.port().to_string()]);
    command
}

/// Runs a command with the file `input` as its standard input, and captures stdout and stderr.
#[track_caller]
pub(crate) fn run_with_input(command: &mut Command, input: &Path) -> Output {
    let file = File::open(input).expect("open the input");
    let out = command.stdin(Stdio::from(file)).output();
    out.unwrap_or_else(|error| panic!("run {command:?}: {error}"))
}

/// A `redis-server` that saves only on request. Tests use it as the reference implementation.
#[derive(Debug)]
pub(crate) struct RedisServer {
    pub(crate) address: SocketAddr,
    pub(crate) client: Client,
    /// Its working directory.
    pub(crate) folder: PathBuf,
    _process: RedisProcess,
}

impl RedisServer {
    /// Starts it with more `flags`, which are separated by spaces.
    #[track_caller]
    pub(crate) fn start(flags: &str) -> Self {
        Self::start_program("redis-server", flags)
    }

    /// Starts the server whose path is in an environment variable, such as `PICCOLO_VALKEY`.
    #[track_caller]
    pub(crate) fn start_from(variable: &str) -> Self {
        Self::start_program(&env::var(variable).expect(variable), "")
    }

    #[track_caller]
    pub(crate) fn start_program(program: &str, flags: &str) -> Self {
        let (address, folder) =
            (SocketAddr::from(([127, 0, 0, 1], ports::free())), folder("redis"));
        let mut words = vec!["--enable-debug-command", "yes"];
        words.extend(flags.split_whitespace());
        let process = RedisProcess::start(program, &folder, address.port(), &words);
        Self { address, client: Client::connect(address), folder, _process: process }
    }
}

#[test]
#[ignore = "needs redis-server"]
fn the_test_client_works_with_redis_server() {
    let server = RedisServer::start("");
    let mut client = Client::connect(server.address);
    assert_eq!(client.call(&["SET", "k", "v\r\nw"]), Reply::ok());
    assert_eq!(client.call(&["GET", "k"]), Reply::bulk(b"v\r\nw"));
    assert_eq!(client.call(&["GET", "none"]), Reply::Null);
    assert_eq!(client.call(&["INCR", "n"]), Reply::Integer(1));
    assert!(client.call(&["INCR", "k"]).error().unwrap().starts_with("ERR value is not an int"));
    let values = Reply::Array(vec![Reply::bulk(b"1"), Reply::Null]);
    assert_eq!(client.call(&["MGET", "n", "none"]), values);
    assert_eq!(client.call(&["QUIT"]), Reply::ok());
    assert!(client.closes_within(HANG_TIMEOUT));
}
