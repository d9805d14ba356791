//! JSON Pointer (RFC 6901).

use std::borrow::Cow;

use crate::path::{Problem, checked_text};
use crate::{Budget, Edits, PathError, Value, WorkError, lookup};

/// A valid pointer, such as `/items/0`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pointer<'p>(pub(crate) &'p str);

/// A pointer that does not fit the document.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PointerError {
    /// The value is absent.
    #[error("the document has no value at the pointer")]
    NoValue,
    /// The parent of a new value is absent, or is a scalar.
    #[error("the pointer's parent is not an object or array: create the parent first")]
    NoParent,
    /// The parent of a new value is an array that has no such position.
    #[error("the pointer's parent is an array: use an index up to its length, or `-` to append")]
    BadIndex,
}

impl<'p> Pointer<'p> {
    /// The empty pointer, which refers to the whole document.
    pub const ROOT: Self = Self("");

    /// Checks the syntax of a pointer.
    ///
    /// # Errors
    ///
    /// The pointer is invalid or too long.
    pub fn parse(text: &'p [u8]) -> Result<Self, PathError> {
        let pointer = checked_text(text)?;
        if !pointer.is_empty() && !pointer.starts_with('/') {
            return Err(Problem::Expected("`/` at the start of a JSON Pointer").at(0));
        }
        let is_escape = |offset: usize| matches!(text.get(offset + 1), Some(b'0' | b'1'));
        match memchr::memchr_iter(b'~', text).find(|&offset| !is_escape(offset)) {
            Some(offset) => Err(Problem::Expected("`~0` for `~`, or `~1` for `/`").at(offset)),
            None => Ok(Self(pointer)),
        }
    }

    /// Whether this is [`Self::ROOT`].
    pub fn is_root(self) -> bool {
        self.0.is_empty()
    }

    /// The value at the pointer.
    pub fn get(self, root: Value<'_>) -> Option<Value<'_>> {
        self.tokens().try_fold(root, |parent, token| {
            if parent.is_array() { element(parent, &token) } else { parent.member(&token) }
        })
    }

    /// Replaces the value at the pointer, adds a member, or appends an element. Returns whether the
    /// value is new.
    ///
    /// # Errors
    ///
    /// The document has no place for the value.
    pub fn put<'a>(
        self,
        edits: &mut Edits<'a>,
        root: Value<'a>,
        new: Value<'_>,
    ) -> Result<bool, PointerError> {
        if let Some(target) = self.get(root) {
            edits.replace(target, new);
            return Ok(false);
        }
        let (parent, token) = self.split_last().ok_or(PointerError::NoParent)?;
        add_child(edits, parent.get(root).ok_or(PointerError::NoParent)?, &token, new)?;
        Ok(true)
    }

    /// As [`Self::get`], for callers that follow many pointers.
    pub(crate) fn find<'a>(
        self,
        root: Value<'a>,
        budget: &mut Budget,
    ) -> Result<Option<Value<'a>>, WorkError> {
        let mut found = Some(root);
        for token in self.tokens() {
            found = match found {
                Some(parent) if parent.is_array() => {
                    let found = element(parent, &token);
                    budget.spend(lookup::search_units(parent, found))?;
                    found
                }
                Some(parent) => lookup::member(parent, &token, budget)?,
                None => break,
            };
        }
        Ok(found)
    }

    /// The parent and the last token, except for the root.
    pub(crate) fn split_last(self) -> Option<(Self, Cow<'p, str>)> {
        self.0.rsplit_once('/').map(|(parent, token)| (Self(parent), unescape(token)))
    }

    pub(crate) fn is_ancestor_of(self, other: Pointer<'_>) -> bool {
        other.0.strip_prefix(self.0).is_some_and(|rest| rest.starts_with('/'))
    }

    fn tokens(self) -> impl Iterator<Item = Cow<'p, str>> {
        self.0.split('/').skip(1).map(unescape)
    }
}

/// Inserts an element, or adds a member that `parent` lacks.
pub(crate) fn add_child<'a>(
    edits: &mut Edits<'a>,
    parent: Value<'a>,
    token: &str,
    new: Value<'_>,
) -> Result<(), PointerError> {
    if parent.is_object() {
        edits.add_member(parent, token, new);
        return Ok(());
    }
    let length = parent.child_count().ok_or(PointerError::NoParent)?;
    let index = if token == "-" { Some(length) } else { index(token).filter(|&it| it <= length) };
    edits.insert(parent, index.ok_or(PointerError::BadIndex)?, &[new]);
    Ok(())
}

fn element<'a>(array: Value<'a>, token: &str) -> Option<Value<'a>> {
    array.element(index(token)?.try_into().ok()?)
}

/// An index has no sign and no leading zero.
fn index(token: &str) -> Option<usize> {
    token.parse().ok().filter(|_| token == "0" || !token.starts_with(['0', '+']))
}

fn unescape(token: &str) -> Cow<'_, str> {
    if token.contains('~') {
        token.replace("~1", "/").replace("~0", "~").into()
    } else {
        token.into()
    }
}
