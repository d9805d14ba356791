//! Test fixture: one slot that executes commands.

use piccolo_resp::{Limits, Parsed, Parser, Reply, value};
use piccolo_schema::ids::{ClusterId, Version};
use piccolo_schema::time::UnixMillis;
use piccolo_store::keyspace::Changes;
use piccolo_store::{KeyHasher, Tables};

use crate::*;

pub(crate) struct Slot {
    pub(crate) table: Tables,
    pub(crate) now: UnixMillis,
    pub(crate) version: Version,
    pub(crate) changes: Changes,
    pub(crate) cleared: Vec<Tables>,
    pub(crate) value_bytes_max: usize,
    /// The bytes that the earlier replies of a transaction would take.
    pub(crate) earlier_reply_bytes: usize,
}

pub(crate) fn slot() -> Slot {
    piccolo_store::collection::testing::use_small_pages();
    Slot {
        table: Tables::new(),
        now: UnixMillis(1_000_000),
        version: Version::unpacked(1 << 40),
        changes: Changes::default(),
        cleared: Vec::new(),
        value_bytes_max: 100,
        earlier_reply_bytes: 0,
    }
}

/// Parses one command, inline or in RESP, and passes on its arguments.
pub(crate) fn with_args<R>(command: &[u8], use_args: impl FnOnce(&Args<'_>) -> R) -> R {
    let mut spans = Vec::new();
    match Parser::new(Limits::default()).next(command, 0, &mut spans) {
        Ok(Parsed::Rewritten { command, .. }) => with_args(&command, use_args),
        parsed => {
            assert!(matches!(parsed, Ok(Parsed::Command { end, .. }) if end == command.len()));
            use_args(&Args::new(command, &spans))
        }
    }
}

impl Slot {
    /// Executes an inline command and returns the reply, with each CRLF replaced by a space.
    pub(crate) fn run(&mut self, line: &str) -> String {
        with_args(format!("{line}\n").as_bytes(), |args| self.execute(args))
    }

    /// Like [`Self::run`], for a parsed command.
    pub(crate) fn execute(&mut self, args: &Args<'_>) -> String {
        let mut out = Vec::new();
        let mut reply = Reply::new(&mut out, false).after(self.earlier_reply_bytes);
        let internal = find_internal(args.get(0)).filter(|command| command.arity_ok(args.len()));
        let found = internal.map_or_else(|| resolve(args), Ok);
        match found.map(|command| command.executor) {
            Ok(
                Executor::Slot(handler) | Executor::Split(handler, _) | Executor::Across(handler),
            ) => {
                let hasher = KeyHasher::new(ClusterId(7));
                let changes = Some(&mut self.changes);
                self.version = self.version.next();
                let mut keyspace =
                    Keyspace::new(&mut self.table, hasher, self.now, self.version, changes)
                        .with_value_bytes_max(self.value_bytes_max);
                handler(args, &mut keyspace, &mut reply);
                self.cleared.extend(keyspace.take_cleared());
            }
            Ok(Executor::Session(SessionCommand::Help)) => help::write(args, &mut reply),
            Ok(_) => docs::command(args, &mut reply),
            Err(error) => reply.error(&error.to_string()),
        }
        assert_eq!(value::skip(&out), Ok(Some(out.len())), "{}", out.escape_ascii());
        String::from_utf8_lossy(&out).replace("\r\n", " ").trim_end().to_owned()
    }

    pub(crate) fn keyspace<R>(&mut self, run: impl FnOnce(&mut Keyspace<'_>) -> R) -> R {
        self.version = self.version.next();
        let (hasher, changes) = (KeyHasher::new(ClusterId(7)), Some(&mut self.changes));
        run(&mut Keyspace::new(&mut self.table, hasher, self.now, self.version, changes))
    }

    /// Writes `k` with metadata, runs the command, and returns the resulting metadata.
    pub(crate) fn meta_after(&mut self, line: &str) -> String {
        let meta = b"text/html";
        self.keyspace(|keyspace| {
            keyspace.put_meta(keyspace.key(b"k"), b"5", meta, Some(UnixMillis(2_000_000)));
        });
        assert!(!self.run(line).starts_with('-'), "{line}");
        self.keyspace(|keyspace| {
            let entry = keyspace.get(keyspace.key(b"k")).unwrap();
            String::from_utf8(entry.meta.to_vec()).unwrap()
        })
    }

    pub(crate) fn assert_replies(&mut self, script: &[(&str, &str)]) {
        for (line, reply) in script {
            assert_eq!(self.run(line), *reply, "{line}");
        }
    }
}
