//! JSONPath: RFC 9535, plus the spellings and the legacy paths of RedisJSON 8.8.
//!
//! Where the two give one construct different meanings, it has Redis' meaning, because an import
//! replays Redis' commands and must get the same documents. Comments mark each such place.

mod compare;
mod error;
mod filter;
mod parse;
mod regex;
mod select;
mod syntax;
mod tokens;

use std::cell::RefCell;
use std::fmt;

use smallvec::SmallVec;

pub use self::error::PathError;
pub(crate) use self::error::{Problem, checked_text};
use self::regex::Regexes;
use self::select::Evaluator;
use self::syntax::{Order, RootQueries, Segment, Segments, Selector};
use crate::{Budget, Value, WorkError};

/// The values that a path selects. They can repeat, and contain each other.
pub type Matches<'a> = SmallVec<[Value<'a>; 1]>;

/// A parsed path. A short one of names and indices is parsed and evaluated without allocating.
#[derive(Debug)]
pub struct Path<'p> {
    text: &'p str,
    is_legacy: bool,
    segments: Segments<'p>,
    root_queries: RootQueries<'p>,
    regexes: RefCell<Regexes>,
}

impl<'p> Path<'p> {
    /// After this prefix, `..` visits a value after its descendants, as Upstash does.
    pub const POSTORDER_PREFIX: &'static [u8] = b"postorder ";

    /// Parses a path such as `$.a[0]`, or a legacy path such as `.`, `.a` or `a[0]`.
    ///
    /// # Errors
    ///
    /// The path is invalid, too long, or nested too deeply.
    pub fn parse(text: &'p [u8]) -> Result<Self, PathError> {
        let Some(text) = without_postorder_prefix(text) else {
            return parse::path(checked_text(text)?);
        };
        let mut path = Self::parse(text)?;
        for segment in &mut path.segments {
            if let Segment::Descendants(order) = segment {
                *order = Order::Post;
            }
        }
        Ok(path)
    }

    /// The path as it was given, without [`Self::POSTORDER_PREFIX`].
    pub fn as_str(&self) -> &'p str {
        self.text
    }

    /// Whether the path lacks the leading `$`, so that commands reply with one value.
    pub fn is_legacy(&self) -> bool {
        self.is_legacy
    }

    /// Whether the path is `$` or `.`.
    pub fn is_root(&self) -> bool {
        self.segments.is_empty()
    }

    /// Whether the path consists of single names and indices, and so has at most one match.
    pub fn is_singular(&self) -> bool {
        syntax::is_singular(&self.segments)
    }

    /// Whether the path stands for the same names and indices in every document.
    pub fn is_fixed(&self) -> bool {
        self.segments
            .iter()
            .all(|it| matches!(it, Segment::Children(Selector::Name(_) | Selector::Index(0..))))
    }

    /// The last selector, if it is one name.
    pub fn last_name(&self) -> Option<&str> {
        match self.segments.last()? {
            Segment::Children(Selector::Name(name)) => Some(name),
            _ => None,
        }
    }

    /// All matches.
    ///
    /// # Errors
    ///
    /// The path is too expensive.
    pub fn select<'a>(
        &self,
        root: Value<'a>,
        budget: &mut Budget,
    ) -> Result<Matches<'a>, WorkError> {
        self.evaluate(&self.segments, root, usize::MAX, budget)
    }

    /// The first match.
    ///
    /// # Errors
    ///
    /// The path is too expensive.
    pub fn first<'a>(
        &self,
        root: Value<'a>,
        budget: &mut Budget,
    ) -> Result<Option<Value<'a>>, WorkError> {
        Ok(self.evaluate(&self.segments, root, 1, budget)?.pop())
    }

    /// The values to which the last selector applies: where a write can add [`Self::last_name`].
    ///
    /// # Errors
    ///
    /// The path is too expensive.
    pub fn select_parents<'a>(
        &self,
        root: Value<'a>,
        budget: &mut Budget,
    ) -> Result<Matches<'a>, WorkError> {
        let Some((_, segments)) = self.segments.split_last() else { return Ok(Matches::new()) };
        self.evaluate(segments, root, usize::MAX, budget)
    }

    fn evaluate<'a>(
        &self,
        segments: &[Segment<'_>],
        root: Value<'a>,
        count_max: usize,
        budget: &mut Budget,
    ) -> Result<Matches<'a>, WorkError> {
        if syntax::is_singular(segments) {
            let found = select::singular(segments, root, budget)?;
            return Ok(found.map_or_else(Matches::new, |value| Matches::from_buf([value])));
        }
        budget.allow_for(root.text_bytes());
        let regexes = &mut *self.regexes.borrow_mut();
        let kept_bytes = budget.kept_bytes;
        let mut evaluator = Evaluator { budget, regexes, root_matches: &[] };
        let matches = evaluator.query_from(root, segments, &self.root_queries, count_max);
        budget.kept_bytes = kept_bytes;
        matches
    }
}

/// As [`Path::is_legacy`], for a path that may be invalid.
pub fn is_legacy_path(text: &[u8]) -> bool {
    !parse::has_root(text) && without_postorder_prefix(text).is_none()
}

/// As [`Path::is_root`], for a path that may be invalid.
pub fn is_root_path(text: &[u8]) -> bool {
    matches!(text, b"$" | b".")
}

fn without_postorder_prefix(text: &[u8]) -> Option<&[u8]> {
    text.strip_prefix(Path::POSTORDER_PREFIX).filter(|it| matches!(it, [b'$', b'.' | b'[', ..]))
}

/// Shows a legacy path with a leading `$`, as Redis' errors do.
impl fmt::Display for Path<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.text {
            text if !self.is_legacy => formatter.write_str(text),
            "." => formatter.write_str("$"),
            text if text.starts_with('.') => write!(formatter, "${text}"),
            text => write!(formatter, "$.{text}"),
        }
    }
}
