//! Reading a collection in pages.

use super::{Kind, PIECE_BYTES_AIM, PIECE_ELEMENTS_AIM};

/// How many times more elements than the last a page may have.
const GROWTH_MAX: usize = 8;

/// A way through one [plain](Kind::PLAIN) collection. Servers count elements, not bytes, so each
/// page is sized by the one before it.
#[derive(Clone, Copy, Debug)]
pub struct Walk {
    kind: Kind,
    /// The cursor of a scan, or the index in a list.
    place: u64,
    count: usize,
}

impl Walk {
    /// At the start of a collection of about so many `bytes`, as `MEMORY USAGE` tells them.
    pub fn new(kind: Kind, bytes: usize) -> Self {
        let count = if bytes <= PIECE_BYTES_AIM { PIECE_ELEMENTS_AIM } else { 1 };
        Self { kind, place: 0, count }
    }

    /// What `send` makes of the command for the next page.
    pub fn ask<T>(&self, key: &[u8], send: impl FnOnce(&[&[u8]]) -> T) -> T {
        let place = self.place.to_string();
        let scan = match self.kind {
            Kind::Hash => b"HSCAN",
            Kind::Set => b"SSCAN",
            Kind::SortedSet => b"ZSCAN",
            Kind::Stream => unreachable!("a stream is not plain"),
            Kind::List => {
                let last = (self.place + self.count as u64 - 1).to_string();
                return send(&[b"LRANGE", key, place.as_bytes(), last.as_bytes()]);
            }
        };
        send(&[scan, key, place.as_bytes(), b"COUNT", self.count.to_string().as_bytes()])
    }

    /// Behind a page of `strings` and the `cursor` of a scan; `None` if that was the last.
    pub fn behind(self, cursor: Option<u64>, strings: &[&[u8]]) -> Option<Self> {
        let is_last = cursor.map_or(strings.len() < self.count, |cursor| cursor == 0);
        let bytes: usize = strings.iter().map(|string| string.len()).sum();
        let fitting = self.count * PIECE_BYTES_AIM / bytes.max(1);
        let count = fitting.clamp(1, PIECE_ELEMENTS_AIM.min(self.count * GROWTH_MAX));
        let place = cursor.unwrap_or_else(|| self.place + strings.len() as u64);
        (!is_last).then_some(Self { place, count, ..self })
    }

    /// At the same place with the shortest page, unless it has that already.
    pub fn narrowed(self) -> Option<Self> {
        (self.count > 1).then_some(Self { count: 1, ..self })
    }
}
