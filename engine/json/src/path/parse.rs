//! Parses a path by recursive descent, and checks the types of its functions.

use std::borrow::Cow;
use std::cell::RefCell;
use std::mem;

use super::Path;
use super::compare::Comparison;
use super::error::{NESTING_MAX, PathError, Problem};
use super::regex::RegexKind;
use super::syntax::{
    self, Condition, Function, Operand, Order, Query, RootQueries, Rules, Segment, Segments,
    Selector, Slice,
};
use super::tokens::{Tokens, is_whitespace};

/// The RFC's bound on the magnitude of indices.
const INDEX_MAX: i64 = (1 << 53) - 1;
const COMPARISONS: [(&str, Comparison); 6] = [
    ("==", Comparison::Equal),
    ("!=", Comparison::NotEqual),
    ("<=", Comparison::LessOrEqual),
    (">=", Comparison::GreaterOrEqual),
    ("<", Comparison::Less),
    (">", Comparison::Greater),
];

type Parsed<T> = Result<T, PathError>;

pub(super) fn path(text: &str) -> Parsed<Path<'_>> {
    let mut parser = Parser { tokens: Tokens::new(text), nesting: 0, root_queries: Vec::new() };
    let mut segments = Segments::new();
    let is_legacy = !(has_root(text.as_bytes()) && parser.tokens.accept("$"));
    if is_legacy && !text.starts_with('.') {
        segments.push(Segment::Children(parser.after_dot()?));
    }
    if text != "." {
        parser.segments(&mut segments)?;
        parser.end()?;
    }
    let root_queries = parser.root_queries;
    Ok(Path { text, is_legacy, segments, root_queries, regexes: RefCell::default() })
}

/// Whether a leading `$` stands for the root. In Redis, `$a` is the legacy path of the member `$a`.
pub(super) fn has_root(text: &[u8]) -> bool {
    let Some(rest) = text.strip_prefix(b"$") else { return false };
    rest.is_empty() || matches!(rest.iter().find(|it| !is_whitespace(**it)), Some(b'.' | b'['))
}

struct Parser<'p> {
    tokens: Tokens<'p>,
    nesting: usize,
    root_queries: RootQueries<'p>,
}

/// Segments and selectors.
impl<'p> Parser<'p> {
    fn end(&mut self) -> Parsed<()> {
        self.tokens.skip_spaces();
        match self.tokens.peek() {
            None => Ok(()),
            Some(_) => Err(self.tokens.expected("`.` or `[`; quote other names, as in `['a b']`")),
        }
    }

    fn segments(&mut self, segments: &mut Segments<'p>) -> Parsed<()> {
        while self.tokens.is_before_segment() {
            if self.tokens.accept_spaced(".") && self.tokens.accept(".") {
                segments.push(Segment::Descendants(Order::Pre));
            }
            segments.push(Segment::Children(self.after_dot()?));
        }
        Ok(())
    }

