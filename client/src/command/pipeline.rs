//! Checks and encodes commands. No I/O.

use piccolo_resp::client::{Commands, encode};
use piccolo_schema::limits::COMMAND_BYTES_MAX;

use super::Restriction;
use crate::error::Error;
use crate::link::{IN_FLIGHT_BYTES_MAX, IN_FLIGHT_REQUESTS_MAX};

/// Encoded commands.
#[derive(Default)]
pub(crate) struct Pipeline {
    pub(crate) windows: Vec<Window>,
}

/// As many commands as a node reads while their replies are unread.
#[derive(Default)]
pub(crate) struct Window {
    pub(crate) bytes: Vec<u8>,
    /// The number of replies to read before the next window is sent.
    pub(crate) replies: usize,
}

impl Pipeline {
    pub(crate) fn for_shared_connection<A: AsRef<[u8]>>(
        commands: &[impl AsRef<[A]>],
    ) -> Result<Self, Error> {
        Self::checked(commands, |_| Some("needs a connection of its own: use Client::connection"))
    }

    pub(crate) fn for_own_connection<A: AsRef<[u8]>>(
        commands: &[impl AsRef<[A]>],
    ) -> Result<Self, Error> {
        let advice = "does not have exactly one reply: use Connection::send and receive";
        Self::checked(commands, |restriction| {
            (restriction == Restriction::UnpairedReplies).then_some(advice)
        })
    }

    /// A command whose replies the caller reads itself.
    pub(crate) fn without_replies(command: &[impl AsRef<[u8]>]) -> Result<Self, Error> {
        let mut pipeline = Self::checked(&[command], |_| None)?;
        pipeline.windows[0].replies = 0;
        Ok(pipeline)
    }

    /// A few commands that set up the connection.
    pub(crate) fn of(commands: &Commands) -> Self {
        Self { windows: vec![Window { bytes: commands.bytes.clone(), replies: commands.count }] }
    }

    fn push(&mut self, command: &[impl AsRef<[u8]>]) {
        let mut bytes = Vec::new();
        encode(command, &mut bytes);
        match self.windows.last_mut() {
            Some(last)
                if last.replies < IN_FLIGHT_REQUESTS_MAX
                    && last.bytes.len() + bytes.len() <= IN_FLIGHT_BYTES_MAX =>
            {
                last.bytes.append(&mut bytes);
                last.replies += 1;
            }
            _ => self.windows.push(Window { bytes, replies: 1 }),
        }
    }

    /// `refusal` returns the advice for a restriction that the connection cannot meet.
    fn checked<A: AsRef<[u8]>>(
        commands: &[impl AsRef<[A]>],
        refusal: impl Fn(Restriction) -> Option<&'static str>,
    ) -> Result<Self, Error> {
        let usage = |detail: &str| Err(Error::Usage { detail: detail.to_owned() });
        let mut pipeline = Self::default();
        for command in commands.iter().map(AsRef::as_ref) {
            let [name, args @ ..] = command else {
                return usage("a command is empty: start it with its name");
            };
            let name = name.as_ref();
            if let Some(advice) = Restriction::of(name, args).and_then(&refusal) {
                return usage(&format!("{} {advice}", name.escape_ascii()));
            }
            if name.eq_ignore_ascii_case(b"HELLO")
                && args.first().is_some_and(|version| version.as_ref() == b"3")
            {
                return usage("this client does not read RESP3: write HELLO 2");
            }
            let bytes = command.iter().map(|arg| arg.as_ref().len()).sum();
            if bytes > COMMAND_BYTES_MAX {
                return Err(Error::TooLong { what: "a command", bytes, max: COMMAND_BYTES_MAX });
            }
            pipeline.push(command);
        }
        Ok(pipeline)
    }
}
