//! SORT and `SORT_RO`.

pub(crate) mod phases;

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::ops::Range;

use piccolo_resp::{Args, Reply};
use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use piccolo_schema::locator::Locator;
use piccolo_store::collection::{Collection, Element, Kind};
use piccolo_store::keyspace::Keyspace;

use super::operands::{Operands, is_one_of};
use crate::arguments::is_keyword;
use crate::bad_argument::{BadArgument, parse_integer};
use crate::call::HandlerResult;
use crate::collections::reply_format::{reply_bytes, write_values};
use crate::collections::score;
use crate::events;

/// Maximum total bytes that GET patterns may yield: a short command can refer to one long value
/// many times.
const GET_RESULT_BYTES_MAX: usize = VALUE_BYTES_MAX;

const SOURCE_KINDS: &[Kind] = &[Kind::List, Kind::Set, Kind::SortedSet];

/// The options of SORT:
/// `[BY pattern] [LIMIT offset count] [GET pattern ...] [ASC | DESC] [ALPHA] [STORE destination]`
#[derive(Debug, Default)]
struct Options<'a> {
    /// What the elements are sorted by; `None` if they are not sorted (BY with a pattern that has
    /// no `*`).
    by_pattern: Option<Pattern<'a>>,
    offset: usize,
    count: usize,
    get_patterns: Vec<Pattern<'a>>,
    is_descending: bool,
    is_alpha: bool,
    destination: Option<&'a [u8]>,
}

/// The sort key of an element.
#[derive(PartialEq, PartialOrd)]
enum SortKey<'a> {
    /// The number to sort by, and the element itself, which breaks ties.
    Number(f64, &'a [u8]),
    /// With ALPHA: the bytes to sort by; `None` if the BY pattern finds no value.
    Text(Option<&'a [u8]>),
}

/// SORT, or `SORT_RO` unless `may_store`. Replies with the values, or with STORE writes them as a
/// list. The keys that BY and GET patterns name must be in the sorted key's slot.
pub(super) fn sort(
    may_store: bool,
    operands: &mut Operands<'_, '_>,
    reply: &mut Reply<'_>,
) -> HandlerResult {
    let mut options = Options::parse(&operands.args, may_store)?;
    let slot = operands.keyspace.locator().slot(operands.keyspace.database(), operands.args.get(1));
    let stored_max = options.destination.map_or(usize::MAX, |_| operands.stored_elements_max());
    let (source, _) = operands.local_source(1, SOURCE_KINDS)?;
    if options.limit_range(source.len()).len().saturating_mul(options.output_patterns().len())
        > stored_max
    {
        return Err(BadArgument::TransferTooLarge);
    }
    options.adjust_for_unordered_set(source.layout(), reply.is_for_script());
    // Copy the elements: looking up another key may delete it as expired, which moves this entry.
    let copies = options.copy_candidate_elements(source);
    let (mut elements, keyspace): (Vec<_>, _) =
        (copies.iter().map(Vec::as_slice).collect(), &mut *operands.keyspace);
    if let Some(by) = options.by_pattern {
        by.check_and_expire_keys(elements.iter().copied(), slot, keyspace)?;
        let pairs = elements.iter().map(|it| (*it, by.look_up_value(it, keyspace)));
        elements = options.sort_and_limit(pairs)?;
    }
    let mut bytes = 0;
    for get in &options.get_patterns {
        get.check_and_expire_keys(elements.iter().copied(), slot, keyspace)?;
        bytes +=
            elements.iter().map(|it| reply_bytes(get.look_up_value(it, keyspace))).sum::<usize>();
        if bytes > GET_RESULT_BYTES_MAX {
            return Err(BadArgument::GetResultTooLarge);
        }
    }
    let (gets, keyspace) = (options.output_patterns(), &*keyspace);
    let found =
        elements.iter().flat_map(|it| gets.iter().map(|get| get.look_up_value(it, keyspace)));
    let Some(destination) = options.destination else { return write_values(found, reply) };
    let (result, ()) = keyspace.build(Kind::List, |editor| {
        found
            .enumerate()
            .for_each(|(index, value)| editor.insert(index, value.unwrap_or_default()));
    });
    operands.store(destination, result, reply)
}

/// Whether a BY or GET pattern can name a key outside the slot of the sorted key.
pub(crate) fn has_pattern_in_other_slot(
    locator: &Locator,
    args: &Args<'_>,
    database: Database,
) -> bool {
    let slot = locator.slot(database, args.get(1));
    // Only a hash tag without the `*` gives several elements the same slot.
    let keys = pattern_keys(args, [&b"*"[..], b"a", b"{b}", b"}"].into_iter());
    keys.iter().any(|key| locator.slot(database, key) != slot)
}

/// The keys that the BY and GET patterns of a SORT may read, if its key holds `source`.
pub fn keys_read_by_sort(args: &Args<'_>, source: Collection<'_>) -> BTreeSet<Vec<u8>> {
    let Ok(mut options) = Options::parse(args, true) else { return BTreeSet::new() };
    if !is_one_of(source, SOURCE_KINDS) {
        return BTreeSet::new();
    }
    options.adjust_for_unordered_set(source.layout(), true);
    pattern_keys(args, options.copy_candidate_elements(source).iter().map(Vec::as_slice))
}

/// The keys that the BY and GET patterns name for these elements.
fn pattern_keys<'e>(
    args: &Args<'_>,
    elements: impl Iterator<Item = &'e [u8]>,
) -> BTreeSet<Vec<u8>> {
    let Ok(options) = Options::parse(args, true) else { return BTreeSet::new() };
    let patterns = || options.by_pattern.iter().chain(&options.get_patterns);
    elements.flat_map(|element| patterns().filter_map(|it| it.key_for_element(element))).collect()
}

