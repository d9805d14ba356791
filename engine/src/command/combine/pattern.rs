//! The patterns of SORT, by which an element names a string or a field of a hash.

use piccolo_schema::ids::Slot;
use piccolo_schema::limits::KEY_BYTES_MAX;

use super::refusal::Refusal;
use crate::keyspace::Keyspace;
use crate::store::collection::Kind;

#[derive(Clone, Copy, Debug)]
pub(super) enum Pattern<'a> {
    /// `#`
    Itself,
    /// Any other without a star.
    Nothing,
    /// `head*tail` or `head*tail->field`
    Key { head: &'a [u8], tail: &'a [u8], field: Option<&'a [u8]> },
}

impl<'a> Pattern<'a> {
    pub(super) fn parse(word: &'a [u8]) -> Self {
        let Some(star) = word.iter().position(|byte| *byte == b'*') else {
            return if word == b"#" { Self::Itself } else { Self::Nothing };
        };
        let (head, rest) = (&word[..star], &word[star + 1..]);
        match rest.windows(3).position(|bytes| bytes.starts_with(b"->")) {
            Some(arrow) => {
                Self::Key { head, tail: &rest[..arrow], field: Some(&rest[arrow + 2..]) }
            }
            None => Self::Key { head, tail: rest, field: None },
        }
    }

    /// Makes sure that what these elements name lies in `slot`, and deletes it if it has ended.
    pub(super) fn prepare<'e>(
        self,
        elements: impl Iterator<Item = &'e [u8]>,
        slot: Slot,
        keyspace: &mut Keyspace<'_>,
    ) -> Result<(), Refusal> {
        let database = keyspace.database();
        let check = |key: &[u8]| (database.home(key) == slot).then_some(()).ok_or(Refusal::Pattern);
        // A pattern without the hashtag is refused while there are no elements yet.
        self.key(b"*").map_or(Ok(()), |key| check(&key))?;
        for key in elements.filter_map(|element| self.key(element)) {
            check(&key)?;
            keyspace.get(keyspace.key(&key));
        }
        Ok(())
    }

    /// What an element names, once that is [prepared](Self::prepare).
    pub(super) fn find<'v>(
        self,
        element: &'v [u8],
        keyspace: &'v Keyspace<'_>,
    ) -> Option<&'v [u8]> {
        let Self::Key { field, .. } = self else {
            return matches!(self, Self::Itself).then_some(element);
        };
        let key = self.key(element)?;
        let key = keyspace.key(&key);
        let Some(field) = field else { return keyspace.peek_string(key) };
        keyspace.peek(key).ok()?.filter(|found| found.kind() == Kind::Hash)?.get(field)
    }

    fn key(self, element: &[u8]) -> Option<Vec<u8>> {
        let Self::Key { head, tail, .. } = self else { return None };
        let can_exist = head.len() + element.len() + tail.len() <= KEY_BYTES_MAX;
        can_exist.then(|| [head, element, tail].concat())
    }
}
