//! Finds a function that counts in a local variable of its library. Each VM has its own copy of the
//! variable, so the function would repeat values.
//!
//! Caches, lazy initialization and scratch variables also add to such variables, and must be
//! accepted. So a variable is a counter only if each call changes it, nothing else assigns to it,
//! and its value leaves Lua.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// For each name, the indices of the tokens that may declare it or assign to it, in any scope.
#[derive(Debug)]
pub(super) struct Assignments<'a>(BTreeMap<&'a [u8], Vec<usize>>);

impl<'a> Assignments<'a> {
    pub(super) fn new(tokens: &[&'a [u8]]) -> Self {
        let (mut by_name, mut is_bracket_by_depth) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
        for (at, &token) in tokens.iter().enumerate() {
            match (&tokens[..at], token, &tokens[at + 1..]) {
                (_, b"(" | b"[" | b"{", _) => is_bracket_by_depth.push(true),
                (_, b"function" | b"if" | b"do", _) => is_bracket_by_depth.push(false),
                (_, b")" | b"]" | b"}" | b"end", _) => _ = is_bracket_by_depth.pop(),
                _ if is_bracket_by_depth.last() == Some(&true) => {}
                ([.., b"."], ..) => {}
                ([.., b"local" | b"for" | b","], ..)
                | (.., [b"=" | b",", ..] | [b"+" | b"-" | b"*" | b"/" | b"%", b"=", ..]) => {
                    by_name.entry(token).or_default().push(at);
                }
                _ => {}
            }
        }
        Self(by_name)
    }

    /// The name of a counter of the registered function whose tokens are `function`.
    pub(super) fn counter(&self, tokens: &[&'a [u8]], function: Range<usize>) -> Option<&'a [u8]> {
        let body = function.clone().find(|at| tokens[*at] == b")")? + 1;
        let parameters = &tokens[function.start..body];
        let (outputs, mut open_blocks) = (output_names(&tokens[body..function.end]), 0_usize);
        for at in body..function.end {
            match tokens[at - 1..] {
                [_, b"return", ..] => break,
                [_, b"function" | b"if" | b"do" | b"repeat", ..] => open_blocks += 1,
                [_, b"end" | b"until", ..] => open_blocks = open_blocks.saturating_sub(1),
                [b"local" | b"for" | b",", ..] => {}
                [_, name, b"=", operand, b"+" | b"-", ..]
                    if open_blocks == 0
                        && operand == name
                        && self.is_only_assignment(name, at, function.start)
                        && outputs.contains(name)
                        && !parameters.contains(&name) =>
                {
                    return Some(name);
                }
                _ => {}
            }
        }
        None
    }

    /// Whether `name` is declared before `function_start`, and assigned only by the token `at`.
    fn is_only_assignment(&self, name: &[u8], at: usize, function_start: usize) -> bool {
        matches!(
            self.0.get(name).map(Vec::as_slice),
            Some(&[declaration, assignment]) if declaration < function_start && assignment == at
        )
    }
}

/// The names that a function's body returns or passes to a command: alone, in a table or in a
/// string. Stops at a nested function, whose parameters may reuse a name.
fn output_names<'a>(body: &[&'a [u8]]) -> BTreeSet<&'a [u8]> {
    let (mut names, mut is_output, mut outer) = (BTreeSet::new(), false, Vec::new());
    for (at, &token) in body.iter().enumerate() {
        if matches!(token, b"(" | b"[" | b"{") {
            outer.push(is_output);
        }
        match (&body[..at], token, &body[at + 1..]) {
            (_, b"function", _) => break,
            (_, b"return", _) | ([.., b"redis" | b"server", b".", b"call" | b"pcall"], b"(", _) => {
                is_output = true;
            }
            ([.., b"tostring" | b"format"], b"(", _) => {}
            (_, b"(" | b"[" | b"end" | b"else" | b"elseif" | b"until", _) => is_output = false,
            (_, b")" | b"]" | b"}", _) => is_output = outer.pop().unwrap_or_default(),
            (
                [.., b"return" | b"," | b".." | b"(" | b"{" | b"="],
                name,
                [] | [b"," | b";" | b".." | b")" | b"}" | b"end" | b"else" | b"elseif", ..],
            ) if is_output => _ = names.insert(name),
            _ => {}
        }
    }
    names
}
