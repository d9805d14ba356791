//! Finds the source of a library's functions, to check which keys they use.

use std::collections::BTreeMap;
use std::ops::Range;

use super::calls::{DeclaredKeyCall, calls_in_tokens};
use super::lexer::next_token;

/// The outermost function definitions in a library's source.
#[derive(Debug)]
pub struct FunctionLiterals<'a> {
    tokens: Vec<&'a [u8]>,
    /// The tokens of each definition, by its first line. `None` if several start on that line.
    by_line: BTreeMap<usize, Option<Range<usize>>>,
}

impl<'a> FunctionLiterals<'a> {
    /// Scans code that compiles.
    pub fn new(code: &'a [u8]) -> Self {
        let (mut tokens, mut by_line) = (Vec::new(), BTreeMap::new());
        let (mut rest, mut unscanned, mut line) = (code, code, 1);
        let (mut open_blocks, mut start) = (0_usize, None);
        while let Some((_, token)) = next_token(&mut rest, false) {
            match token {
                b"function" => {
                    let scanned = &unscanned[..unscanned.len() - rest.len()];
                    line += scanned.split(|byte| *byte == b'\n').count() - 1;
                    unscanned = rest;
                    if by_line.insert(line, None).is_some() {
                        start.take_if(|(first_line, _)| *first_line == line);
                    } else if open_blocks == 0 {
                        start = Some((line, tokens.len()));
                    }
                    open_blocks += 1;
                }
                b"if" | b"do" if open_blocks > 0 => open_blocks += 1,
                b"end" => {
                    open_blocks = open_blocks.saturating_sub(1);
                    if let Some((first_line, first_token)) = start.take_if(|_| open_blocks == 0) {
                        by_line.insert(first_line, Some(first_token..tokens.len()));
                    }
                }
                _ => {}
            }
            tokens.push(token);
        }
        Self { tokens, by_line }
    }

    /// The [calls](super::calls::declared_key_calls) of the function that starts on `line`, whose
    /// first parameter holds the declared keys.
    pub fn declared_key_calls(&self, line: usize) -> Option<Vec<DeclaredKeyCall<'a>>> {
        let (keys, body) = match &self.tokens[self.by_line.get(&line)?.clone()?] {
            [_, b"(", b")", body @ ..] | [_, _, b"(", b")", body @ ..] => (&b""[..], body),
            [_, b"(", keys, body @ ..] | [_, _, b"(", keys, body @ ..] => (*keys, body),
            _ => return None,
        };
        let as_in_script = |token: &&'a [u8]| match *token {
            name if name == keys => Some(&b"KEYS"[..]),
            b"KEYS" => None,
            other => Some(other),
        };
        calls_in_tokens(&body.iter().map(as_in_script).collect::<Option<Vec<_>>>()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_function_is_checked_against_its_own_first_parameter() {
        let literals = FunctionLiterals::new(
            b"local function a(k, v) if v then redis.call('get', k[1]) end end
            f('b', function(v, k) if v then end redis.call('get', k[1]) end)
            f('c', function() return 1 end)
            f('d', function(k) redis.call('get', 'x') end) f('e', function(k) end)
            f('g', function(k, KEYS) redis.call('get', KEYS[1]) end)",
        );
        let counts = [1, 2, 3, 4, 5].map(|line| Some(literals.declared_key_calls(line)?.len()));
        assert_eq!(counts, [Some(1), None, Some(0), None, None]);
    }
}
