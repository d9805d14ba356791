//! A relay between the command and a node, by which a test acts at an exact step of the protocol.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::thread;

use piccolo_wal::cluster_backup::message::{
    CLUSTER_QUERY, END_RESTORE, LOCATOR_QUERY, Request, SETTINGS_QUERY,
};

use crate::harness::process::folder;
use crate::harness::resp::command;
use crate::harness::{HANG_TIMEOUT, Process, until};

/// What happens to a request.
#[derive(PartialEq, Eq)]
pub(super) enum Fate {
    Delivered,
    /// The node executes it, but the connection breaks before the reply.
    Unanswered,
    /// The command gets SIGKILL instead.
    Killed,
    /// The command gets SIGINT before the reply.
    Interrupted,
}

/// Runs a command against `node`, and calls `before` for each request. Returns the exit code and
/// the output.
pub(super) fn run(
    command: impl FnOnce(SocketAddr) -> Command,
    node: SocketAddr,
    mut before: impl FnMut(&Request<'_>) -> Fate,
) -> (Option<i32>, String) {
    run_raw(command, node, |request| before(&Request::decode(request).unwrap()))
}

/// As [`run`], with each request still encoded.
pub(super) fn run_raw(
    command: impl FnOnce(SocketAddr) -> Command,
    node: SocketAddr,
    mut before: impl FnMut(&[u8]) -> Fate,
) -> (Option<i32>, String) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let command = command(listener.local_addr().unwrap());
    let mut tool = Process::start("tool", command, &folder("backup-relay"));
    while let Some(client) =
        until(HANG_TIMEOUT, "it connects or exits", || match listener.accept() {
            Ok((client, _)) => Ok(Some(client)),
            Err(error) => tool.exit_status().map(|_| None).ok_or(error.to_string()),
        })
    {
        // On macOS, it inherits the mode of the listener.
        client.set_nonblocking(false).unwrap();
        // An error closes the connection, which the command then sees.
        drop(relay(&client, node, &tool, &mut before));
    }
    (tool.wait(HANG_TIMEOUT).code(), tool.printed())
}

fn relay(
    client: &TcpStream,
    node: SocketAddr,
    tool: &Process,
    before: &mut impl FnMut(&[u8]) -> Fate,
) -> io::Result<()> {
    let mut server = TcpStream::connect(node)?;
    [client, &server].iter().try_for_each(|it| it.set_nodelay(true))?;
    let (mut from, mut to) = (server.try_clone()?, client.try_clone()?);
    thread::spawn(move || drop((io::copy(&mut from, &mut to), to.shutdown(Shutdown::Both))));
    let mut input = BufReader::new(client);
    while let Some(words) = read_command(&mut input) {
        let request = words.get(2).filter(|_| words[0].starts_with(b"PICCOLO."));
        let request = request.filter(|_| words[1] != END_RESTORE);
        let queries = [CLUSTER_QUERY, LOCATOR_QUERY, SETTINGS_QUERY];
        let request = request.filter(|_| queries.iter().all(|query| words[1..] != *query));
        match request.map(Vec::as_slice).map_or(Fate::Delivered, &mut *before) {
            Fate::Delivered => server.write_all(&command(&words))?,
            Fate::Unanswered => {
                client.shutdown(Shutdown::Both)?;
                return server.write_all(&command(&words));
            }
            Fate::Interrupted => {
                tool.signal("INT");
                server.write_all(&command(&words))?;
            }
            Fate::Killed => {
                tool.signal("KILL");
                break;
            }
        }
    }
    server.shutdown(Shutdown::Both)
}

fn read_command(input: &mut BufReader<&TcpStream>) -> Option<Vec<Vec<u8>>> {
    let length = |input: &mut BufReader<_>| input.lines().next()?.ok()?[1..].parse::<usize>().ok();
    let count = length(input)?;
    let read_word = |_| {
        let mut word = vec![0; length(input)?];
        input.read_exact(&mut word).and_then(|()| input.read_exact(&mut [0; 2])).ok()?;
        Some(word)
    };
    (0..count).map(read_word).collect()
}