impl<'a> Options<'a> {
    fn parse(args: &Args<'a>, may_store: bool) -> Result<Self, BadArgument> {
        let mut options =
            Self { by_pattern: Some(Pattern::Itself), count: usize::MAX, ..Self::default() };
        let mut words = args.iter().skip(2);
        while let Some(option) = words.next() {
            let mut next = || words.next().ok_or(BadArgument::Syntax);
            if is_keyword(option, "asc") || is_keyword(option, "desc") {
                options.is_descending = is_keyword(option, "desc");
            } else if is_keyword(option, "alpha") {
                options.is_alpha = true;
            } else if is_keyword(option, "limit") {
                let (offset, count) = (next()?, next()?);
                options.offset = parse_integer(offset)?.try_into().unwrap_or(0);
                options.count = parse_integer(count)?.try_into().unwrap_or(usize::MAX);
            } else if is_keyword(option, "by") {
                let by_pattern = Pattern::parse(next()?);
                options.by_pattern = options
                    .by_pattern
                    .and(matches!(by_pattern, Pattern::Key { .. }).then_some(by_pattern));
            } else if is_keyword(option, "get") {
                options.get_patterns.push(Pattern::parse(next()?));
            } else if is_keyword(option, "store") && may_store {
                options.destination = Some(next()?);
            } else {
                return Err(BadArgument::Syntax);
            }
        }
        Ok(options)
    }

    /// A set has no order to keep or to reverse, so for STORE and in scripts it is sorted as with
    /// ALPHA, which makes the result deterministic.
    fn adjust_for_unordered_set(&mut self, kind: Kind, is_for_script: bool) {
        match (kind, self.by_pattern, self.destination.is_some() || is_for_script) {
            (Kind::Set, None, true) => {
                (self.by_pattern, self.is_alpha) = (Some(Pattern::Itself), true);
            }
            (Kind::Set, None, false) => self.is_descending = false,
            _ => {}
        }
    }

    /// The patterns to output for each element: those of GET, or the element itself.
    fn output_patterns(&self) -> &[Pattern<'a>] {
        if self.get_patterns.is_empty() { &[Pattern::Itself] } else { &self.get_patterns }
    }

    /// The range that LIMIT selects among `len` elements.
    fn limit_range(&self, len: usize) -> Range<usize> {
        self.offset.min(len)..self.offset.saturating_add(self.count).min(len)
    }

