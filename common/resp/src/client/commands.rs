//! Encodes commands.

use crate::Reply;

/// A pipeline of encoded commands.
#[derive(Debug, Default)]
pub struct Commands {
    /// The commands in RESP.
    pub bytes: Vec<u8>,
    /// The number of commands, and so of expected replies.
    pub count: usize,
}

impl Commands {
    /// One command.
    pub fn of(args: &[impl AsRef<[u8]>]) -> Self {
        let mut commands = Self::default();
        commands.push(args);
        commands
    }

    /// Adds a command.
    pub fn push(&mut self, args: &[impl AsRef<[u8]>]) {
        self.count += 1;
        encode(args, &mut self.bytes);
    }
}

/// Appends a command, which has the encoding of an array reply.
pub fn encode(args: &[impl AsRef<[u8]>], to: &mut Vec<u8>) {
    // With room for the headers, so that a long value is not moved by what follows it.
    to.reserve(args.iter().map(|arg| arg.as_ref().len() + 16).sum::<usize>() + 32);
    let mut writer = Reply::new(to, false);
    writer.array(args.len());
    for arg in args {
        writer.bulk(arg.as_ref());
    }
}
