//! Finds a library's aliases: top-level variables that its functions bind to a built-in on first
//! use, because the top level cannot see the built-ins.
//!
//! An alias is reset after each call. No call can notice that: the alias is always bound to the
//! same value, a guard that tests it only binds aliases, and any other read aborts the call while
//! the alias is unbound.

use std::collections::{BTreeMap, BTreeSet};

use super::lexer::next_token;

type Tokens<'a> = &'a [&'a [u8]];

/// The names of a library's aliases, each of which it declares only once.
pub(crate) type Aliases = BTreeSet<Vec<u8>>;

/// If there are aliases, returns them, and code in which their other uses are wrapped in `__bound`
/// of `prelude.lua`. That code does not compile if such a use is an assignment.
pub(crate) fn check_reads(code: &[u8]) -> Option<(Aliases, Vec<u8>)> {
    let (mut tokens, mut ends, mut rest) = (Vec::new(), Vec::new(), code);
    while let Some((_, token)) = next_token(&mut rest, false) {
        tokens.push(token);
        ends.push(code.len() - rest.len());
    }
    let mut scan = Scan::default();
    let mut at = 0;
    while at < tokens.len() {
        at = tokens.len() - scan.step(&tokens[..at], &tokens[at..]).len();
    }
    let aliases = scan.aliases()?;
    let reads: BTreeSet<_> = aliases.iter().flat_map(|it| &scan.names[&it[..]].reads).collect();
    let (mut checked, mut copied) = (Vec::new(), 0);
    for &at in reads {
        let before = &code[copied..ends[at] - tokens[at].len()];
        checked.extend([before, b"__bound(", tokens[at], b")"].into_iter().flatten());
        copied = ends[at];
    }
    checked.extend(&code[copied..]);
    Some((aliases, checked))
}

/// All uses of a name, in any scope.
#[derive(Default)]
struct Uses<'a> {
    declaration_count: usize,
    is_declared_at_top_level: bool,
    is_used_at_top_level: bool,
    /// The paths, such as `redis.call`, that are assigned to it.
    values: BTreeSet<Tokens<'a>>,
    /// The names that are assigned depending on whether this one is bound.
    guarded: BTreeSet<&'a [u8]>,
    /// The statements that do so.
    guards: BTreeSet<Tokens<'a>>,
    is_assigned_outside_of_guards: bool,
    /// The token numbers of all other uses.
    reads: Vec<usize>,
}

#[derive(Default)]
struct Scan<'a> {
    names: BTreeMap<&'a [u8], Uses<'a>>,
    /// The first token of each open block and bracket.
    open: Vec<&'a [u8]>,
    open_function_count: usize,
}

