//! SORT for a coordinator, which fetches the values for BY, and then those for GET.

use std::collections::BTreeMap;

use piccolo_resp::{Args, Reply};
use piccolo_store::collection::{Collection, Kind};

use super::{GET_RESULT_BYTES_MAX, Options, Pattern};
use crate::bad_argument::BadArgument;
use crate::call::run_or_write_error;
use crate::collections::reply_format::{reply_bytes, write_values};

/// What a pattern names for one element: a string's key, or a hash's key and a field.
pub type SortLookup<'a> = (Vec<u8>, Option<&'a [u8]>);

/// The state of a SORT between two rounds of reads.
#[derive(Debug, Default)]
pub struct Sorting<'a> {
    options: Options<'a>,
    elements: Vec<Vec<u8>>,
    is_sorted: bool,
    /// For each element and each pattern of the current phase, as far as listed: the index of its
    /// value. With these, the steps that take one turn need no search.
    listed: Vec<Option<usize>>,
    value_indices: BTreeMap<SortLookup<'a>, usize>,
    values: Vec<Option<Vec<u8>>>,
    /// The size of the values that only GET needs.
    get_bytes: usize,
}

impl<'a> Sorting<'a> {
    /// For a source of this `kind`. `None` if the options are invalid.
    pub fn new(args: &Args<'a>, kind: Kind, is_for_script: bool) -> Option<Self> {
        let mut options = Options::parse(args, true).ok()?;
        options.adjust_for_unordered_set(kind, is_for_script);
        Some(Self { options, ..Self::default() })
    }

    /// How many of `len` elements LIMIT selects.
    pub fn selected_count(&self, len: usize) -> usize {
        self.options.limit_range(len).len()
    }

    /// The options of a `SORT_RO` that replies with the selected ones of `len` elements.
    pub fn selecting_options(&self, len: usize) -> Vec<Vec<u8>> {
        let (options, range) = (&self.options, self.options.limit_range(len));
        let mut words = vec![b"LIMIT".to_vec()];
        words.extend([range.start, range.len()].map(|number| number.to_string().into_bytes()));
        words.extend(options.is_descending.then(|| b"DESC".to_vec()));
        words.extend(options.is_alpha.then(|| b"ALPHA".to_vec()));
        let by = match options.by_pattern {
            Some(Pattern::Key { prefix, suffix, field: None }) => [prefix, b"*", suffix].concat(),
            Some(Pattern::Key { prefix, suffix, field: Some(field) }) => {
                [prefix, b"*", suffix, b"->", field].concat()
            }
            Some(_) => return words,
            None => b"nosort".to_vec(),
        };
        words.extend([b"BY".to_vec(), by]);
        words
    }

    /// Starts with the reply to that `SORT_RO`.
    pub fn set_selected(&mut self, elements: Vec<Vec<u8>>) {
        (self.elements, self.is_sorted) = (elements, true);
    }

    /// Starts with the whole source.
    pub fn set_source(&mut self, source: Collection<'_>) {
        self.elements = self.options.copy_candidate_elements(source);
    }

    /// At most `count` further values that BY needs, or after [`Self::sort`] that GET needs. `None`
    /// once all have been listed.
    pub fn next_lookups(&mut self, count: usize) -> Option<Vec<SortLookup<'a>>> {
        let Options { by_pattern, get_patterns, .. } = &self.options;
        let patterns = if self.is_sorted { get_patterns } else { by_pattern.as_slice() };
        let (start, total) = (self.listed.len(), patterns.len() * self.elements.len());
        if start == total || self.get_bytes > GET_RESULT_BYTES_MAX {
            return None;
        }
        let mut lookups = Vec::new();
        for at in start..total.min(start + count) {
            let lookup = patterns[at % patterns.len()].lookup(&self.elements[at / patterns.len()]);
            let add = |lookup: &SortLookup<'a>| {
                lookups.push(lookup.clone());
                self.values.push(None);
                self.values.len() - 1
            };
            self.listed
                .push(lookup.map(|it| *self.value_indices.entry(it).or_insert_with_key(add)));
        }
        Some(lookups)
    }

    /// Adds a value that was found.
    pub fn add_value(&mut self, lookup: &SortLookup<'a>, value: &[u8]) {
        self.get_bytes += if self.is_sorted { value.len() } else { 0 };
        if let Some(index) = self.value_indices.get(lookup) {
            self.values[*index] = Some(value.to_vec());
        }
    }

    /// Sorts the elements, and applies LIMIT.
    ///
    /// # Errors
    ///
    /// The error for the client.
    pub fn sort(&mut self) -> Result<(), String> {
        if let Some(by) = self.options.by_pattern {
            let pairs =
                self.elements.iter().enumerate().map(|(at, it)| (&it[..], self.value(by, it, at)));
            let sorted = self.options.sort_and_limit(pairs).map_err(|it| it.to_string())?;
            self.elements = sorted.into_iter().map(<[u8]>::to_vec).collect();
        }
        (self.is_sorted, self.listed) = (true, Vec::new());
        Ok(())
    }

    /// The values of the result.
    ///
    /// # Errors
    ///
    /// The error for the client.
    pub fn result(&self) -> Result<Vec<Option<&[u8]>>, String> {
        let (mut result, mut bytes) = (Vec::new(), 0);
        for element in &self.elements {
            for pattern in self.options.output_patterns() {
                let value = self.value(*pattern, element, result.len());
                bytes += reply_bytes(value);
                if bytes > GET_RESULT_BYTES_MAX && !self.options.get_patterns.is_empty() {
                    return Err(BadArgument::GetResultTooLarge.to_string());
                }
                result.push(value);
            }
        }
        Ok(result)
    }

    /// Replies with a [result](Self::result).
    pub fn write_result(result: &[Option<&[u8]>], reply: &mut Reply<'_>) {
        run_or_write_error(reply, |reply| write_values(result.iter().copied(), reply));
    }

    fn value<'v>(&'v self, pattern: Pattern<'a>, element: &'v [u8], at: usize) -> Option<&'v [u8]> {
        match pattern {
            Pattern::Itself => Some(element),
            _ => self.values[(*self.listed.get(at)?)?].as_deref(),
        }
    }
}

impl<'a> Pattern<'a> {
    fn lookup(self, element: &[u8]) -> Option<SortLookup<'a>> {
        let Self::Key { field, .. } = self else { return None };
        Some((self.key_for_element(element)?, field))
    }
}
