//! An index that a command derives from the elements of a large list, such as that of a document's
//! names. The store does not interpret it, but tells it of each change, on leaders and followers.

use std::any::Any;
use std::fmt::Debug;
use std::ops::Range;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::OnceLock;

use super::operation::Operation;
use super::view::Collection;

/// An index that lives as long as its list. It is not part of [`Collection::bytes`], because a read
/// may build it.
pub trait ListIndex: Any + Debug + Send + Sync + UnwindSafe + RefUnwindSafe {
    /// The element at `index` is about to change.
    fn replace(&mut self, index: usize);
    /// An element is about to be inserted at `index`.
    fn insert(&mut self, index: usize);
    /// These elements are about to be removed.
    fn cut(&mut self, indices: Range<usize>);
    /// The index for a copy of the list.
    fn boxed_clone(&self) -> Box<dyn ListIndex>;
}

/// Empty until a command asks for the index.
#[derive(Default, Debug)]
pub(super) struct ListIndexCell(OnceLock<Box<dyn ListIndex>>);

impl ListIndexCell {
    /// Reports an operation on a list of `len` elements.
    #[inline]
    pub(super) fn report(&mut self, operation: Operation<'_>, len: usize) {
        let Some(list_index) = self.0.get_mut() else { return };
        match operation {
            Operation::Replace(index, _) if index < len => list_index.replace(index),
            Operation::Replace(index, _) | Operation::Insert(index, _) => list_index.insert(index),
            Operation::Cut { index, count } => list_index.cut(index..index + count),
            _ => {}
        }
    }
}

impl Clone for ListIndexCell {
    fn clone(&self) -> Self {
        Self(self.0.get().map_or_else(OnceLock::new, |it| it.boxed_clone().into()))
    }
}

impl<'a> Collection<'a> {
    /// The index of a large list, which `create` supplies at the first call. `None` if the list is
    /// small, or has an index of another type.
    pub fn list_index<T: ListIndex>(self, create: impl FnOnce() -> T) -> Option<&'a T> {
        let index: &dyn Any = &**self.large?.list_index.0.get_or_init(|| Box::new(create()));
        index.downcast_ref()
    }
}