impl<'a> Scan<'a> {
    /// Reads at least one token of `rest`, and returns the unread ones.
    fn step(&mut self, before: Tokens<'a>, rest: Tokens<'a>) -> Tokens<'a> {
        let (token, after) = (rest[0], &rest[1..]);
        let is_field = match before {
            // The dot ends `...` or a number.
            [.., b".." | [b'0'..=b'9', ..], b"."] => false,
            _ => matches!(before, [.., b"." | b":"]),
        };
        let is_in_table = matches!(self.open[..], [.., b"{"]);
        if is_word(token) && (is_field || is_in_table && matches!(after, [b"=", ..])) {
            return after;
        }
        let may_bind =
            self.open_function_count > 0 && !is_in_table && !matches!(before, [.., b","]);
        if may_bind && let Some(after) = self.binding(before.len(), rest) {
            return after;
        }
        match token {
            b"local" | b"for" if !matches!(after, [b"function", ..]) => return self.declare(after),
            b"function" => {
                self.open.extend([token, b"("]);
                self.open_function_count += 1;
                let mut parts = after.splitn(2, |it| *it == b"(");
                self.declare(parts.next().unwrap_or_default());
                return self.declare(parts.next().unwrap_or_default());
            }
            b"if" | b"do" | b"repeat" | b"(" | b"[" | b"{" => self.open.push(token),
            b"end" | b"until" | b")" | b"]" | b"}" => {
                self.open_function_count -= usize::from(self.open.pop() == Some(b"function"));
            }
            _ if is_word(token) => {
                let uses = self.names.entry(token).or_default();
                uses.is_used_at_top_level |= self.open_function_count == 0;
                uses.reads.push(before.len());
            }
            _ => {}
        }
        after
    }

    fn declare(&mut self, tokens: Tokens<'a>) -> Tokens<'a> {
        let (names, rest) = split_words(tokens, b",");
        for name in names.iter().step_by(2) {
            let uses = self.names.entry(name).or_default();
            uses.declaration_count += 1;
            uses.is_declared_at_top_level = self.open_function_count == 0;
        }
        rest
    }

    /// Records assignments of paths, with their guard if it has no other effect. `at` is the number
    /// of the first token.
    fn binding(&mut self, at: usize, tokens: Tokens<'a>) -> Option<Tokens<'a>> {
        let (guard, mut rest, ends_function) = match tokens {
            [b"if", b"not", name, b"then", rest @ ..]
            | [b"if", b"(", b"not", name, b")", b"then", rest @ ..]
            | [b"if", name, b"==", b"nil", b"then", rest @ ..]
            | [b"if", b"(", name, b"==", b"nil", b")", b"then", rest @ ..] => {
                (Some(name), rest, false)
            }
            [b"if", name, b"then", b"return", b"end", rest @ ..] => (Some(name), rest, true),
            _ => (None, tokens, false),
        };
        let mut assigned = Vec::new();
        rest = assignment(rest, &mut assigned)?;
        if let Some(guard) = guard {
            while *rest.first()? != b"end" {
                rest = assignment(rest, &mut assigned)?;
            }
            if !ends_function {
                rest = &rest[1..];
            } else if *self.open.last()? != b"function" {
                return None;
            }
            let uses = self.names.entry(guard).or_default();
            uses.guards.insert(&tokens[..tokens.len() - rest.len()]);
            uses.guarded.extend(assigned.iter().map(|it| it.name));
        }
        for Assigned { name, path, tokens_after } in assigned {
            let root = at + tokens.len() - tokens_after - path.len();
            self.names.entry(path[0]).or_default().reads.push(root);
            let uses = self.names.entry(name).or_default();
            uses.is_assigned_outside_of_guards |= guard != Some(&name);
            uses.values.insert(path);
        }
        Some(rest)
    }

    fn aliases(&self) -> Option<Aliases> {
        let found = || self.names.iter().filter(|(name, uses)| self.is_alias(name, uses));
        let aliases: Aliases = found().map(|(name, _)| name.to_vec()).collect();
        let are_guards_harmless =
            found().flat_map(|(_, uses)| &uses.guarded).all(|name| aliases.contains(*name));
        (are_guards_harmless && !aliases.is_empty()).then_some(aliases)
    }

    fn is_alias(&self, name: &[u8], uses: &Uses<'_>) -> bool {
        let is_constant = |path: &Tokens<'_>| match path[0] {
            // A flag that only guards the binding of other aliases.
            b"true" => uses.reads.is_empty() && uses.guarded.len() > 1,
            b"false" | b"nil" | b"self" | b"arg" | [b'0'..=b'9', ..] => false,
            global => self.names.get(global).is_none_or(|it| it.declaration_count == 0),
        };
        // Otherwise, which names are bound would depend on the order of earlier calls.
        let is_bound_with_guarded = uses.guarded.iter().all(|it| *it == name)
            || uses.guards.len() == 1 && !uses.is_assigned_outside_of_guards;
        (uses.declaration_count, uses.values.len()) == (1, 1)
            && is_bound_with_guarded
            && uses.is_declared_at_top_level
            && !uses.is_used_at_top_level
            && uses.values.iter().all(is_constant)
    }
}

struct Assigned<'a> {
    name: &'a [u8],
    path: Tokens<'a>,
    /// The number of tokens between the path and the end of the code.
    tokens_after: usize,
}

/// Parses a statement such as `a, b = x.y, b or z` into its names and paths.
fn assignment<'a>(tokens: Tokens<'a>, assigned: &mut Vec<Assigned<'a>>) -> Option<Tokens<'a>> {
    let (names @ [_, ..], mut rest) = split_words(tokens, b",") else { return None };
    let mut separator = &b"="[..];
    for &name in names.iter().step_by(2) {
        let value = rest.strip_prefix(&[separator])?;
        let value = value.strip_prefix(&[name, b"or"]).unwrap_or(value);
        let (path @ [_, ..], after) = split_words(value, b".") else { return None };
        assigned.push(Assigned { name, path, tokens_after: after.len() });
        (rest, separator) = (after, b",");
    }
    rest.strip_prefix(&[&b";"[..]]).or(is_word(rest.first()?).then_some(rest))
}

/// Splits off the leading words that `separator` joins.
fn split_words<'a>(tokens: Tokens<'a>, separator: &[u8]) -> (Tokens<'a>, Tokens<'a>) {
    let Some((_, rest)) = tokens.split_first().filter(|(first, _)| is_word(first)) else {
        return (&[], tokens);
    };
    let pairs = rest.as_chunks().0.iter();
    tokens
        .split_at(1 + 2 * pairs.take_while(|[it, word]| *it == separator && is_word(word)).count())
}

fn is_word(token: &[u8]) -> bool {
    (token[0].is_ascii_alphanumeric() || token[0] == b'_')
        && !matches!(token, b"and" | b"or" | b"not")
}