    /// Redis allows a dot before a bracket.
    fn after_dot(&mut self) -> Parsed<Selector<'p>> {
        match self.shorthand() {
            Some(selector) => Ok(selector),
            None if self.tokens.accept("[") => self.in_brackets(),
            None => Err(self.tokens.expected("a name, `*` or `[`")),
        }
    }

    fn shorthand(&mut self) -> Option<Selector<'p>> {
        self.tokens.skip_spaces();
        if self.tokens.accept("*") {
            return Some(Selector::Wildcard);
        }
        self.tokens.name().map(|name| Selector::Name(name.into()))
    }

    fn in_brackets(&mut self) -> Parsed<Selector<'p>> {
        let selector = self.list(",", Self::selector, |all| Selector::Union(all.into()))?;
        self.tokens.require("]", "`]`")?;
        Ok(selector)
    }

    fn selector(&mut self) -> Parsed<Selector<'p>> {
        if self.tokens.accept_spaced("*") {
            return Ok(Selector::Wildcard);
        }
        if self.tokens.accept("?") {
            return Ok(Selector::Filter(Box::new(self.nested(Self::any)?)));
        }
        if let Some(quote @ (b'"' | b'\'')) = self.tokens.peek() {
            return self.tokens.string(quote, Rules::Redis).map(Selector::Name);
        }
        let index = self.tokens.integer()?;
        if self.tokens.accept_spaced(":") {
            return Ok(Selector::Slice(Box::new(self.slice(index)?)));
        }
        let expected = "a quoted name, an index, a slice, `*` or `?`";
        index.map(Selector::Index).ok_or_else(|| self.tokens.expected(expected))
    }

    fn slice(&mut self, start: Option<i64>) -> Parsed<Slice> {
        let end = self.tokens.integer()?;
        if !self.tokens.accept_spaced(":") {
            return Ok(Slice { start, end, step: 1 });
        }
        let at_step = self.tokens;
        if self.tokens.accept_spaced("-0") {
            return Err(at_step.expected("a step other than `-0`"));
        }
        let step = self.tokens.integer()?.unwrap_or(1);
        // Redis allows any magnitude, but only positive steps.
        if step <= 0 && [start, end, Some(step)].iter().flatten().any(|it| it.abs() > INDEX_MAX) {
            return Err(at_step.expected("a slice of integers between -2^53 and 2^53"));
        }
        Ok(Slice { start, end, step })
    }

    /// One item, or several that `join` combines. A flat list keeps long chains off the stack.
    fn list<T>(
        &mut self,
        separator: &str,
        item: impl Fn(&mut Self) -> Parsed<T>,
        join: impl Fn(Vec<T>) -> T,
    ) -> Parsed<T> {
        let first = item(self)?;
        if !self.tokens.accept_spaced(separator) {
            return Ok(first);
        }
        let mut items = vec![first, item(self)?];
        while self.tokens.accept_spaced(separator) {
            items.push(item(self)?);
        }
        Ok(join(items))
    }

    fn nested<T>(&mut self, inner: impl Fn(&mut Self) -> Parsed<T>) -> Parsed<T> {
        if self.nesting == NESTING_MAX {
            return Err(self.tokens.error(Problem::TooDeep));
        }
        self.nesting += 1;
        let parsed = inner(self);
        self.nesting -= 1;
        parsed
    }
}

