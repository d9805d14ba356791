//! The BY and GET patterns of SORT, which map an element to a string key or a hash field.

use piccolo_schema::ids::Slot;
use piccolo_schema::limits::KEY_BYTES_MAX;
use piccolo_store::collection::Kind;
use piccolo_store::keyspace::Keyspace;

use super::error::CombineError;

#[derive(Clone, Copy, Debug)]
pub(super) enum Pattern<'a> {
    /// `#`
    Itself,
    /// Any other pattern without `*`.
    Nothing,
    /// `prefix*suffix` or `prefix*suffix->field`
    Key { prefix: &'a [u8], suffix: &'a [u8], field: Option<&'a [u8]> },
}

impl<'a> Pattern<'a> {
    pub(super) fn parse(word: &'a [u8]) -> Self {
        let Some(star) = word.iter().position(|byte| *byte == b'*') else {
            return if word == b"#" { Self::Itself } else { Self::Nothing };
        };
        let (prefix, rest) = (&word[..star], &word[star + 1..]);
        match rest.windows(3).position(|bytes| bytes.starts_with(b"->")) {
            Some(arrow) => {
                Self::Key { prefix, suffix: &rest[..arrow], field: Some(&rest[arrow + 2..]) }
            }
            None => Self::Key { prefix, suffix: rest, field: None },
        }
    }

    /// Checks that the keys for these elements are in `slot`, and deletes any that have expired.
    pub(super) fn prepare<'e>(
        self,
        elements: impl Iterator<Item = &'e [u8]>,
        slot: Slot,
        keyspace: &mut Keyspace<'_>,
    ) -> Result<(), CombineError> {
        let database = keyspace.database();
        let check =
            |key: &[u8]| (database.home(key) == slot).then_some(()).ok_or(CombineError::Pattern);
        // Reject a pattern without the hash tag even if there are no elements.
        self.key(b"*").map_or(Ok(()), |key| check(&key))?;
        for key in elements.filter_map(|element| self.key(element)) {
            check(&key)?;
            keyspace.get(keyspace.key(&key));
        }
        Ok(())
    }

    /// Looks up the value for `element`. Call [`Self::prepare`] first.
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
        let Self::Key { prefix, suffix, .. } = self else { return None };
        let can_exist = prefix.len() + element.len() + suffix.len() <= KEY_BYTES_MAX;
        can_exist.then(|| [prefix, element, suffix].concat())
    }
}