    /// All elements if they must be sorted; otherwise only those that LIMIT selects.
    fn copy_candidate_elements(&self, source: Collection<'_>) -> Vec<Vec<u8>> {
        let (len, copy) = (source.len(), |element: Element<'_>| element.name.to_vec());
        let Range { start, end } = self.limit_range(len);
        match (self.by_pattern, self.is_descending) {
            (Some(_), _) => source.iter().map(copy).collect(),
            (None, false) => source.range(start..end).map(copy).collect(),
            (None, true) => source.range_back(len - end..len - start).map(copy).collect(),
        }
    }

    /// Sorts the elements by the value beside each, and applies LIMIT.
    fn sort_and_limit<'e: 'v, 'v>(
        &self,
        elements: impl Iterator<Item = (&'e [u8], Option<&'v [u8]>)>,
    ) -> Result<Vec<&'e [u8]>, BadArgument> {
        let keyed = elements.map(|(it, value)| Ok((self.sort_key(it, value)?, it)));
        let mut keyed = keyed.collect::<Result<Vec<_>, BadArgument>>()?;
        keyed.sort_by(|(one, _), (other, _)| {
            let order = one.partial_cmp(other).unwrap_or(Ordering::Equal);
            if self.is_descending { order.reverse() } else { order }
        });
        Ok(keyed[self.limit_range(keyed.len())].iter().map(|(_, element)| *element).collect())
    }

    /// With ALPHA, `value` as text. Otherwise `value` as a number, 0 if it is missing or empty;
    /// fails if it is not a number.
    fn sort_key<'v>(
        &self,
        element: &'v [u8],
        value: Option<&'v [u8]>,
    ) -> Result<SortKey<'v>, BadArgument> {
        let number = match value {
            _ if self.is_alpha => return Ok(SortKey::Text(value)),
            None | Some([]) => 0.0,
            Some(text) => {
                score::parse(text.trim_ascii_start()).ok_or(BadArgument::ScoreNotADouble)?
            }
        };
        Ok(SortKey::Number(number, element))
    }
}

/// A BY or GET pattern, which maps an element to a string key or a hash field.
#[derive(Clone, Copy, Debug)]
enum Pattern<'a> {
    /// `#`: the element itself, without any lookup.
    Itself,
    /// A pattern without `*`, other than `#`: it names no key, and yields null.
    NoWildcard,
    /// `prefix*suffix` or `prefix*suffix->field`
    Key { prefix: &'a [u8], suffix: &'a [u8], field: Option<&'a [u8]> },
}

impl<'a> Pattern<'a> {
    fn parse(word: &'a [u8]) -> Self {
        let Some(star) = word.iter().position(|byte| *byte == b'*') else {
            return if word == b"#" { Self::Itself } else { Self::NoWildcard };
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
    fn check_and_expire_keys<'e>(
        self,
        elements: impl Iterator<Item = &'e [u8]>,
        slot: Slot,
        keyspace: &mut Keyspace<'_>,
    ) -> Result<(), BadArgument> {
        let (locator, database) = (keyspace.locator(), keyspace.database());
        let check = |key: &[u8]| {
            (locator.slot(database, key) == slot).then_some(()).ok_or(BadArgument::CrossSlotPattern)
        };
        // Reject a pattern without the hash tag even if there are no elements.
        self.key_for_element(b"*").map_or(Ok(()), |key| check(&key))?;
        for key in elements.filter_map(|element| self.key_for_element(element)) {
            check(&key)?;
            let key = keyspace.key(&key);
            keyspace.get(key);
            events::notify_if_missing(keyspace, key);
        }
        Ok(())
    }

    /// Looks up the value for `element`. Call [`Self::check_and_expire_keys`] first.
    fn look_up_value<'v>(self, element: &'v [u8], keyspace: &'v Keyspace<'_>) -> Option<&'v [u8]> {
        let Self::Key { field, .. } = self else {
            return matches!(self, Self::Itself).then_some(element);
        };
        let key = self.key_for_element(element)?;
        let key = keyspace.key(&key);
        let Some(field) = field else { return keyspace.peek_string(key) };
        keyspace.peek(key).ok()?.filter(|found| found.collection_type() == Kind::Hash)?.get(field)
    }

    /// The pattern's key with `element` in place of `*`. `None` if the pattern has no `*`, or the
    /// key would be too long to exist.
    fn key_for_element(self, element: &[u8]) -> Option<Vec<u8>> {
        let Self::Key { prefix, suffix, .. } = self else { return None };
        let can_exist = prefix.len() + element.len() + suffix.len() <= KEY_BYTES_MAX;
        can_exist.then(|| [prefix, element, suffix].concat())
    }
}
