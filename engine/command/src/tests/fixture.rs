//! Test fixture: one slot that executes inline commands.

use piccolo_resp::{Limits, Parsed, Parser, Reply, value};
use piccolo_schema::ids::{ClusterId, Version};
use piccolo_schema::time::UnixMillis;
use piccolo_store::keyspace::Changes;
use piccolo_store::{KeyHasher, Tables};

use crate::*;

pub(super) struct Slot {
    pub(super) table: Tables,
    pub(super) now: UnixMillis,
    pub(super) version: Version,
    pub(super) changes: Changes,
    pub(super) cleared: Vec<Tables>,
    pub(super) value_bytes_max: usize,
}

pub(super) fn slot() -> Slot {
    Slot {
        table: Tables::new(),
        now: UnixMillis(1_000_000),
        version: Version::unpacked(1 << 40),
        changes: Changes::default(),
        cleared: Vec::new(),
        value_bytes_max: 100,
    }
}

impl Slot {
    /// Executes a command and returns the reply, with each CRLF replaced by a space.
    pub(super) fn run(&mut self, line: &str) -> String {
        let (mut bytes, mut spans) = (format!("{line}\n").into_bytes(), Vec::new());
        let mut parser = Parser::new(Limits::default());
        if let Ok(Parsed::Rewritten { command, .. }) = parser.next(&bytes, 0, &mut spans) {
            bytes = command;
            parser.next(&bytes, 0, &mut spans).unwrap();
        }
        let args = Args::new(&bytes, &spans);
        let mut out = Vec::new();
        let mut reply = Reply::new(&mut out, false);
        let found = find_internal(args.get(0)).map_or_else(|| resolve(&args), Ok);
        match found.map(|command| command.place) {
            Ok(Place::Slot(handler) | Place::Split(handler, _) | Place::Across(handler)) => {
                let hasher = KeyHasher::new(ClusterId(7));
                let changes = Some(&mut self.changes);
                self.version = self.version.next();
                let mut keyspace =
                    Keyspace::new(&mut self.table, hasher, self.now, self.version, changes)
                        .with_value_bytes_max(self.value_bytes_max);
                handler(&args, &mut keyspace, &mut reply);
                self.cleared.extend(keyspace.take_cleared());
            }
            Ok(Place::Session(SessionCommand::Help)) => help::write(&args, &mut reply),
            Ok(_) => docs::command(&args, &mut reply),
            Err(error) => reply.error(&error.to_string()),
        }
        assert_eq!(value::skip(&out), Ok(Some(out.len())), "{line}");
        String::from_utf8_lossy(&out).replace("\r\n", " ").trim_end().to_owned()
    }

    pub(super) fn keyspace<R>(&mut self, run: impl FnOnce(&mut Keyspace<'_>) -> R) -> R {
        self.version = self.version.next();
        let (hasher, changes) = (KeyHasher::new(ClusterId(7)), Some(&mut self.changes));
        run(&mut Keyspace::new(&mut self.table, hasher, self.now, self.version, changes))
    }

    /// Writes `k` with metadata, runs the command, and returns the resulting metadata.
    pub(super) fn meta_after(&mut self, line: &str) -> String {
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

    pub(super) fn assert_replies(&mut self, script: &[(&str, &str)]) {
        for (line, reply) in script {
            assert_eq!(self.run(line), *reply, "{line}");
        }
    }
}
