//! The regular expressions of filters.
//!
//! A search can cost the product of the sizes of its pattern and its subject, and the `regex` crate
//! cannot interrupt one. So this file runs that crate's NFA itself, and charges for each state.

use std::collections::BTreeMap;
use std::mem;

use regex_automata::nfa::thompson::{NFA, State, WhichCaptures};
use regex_automata::util::primitives::StateID;
use regex_automata::util::syntax;

use crate::{Budget, WorkError};

const PATTERN_BYTES_MAX: usize = 16 * 1024;
/// The compiler recurses into each group, repetition, sequence and alternation.
const NESTING_MAX: u32 = 64;
/// The default of the `regex` crate.
const COMPILED_BYTES_MAX: usize = 10 << 20;
/// Patterns can come from the document, so there can be many.
const CACHE_BYTES_MAX: usize = 32 << 20;
const CACHE_ENTRY_BYTES: usize = 128;

const STATES_PER_UNIT: usize = 8;
const COMPILED_BYTES_PER_UNIT: usize = 4;
const UNITS_PER_PATTERN_BYTE: usize = 16;
/// A class such as `\w` has hundreds of ranges.
const UNITS_PER_CLASS: usize = 256;
/// With `(?i)`, the parser visits every character of a class.
const UNITS_PER_FOLDED_CLASS: usize = 1 << 15;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum RegexKind {
    /// Redis' `=~`, which matches any part of the subject.
    Operator,
    /// `search()`, which matches an I-Regexp (RFC 9485) with any part of the subject.
    Search,
    /// `match()`, which matches an I-Regexp with the whole subject.
    Match,
}

/// The compiled patterns of a path.
#[derive(Debug, Default)]
pub(super) struct Regexes {
    /// By kind and pattern. An invalid pattern is `None`, and matches nothing in either dialect.
    compiled: [BTreeMap<String, Option<Matcher>>; 3],
    bytes: usize,
}

impl Regexes {
    pub(super) fn is_match(
        &mut self,
        kind: RegexKind,
        pattern: &str,
        subject: &str,
        budget: &mut Budget,
    ) -> Result<bool, WorkError> {
        if !self.compiled[kind as usize].contains_key(pattern) {
            self.insert(kind, pattern, compile(kind, pattern, budget)?);
        }
        match self.compiled[kind as usize].get_mut(pattern) {
            Some(Some(matcher)) => matcher.run(subject, kind == RegexKind::Match, budget),
            _ => Ok(false),
        }
    }

    fn insert(&mut self, kind: RegexKind, pattern: &str, nfa: Option<NFA>) {
        if self.bytes > CACHE_BYTES_MAX {
            *self = Self::default();
        }
        self.bytes += CACHE_ENTRY_BYTES + pattern.len() + nfa.as_ref().map_or(0, NFA::memory_usage);
        self.compiled[kind as usize].insert(pattern.to_owned(), nfa.map(Matcher::new));
    }
}

fn compile(kind: RegexKind, pattern: &str, budget: &mut Budget) -> Result<Option<NFA>, WorkError> {
    if pattern.len() > PATTERN_BYTES_MAX {
        return Err(WorkError::RegexTooLarge);
    }
    budget.spend(parsing_units(pattern))?;
    // In an I-Regexp, `.` excludes CR too, and `&&` and `~~` are not operators on classes.
    let is_i_regexp = kind != RegexKind::Operator;
    let pattern = if is_i_regexp {
        &pattern.replace("&&", r"&\x26").replace("~~", r"~\x7e")
    } else {
        pattern
    };
    let dialect = syntax::Config::new().crlf(is_i_regexp);
    let parse = |nesting_max| syntax::parse_with(pattern, &dialect.nest_limit(nesting_max)).ok();
    let Some(parsed) = parse(NESTING_MAX) else {
        return if parse(u32::MAX).is_some() { Err(WorkError::RegexTooLarge) } else { Ok(None) };
    };
    let config =
        NFA::config().which_captures(WhichCaptures::None).nfa_size_limit(Some(COMPILED_BYTES_MAX));
    match NFA::compiler().configure(config).build_from_hir(&parsed) {
        Ok(nfa) => budget.spend(nfa.memory_usage() / COMPILED_BYTES_PER_UNIT).map(|()| Some(nfa)),
        Err(error) if error.size_limit().is_some() => Err(WorkError::RegexTooLarge),
        Err(_) => Ok(None),
    }
}

