//! The request that creates a key. If existing keys must stay, the target decides that in the same
//! step as it writes.

use piccolo_resp::value;

use super::ExistingKeys;
use crate::transfer::remote::socket::{Request, encode_command};

/// Writes a whole key, or its first part.
pub(crate) struct KeyWrite {
    pub(super) request: Request,
    pub(super) guard: Guard,
}

/// What keeps a request from overwriting a key.
#[derive(PartialEq, Eq)]
pub(super) enum Guard {
    None,
    /// It is a SET with NX.
    SetIfAbsent,
    /// It is a RESTORE without REPLACE.
    RestoreIfAbsent,
    /// Its commands have no such option. They need a transaction that watches this key.
    Watch(Vec<u8>),
}

impl KeyWrite {
    pub(super) fn set(
        existing: ExistingKeys,
        key: &[u8],
        value: &[u8],
        expiry: Option<i64>,
    ) -> Self {
        let time = expiry.map(|at| at.to_string());
        let mut words = vec![&b"SET"[..], key, value];
        words.extend(time.iter().flat_map(|at| [b"PXAT", at.as_bytes()]));
        let mut guard = Guard::None;
        if existing == ExistingKeys::Keep {
            words.push(b"NX");
            guard = Guard::SetIfAbsent;
        }
        Self { request: encode_command(&words), guard }
    }

    pub(super) fn restore(
        existing: ExistingKeys,
        key: &[u8],
        payload: &[u8],
        expiry: Option<i64>,
    ) -> Self {
        let time = expiry.unwrap_or(0).to_string();
        let words = [b"RESTORE", key, time.as_bytes(), payload, b"ABSTTL", b"REPLACE"];
        let (words, guard) = match existing {
            ExistingKeys::Keep => (&words[..words.len() - 1], Guard::RestoreIfAbsent),
            ExistingKeys::Replace => (&words[..], Guard::None),
        };
        Self { request: encode_command(words), guard }
    }

    /// `commands` replace `key`, and have no MULTI or EXEC.
    pub(super) fn of_commands(existing: ExistingKeys, key: &[u8], commands: Request) -> Self {
        match existing {
            ExistingKeys::Keep => Self { request: commands, guard: Guard::Watch(key.into()) },
            ExistingKeys::Replace if commands.count > 1 => {
                Self { request: transaction([&commands]), guard: Guard::None }
            }
            ExistingKeys::Replace => Self { request: commands, guard: Guard::None },
        }
    }

    pub(super) fn watched_key(&self) -> Option<&[u8]> {
        if let Guard::Watch(key) = &self.guard { Some(key) } else { None }
    }

    /// A word of the first command; its name is word 0.
    pub(super) fn word(&self, index: usize) -> &[u8] {
        let word = value::array_items(&self.request.bytes).and_then(|mut words| words.nth(index));
        word.and_then(value::bulk).expect("the command has that many words")
    }
}

pub(super) fn transaction<'a>(requests: impl IntoIterator<Item = &'a Request>) -> Request {
    let mut all = encode_command(&[b"MULTI"]);
    for request in requests {
        all.bytes.extend_from_slice(&request.bytes);
        all.count += request.count;
    }
    all.push(&[b"EXEC"]);
    all
}
