//! `piccolo backup --from` and `piccolo restore`.

mod contents;
mod failures;
mod merge;
mod recording;
mod relay;
mod under_load;
mod users;

use std::fmt::Display;
use std::path::Path;
use std::process::Command;

use crate::harness::process::piccolo;
use crate::harness::{Client, Reply};

const LIBRARY: &str = "#!lua name=shop\nredis.register_function('f', function() return 7 end)";

pub(crate) fn backup(file: &Path, from: impl Display) -> Command {
    let mut command = Command::new(piccolo());
    command.arg("backup").arg(file).arg(format!("--from={from}"));
    command
}

pub(crate) fn restore(file: &Path, to: impl Display) -> Command {
    let mut command = Command::new(piccolo());
    command.arg("restore").arg(file).arg(format!("--to={to}"));
    command
}

/// Sends a command whose words are separated by spaces.
#[track_caller]
fn call(client: &mut Client, line: &str) -> Reply {
    let reply = client.call_retrying(&line.split(' ').collect::<Vec<_>>());
    assert_eq!(reply.error(), None, "{line:.80}");
    reply
}

/// Sets `count` keys of the selected database to values of 1 kB.
fn fill(client: &mut Client, count: usize) {
    let set = |at| ["SET".into(), format!("key:{at}"), format!("{at:x<1000}")];
    for start in (0..count).step_by(1000) {
        let commands: Vec<_> = (start..count.min(start + 1000)).map(set).collect();
        assert_eq!(client.call_all(&commands).iter().find_map(Reply::error), None);
    }
}

#[track_caller]
fn assert_filled(client: &mut Client, count: usize) {
    for start in (0..count).step_by(1000) {
        let get = |at| ["GET".into(), format!("key:{at}")];
        let commands: Vec<_> = (start..count.min(start + 1000)).map(get).collect();
        for (at, reply) in (start..).zip(client.call_all(&commands)) {
            assert_eq!(reply.text(), format!("{at:x<1000}"));
        }
    }
}