/// Filters.
impl<'p> Parser<'p> {
    fn any(&mut self) -> Parsed<Condition<'p>> {
        self.list("||", |parser| parser.list("&&", Self::condition, Condition::All), Condition::Any)
    }

    fn condition(&mut self) -> Parsed<Condition<'p>> {
        let is_negated = self.tokens.accept_spaced("!");
        let condition = if self.tokens.accept_spaced("(") {
            self.in_parentheses(Self::any)
        } else if self.tokens.accept("match(") {
            self.in_parentheses(|parser| parser.regex_arguments(RegexKind::Match))
        } else if self.tokens.accept("search(") {
            self.in_parentheses(|parser| parser.regex_arguments(RegexKind::Search))
        } else if is_negated {
            self.query(Rules::Redis).map(Condition::Exists)
        } else {
            self.comparison_or_test()
        }?;
        Ok(if is_negated { Condition::Not(Box::new(condition)) } else { condition })
    }

    fn in_parentheses<T>(&mut self, inner: impl Fn(&mut Self) -> Parsed<T>) -> Parsed<T> {
        let parsed = self.nested(inner)?;
        self.tokens.require(")", "`)`")?;
        Ok(parsed)
    }

    fn comparison_or_test(&mut self) -> Parsed<Condition<'p>> {
        let start = self.tokens;
        let left = self.operand(Rules::Redis)?;
        if self.tokens.accept_spaced("=~") {
            return Ok(regex_operator(left, self.operand(Rules::Redis)?));
        }
        if let Some(&(_, comparison)) = COMPARISONS.iter().find(|it| self.tokens.accept(it.0)) {
            let right =
                if left.is_function() { self.argument() } else { self.operand(Rules::Redis) }?;
            // The RFC compares no unions, and Redis only those of names or of indices.
            if [&left, &right]
                .iter()
                .flat_map(|it| self.segments_of(it))
                .any(Segment::is_mixed_union)
            {
                return Err(
                    start.expected("a comparison whose unions are all names or all indices")
                );
            }
            return Ok(Condition::Compare(left, comparison, right));
        }
        match left {
            _ if self.tokens.peek() == Some(b'=') => Err(self.tokens.expected("`==` or `=~`")),
            Operand::Query(query) => Ok(Condition::Exists(query)),
            Operand::Function(_) => Err(self.tokens.expected("a comparison such as `==`")),
            // Redis tests whether the literal exists, so even `false` passes.
            _ => Ok(Condition::Constant(true)),
        }
    }

    fn regex_arguments(&mut self, kind: RegexKind) -> Parsed<Condition<'p>> {
        let subject = self.argument()?;
        self.tokens.require(",", "`,` and a regular expression")?;
        Ok(Condition::Regex { kind, subject, pattern: self.argument()? })
    }

    /// An operand with at most one value. Redis has no functions, so the RFC's rules apply.
    fn argument(&mut self) -> Parsed<Operand<'p>> {
        self.tokens.skip_whitespace();
        let start = self.tokens;
        let operand = self.operand(Rules::Rfc)?;
        if !syntax::is_singular(self.segments_of(&operand)) {
            return Err(start.expected("a query of only single names and indices"));
        }
        Ok(operand)
    }

    fn segments_of<'s>(&'s self, operand: &'s Operand<'p>) -> &'s [Segment<'p>] {
        match operand {
            Operand::Query(Query::Current(segments, _)) => segments,
            Operand::Query(Query::Root(index)) => &self.root_queries[*index],
            _ => &[],
        }
    }

    fn operand(&mut self, rules: Rules) -> Parsed<Operand<'p>> {
        self.tokens.skip_whitespace();
        match self.tokens.peek() {
            Some(b'@' | b'$') => self.query(rules).map(Operand::Query),
            Some(quote @ (b'"' | b'\'')) => self.tokens.string(quote, rules).map(Operand::String),
            Some(b'-' | b'0'..=b'9') => self.tokens.number().map(Operand::Number),
            _ if self.tokens.accept("null") => Ok(Operand::Null),
            _ if self.tokens.accept("true") => Ok(Operand::Boolean(true)),
            _ if self.tokens.accept("false") => Ok(Operand::Boolean(false)),
            _ => Ok(Operand::Function(Box::new(self.function()?))),
        }
    }

    fn function(&mut self) -> Parsed<Function<'p>> {
        if self.tokens.accept("length(") {
            self.in_parentheses(Self::argument).map(Function::Length)
        } else if self.tokens.accept("count(") {
            self.in_parentheses(|parser| parser.query(Rules::Rfc)).map(Function::Count)
        } else if self.tokens.accept("value(") {
            self.in_parentheses(|parser| parser.query(Rules::Rfc)).map(Function::Value)
        } else {
            let expected = "`@`, `$`, a quoted string, a number, true, false, null or a function";
            Err(self.tokens.expected(expected))
        }
    }

    fn query(&mut self, rules: Rules) -> Parsed<Query<'p>> {
        let is_current = self.tokens.accept_spaced("@");
        if !is_current {
            self.tokens.require("$", "`@` or `$`")?;
        }
        // Redis allows `@a` for `@.a`.
        let mut segments: Segments<'p> =
            self.shorthand().map(Segment::Children).into_iter().collect();
        let is_new_root = is_current && rules == Rules::Redis;
        let outer = is_new_root.then(|| mem::take(&mut self.root_queries));
        self.segments(&mut segments)?;
        if is_current {
            let inner = outer.map(|outer| mem::replace(&mut self.root_queries, outer));
            return Ok(Query::Current(segments.into_vec(), inner.unwrap_or_default()));
        }
        self.root_queries.push(segments.into_vec());
        Ok(Query::Root(self.root_queries.len() - 1))
    }
}

/// In Redis, `=~` is false for a literal subject, and for a literal pattern with an escape.
fn regex_operator<'p>(subject: Operand<'p>, pattern: Operand<'p>) -> Condition<'p> {
    match (&subject, &pattern) {
        (Operand::String(_), _) | (_, Operand::String(Cow::Owned(_))) => Condition::Constant(false),
        _ => Condition::Regex { kind: RegexKind::Operator, subject, pattern },
    }
}
