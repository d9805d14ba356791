//! What a replica derives from the text of a long document, so that it need not scan the text.
//!
//! An index is neither replicated nor stored. Each change of the list only marks elements, and the
//! next search reads them again. So followers and rollbacks keep an index valid without parsing.

mod charge;
mod names;
mod table;

use std::ops::Range;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use self::charge::Charge;
use self::names::Names;
pub(crate) use self::names::{Candidates, NAME_BYTES_MAX};
use crate::list::{List, ListMut, ReadAhead};
use crate::string::Escapes;

/// Comparing this many entries of the table takes about as long as scanning a piece.
const ENTRIES_PER_SCANNED_PIECE: usize = 64;

/// The index of one document. It must get each change of that document's list, as a [`ListMut`].
/// A clone costs a few bytes for each element.
#[derive(Debug)]
pub struct DocumentIndex(Mutex<State>);

/// Each part is built when a search first needs it.
#[derive(Clone, Debug)]
struct State {
    names: Option<Names>,
    /// For each of the first elements, its escapes if they are known.
    escapes: Vec<Option<PieceEscapes>>,
    charge: Charge,
}

#[derive(Clone, Copy, Debug)]
struct PieceEscapes {
    starts_after_backslash: bool,
    escapes: Escapes,
}

impl DocumentIndex {
    /// An empty index. Its memory counts in `total_bytes` until it is dropped.
    pub fn new(total_bytes: Option<Arc<AtomicUsize>>) -> Self {
        let charge = Charge::new(total_bytes);
        Self(Mutex::new(State { names: None, escapes: Vec::new(), charge }))
    }

    /// Reads the names that are not indexed yet, which the next search would do otherwise.
    pub fn update_names(&self, list: &dyn List) {
        lock(&self.0).current_names(list);
    }

    /// Those of `pieces` that may have a comma at their lowest depth before `name`, which has its
    /// quotes and at most [`NAME_BYTES_MAX`]. `None` if a scan of the pieces is faster.
    pub(crate) fn find_name(
        &self,
        list: &dyn List,
        name: &[u8],
        pieces: Range<usize>,
    ) -> Option<Candidates> {
        let entry_count_max = ENTRIES_PER_SCANNED_PIECE * pieces.len();
        lock(&self.0).current_names(list)?.find(name, pieces, entry_count_max)
    }

    /// Adds the escapes of `pieces`, which lie inside one string.
    pub(crate) fn add_escapes(&self, list: &dyn List, pieces: Range<usize>, sum: &mut Escapes) {
        let (state, mut elements) = (&mut *lock(&self.0), ReadAhead::new(list));
        if state.escapes.len() < pieces.end {
            state.escapes.resize(pieces.end, None);
            state.update_charge();
        }
        for (position, known) in pieces.clone().zip(&mut state.escapes[pieces]) {
            let starts_after_backslash = sum.ends_after_backslash;
            known.take_if(|it| it.starts_after_backslash != starts_after_backslash);
            let read = || {
                let escapes = Escapes::of(elements.element(position), starts_after_backslash);
                PieceEscapes { starts_after_backslash, escapes }
            };
            sum.append(known.get_or_insert_with(read).escapes);
        }
    }

    fn change(&mut self, change: impl FnOnce(&mut State)) {
        let state = self.0.get_mut().unwrap_or_else(PoisonError::into_inner);
        change(state);
        state.names.take_if(|it| it.is_mostly_outdated());
        state.update_charge();
    }
}

impl Clone for DocumentIndex {
    fn clone(&self) -> Self {
        Self(Mutex::new(lock(&self.0).clone()))
    }
}

impl ListMut for DocumentIndex {
    fn replace(&mut self, index: usize, _: &[u8]) {
        self.change(|State { names, escapes, .. }| {
            if let Some(names) = names {
                names.mark_changed(index);
            }
            escapes.get_mut(index).map(Option::take);
        });
    }

    fn insert(&mut self, index: usize, _: &[u8]) {
        self.change(|State { names, escapes, .. }| {
            if let Some(names) = names {
                names.insert(index);
            }
            if index < escapes.len() {
                escapes.insert(index, None);
            }
        });
    }

    fn cut(&mut self, indices: Range<usize>) {
        self.change(|State { names, escapes, .. }| {
            escapes.drain(indices.start.min(escapes.len())..indices.end.min(escapes.len()));
            if let Some(names) = names {
                names.cut(indices);
            }
        });
    }
}

impl State {
    fn current_names(&mut self, list: &dyn List) -> Option<&Names> {
        if !self.names.as_mut().is_some_and(|it| it.update(list)) {
            // The old table is freed first.
            self.names = None;
            self.names = Names::new(list, self.charge.another());
        }
        self.update_charge();
        self.names.as_ref()
    }

    fn update_charge(&mut self) {
        let escapes = self.escapes.capacity() * size_of::<Option<PieceEscapes>>();
        self.charge.set(
            size_of::<DocumentIndex>() + escapes + self.names.as_ref().map_or(0, Names::bytes),
        );
    }
}

/// Only one thread uses a document. The lock lets a read build the index of a `Sync` collection.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