/// An estimate from the text alone, because the parser cannot be interrupted either.
fn parsing_units(pattern: &str) -> usize {
    let count = |token: &str| pattern.matches(token).count();
    let has_flags = count("(?") > count("(?:");
    let folded_classes = if has_flags { count("[") + count(r"\p") + count(r"\P") } else { 0 };
    pattern.len() * UNITS_PER_PATTERN_BYTE
        + (1 + count(r"\")) * UNITS_PER_CLASS
        + folded_classes * UNITS_PER_FOLDED_CLASS
}

/// Thompson's simulation: it keeps the set of states that the subject so far can reach.
#[derive(Debug)]
struct Matcher {
    nfa: NFA,
    /// Counts the positions of all subjects, so that `visited_in` never needs to be cleared.
    round: u64,
    visited_in: Vec<u64>,
    current: Vec<StateID>,
    next: Vec<StateID>,
}

impl Matcher {
    fn new(nfa: NFA) -> Self {
        let visited_in = vec![0; nfa.states().len()];
        Self { nfa, round: 0, visited_in, current: Vec::new(), next: Vec::new() }
    }

    fn run(
        &mut self,
        subject: &str,
        is_whole: bool,
        budget: &mut Budget,
    ) -> Result<bool, WorkError> {
        let is_anchored = is_whole || self.nfa.is_always_start_anchored();
        let mut states = 0;
        self.current.clear();
        for offset in 0..=subject.len() {
            if offset == 0 || (!is_anchored && subject.is_char_boundary(offset)) {
                self.current.push(self.nfa.start_anchored());
            } else if is_anchored && self.current.is_empty() {
                break;
            }
            let has_matched = self.advance(subject.as_bytes(), offset, &mut states);
            budget.spend(states / STATES_PER_UNIT)?;
            states %= STATES_PER_UNIT;
            if has_matched && (!is_whole || offset == subject.len()) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Consumes the byte at `offset`, and returns whether a match ends before it.
    fn advance(&mut self, subject: &[u8], offset: usize, states: &mut usize) -> bool {
        self.round += 1;
        let mut has_matched = false;
        while let Some(id) = self.current.pop() {
            *states += 1;
            if mem::replace(&mut self.visited_in[id.as_usize()], self.round) == self.round {
                continue;
            }
            match self.nfa.state(id) {
                State::ByteRange { trans } => {
                    self.next.extend(trans.matches(subject, offset).then_some(trans.next));
                }
                State::Sparse(transitions) => {
                    self.next.extend(transitions.matches(subject, offset));
                }
                State::Dense(transitions) => self.next.extend(transitions.matches(subject, offset)),
                State::Look { look, next } => {
                    if self.nfa.look_matcher().matches(*look, subject, offset) {
                        self.current.push(*next);
                    }
                }
                State::Union { alternates } => self.current.extend_from_slice(alternates),
                State::BinaryUnion { alt1, alt2 } => self.current.extend([*alt1, *alt2]),
                State::Capture { next, .. } => self.current.push(*next),
                State::Match { .. } => has_matched = true,
                State::Fail => {}
            }
        }
        mem::swap(&mut self.current, &mut self.next);
        has_matched
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use regex_automata::meta::Regex;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(96))]

        #[test]
        fn matching_agrees_with_the_library(
            pattern in r"(([ab\xe9.^$|]|\\b|\[\^a\]|\(a\|b\xe9\|\)|\(\?i:B\))([*+?]|\{2\})?){0,4}",
            subjects in prop::collection::vec("[ab\u{e9} \n]{0,4}", 8),
        ) {
            let mut regexes = Regexes::default();
            let whole = format!("^(?:{pattern})$");
            for (kind, same) in [(RegexKind::Operator, &pattern), (RegexKind::Match, &whole)] {
                let library = Regex::new(same).ok();
                for subject in &subjects {
                    let expected =
                        library.as_ref().is_some_and(|it| it.is_match(subject));
                    let found = regexes.is_match(kind, &pattern, subject, &mut Budget::new());
                    prop_assert_eq!(found, Ok(expected));
                }
            }
        }
    }
}
