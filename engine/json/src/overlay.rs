//! A list that can be changed without changing or copying the stored elements.

use std::cell::OnceCell;
use std::ops::Range;

use crate::rewrite::Replacement;
use crate::{Changes, DocumentIndex, List, ListMut, Text};

/// A document after some [`Changes`], for a command whose edits depend on its earlier ones.
#[derive(Debug)]
pub struct Overlay<'a> {
    stored: &'a dyn List,
    stored_count: usize,
    /// For each element, its index in `stored`, or `stored_count` plus its index in `written`.
    sources: Vec<u32>,
    written: Vec<Vec<u8>>,
    index: OnceCell<DocumentIndex>,
}

impl<'a> Overlay<'a> {
    /// An overlay without changes.
    pub fn new(stored: &'a dyn List) -> Self {
        let stored_count = stored.element_count();
        Self {
            stored,
            stored_count,
            sources: (0..stored_count as u32).collect(),
            written: Vec::new(),
            index: OnceCell::new(),
        }
    }

    /// Replaces the whole document.
    pub fn put(&mut self, text: &Text) {
        self.cut(0..self.sources.len());
        text.for_each_element(&mut |element| self.insert(self.sources.len(), element));
    }

    /// The changes that make the stored list equal to this one.
    pub fn changes(&self) -> Changes {
        let mut replacements = Vec::new();
        let mut replace = |old: Range<usize>, new: &mut Vec<&[u8]>| {
            if !old.is_empty() || !new.is_empty() {
                replacements.push(Replacement::of_elements(old, new));
                new.clear();
            }
        };
        // Stored elements keep their order, so each gap between two is one replacement.
        let (mut gap_start, mut new) = (0, Vec::new());
        for &source in &self.sources {
            if let Some(index) = self.written_index(source) {
                new.push(&self.written[index][..]);
            } else {
                replace(gap_start..source as usize, &mut new);
                gap_start = source as usize + 1;
            }
        }
        replace(gap_start..self.stored_count, &mut new);
        Changes::of_replacements(replacements)
    }

    fn written_index(&self, source: u32) -> Option<usize> {
        (source as usize).checked_sub(self.stored_count)
    }

    fn write(&mut self, element: &[u8]) -> u32 {
        self.written.push(element.to_vec());
        (self.stored_count + self.written.len() - 1) as u32
    }
}

impl List for Overlay<'_> {
    fn element_count(&self) -> usize {
        self.sources.len()
    }

    fn element(&self, index: usize) -> &[u8] {
        let Some(&source) = self.sources.get(index) else { return &[] };
        match self.written_index(source) {
            Some(index) => &self.written[index],
            None => self.stored.element(source as usize),
        }
    }

    fn document_index(&self) -> Option<&DocumentIndex> {
        Some(self.index.get_or_init(|| {
            let Some(stored) = self.stored.document_index() else {
                return DocumentIndex::new(None);
            };
            // The stored list keeps the names, so that the next overlay need not read them.
            stored.update_names(self.stored);
            let mut index = stored.clone();
            self.changes().apply(&mut index);
            index
        }))
    }
}

impl ListMut for Overlay<'_> {
    fn replace(&mut self, index: usize, element: &[u8]) {
        self.index.get_mut().into_iter().for_each(|it| it.replace(index, element));
        match self.written_index(self.sources[index]) {
            Some(index) => element.clone_into(&mut self.written[index]),
            None => self.sources[index] = self.write(element),
        }
    }

    fn insert(&mut self, index: usize, element: &[u8]) {
        self.index.get_mut().into_iter().for_each(|it| it.insert(index, element));
        let source = self.write(element);
        self.sources.insert(index, source);
    }

    fn cut(&mut self, indices: Range<usize>) {
        self.index.get_mut().into_iter().for_each(|it| it.cut(indices.clone()));
        for &source in &self.sources[indices.clone()] {
            if let Some(index) = self.written_index(source) {
                self.written[index] = Vec::new();
            }
        }
        self.sources.drain(indices);
    }
}
