//! Finds out from a script's source whether it passes only declared keys to commands.

use std::collections::BTreeSet;

use super::lexer::next_token;

/// A `redis.call` or `redis.pcall` in a script's source, with a literal command name, and with a
/// declared key as its first argument or no argument at all.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DeclaredKeyCall<'a> {
    /// The command's name.
    pub command: &'a [u8],
    /// Whether the argument after the command's name is an element of `KEYS`.
    pub has_declared_key: bool,
    /// Whether any other argument follows.
    pub has_other_arguments: bool,
}

/// Every call of a command in a script; `None` if there may be others.
///
/// A declared key is `KEYS[n]`, or a variable that is set to that and is otherwise only a first
/// argument. A script that hides its calls on purpose can defeat this check.
pub fn declared_key_calls(mut text: &[u8]) -> Option<Vec<DeclaredKeyCall<'_>>> {
    let tokens: Vec<&[u8]> =
        std::iter::from_fn(|| next_token(&mut text, false)).map(|(_, text)| text).collect();
    calls_in_tokens(&tokens)
}

/// As [`declared_key_calls`], for the tokens of some code.
pub(super) fn calls_in_tokens<'a>(tokens: &[&'a [u8]]) -> Option<Vec<DeclaredKeyCall<'a>>> {
    let (mut calls, mut rest) = (Vec::new(), tokens);
    let (mut key_variables, mut passed, mut other_uses) =
        (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    loop {
        rest = match rest {
            [] => break,
            [b"redis" | b"server", b".", b"call" | b"pcall", b"(", name, arguments @ ..] => {
                let [b'"' | b'\'', command @ .., _] = name else { return None };
                let (has_declared_key, after) = match arguments {
                    [b",", b"KEYS", b"[", _, b"]", after @ ..] if ends_argument(after) => {
                        (true, after)
                    }
                    [b",", name, after @ ..] if is_name(name) && ends_argument(after) => {
                        passed.insert(*name);
                        (true, after)
                    }
                    _ if ends_argument(arguments) => (false, arguments),
                    _ => return None,
                };
                let has_other_arguments = after[0] == b",";
                calls.push(DeclaredKeyCall { command, has_declared_key, has_other_arguments });
                after
            }
            [b"redis" | b"server", b".", b"call" | b"pcall", ..]
            | [b"KEYS", b"[", _, b"]", b"=", ..] => {
                return None;
            }
            [b"redis" | b"server", b".", after @ ..]
            | [b"#", b"KEYS", after @ ..]
            | [b"KEYS", b"[", after @ ..] => after,
            [b"redis" | b"server" | b"KEYS" | b"loadstring" | b"load" | b"_G", ..] => return None,
            [b"local", name, b"=", b"KEYS", b"[", _, b"]", after @ ..]
                if after.first().is_none_or(|next| ends_statement(next)) =>
            {
                key_variables.insert(*name);
                after
            }
            [token, after @ ..] => {
                other_uses.insert(*token);
                after
            }
        };
    }
    (passed.is_subset(&key_variables) && passed.is_disjoint(&other_uses)).then_some(calls)
}

/// Whether the next token is `,` or `)`.
fn ends_argument(tokens: &[&[u8]]) -> bool {
    matches!(tokens, [b"," | b")", ..])
}

/// Whether the token is an identifier or a keyword.
fn is_name(token: &[u8]) -> bool {
    token[0].is_ascii_alphabetic() || token[0] == b'_'
}

/// Whether the token `next`, after an expression, cannot continue that expression.
fn ends_statement(next: &[u8]) -> bool {
    next == b";" || is_name(next) && !matches!(next, b"and" | b"or")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn has_only_declared_keys(text: &str) -> bool {
        declared_key_calls(text.as_bytes())
            .is_some_and(|calls| calls.iter().all(|call| call.has_declared_key))
    }

    #[test]
    fn a_key_is_declared_only_if_it_is_an_unchanged_element_of_keys() {
        for text in [
            "return redis.call('get', KEYS[1])",
            "local key = KEYS[1] redis.pcall(\"set\", key, 1) return redis.sha1hex('')",
            "for i = 1, #KEYS do redis.call('del', KEYS[i]) end -- redis.call('get', 'a')",
        ] {
            assert!(has_only_declared_keys(text), "{text}");
        }
        for text in [
            "redis.call('get', 'a')",
            "server.call('get', 'a')",
            "redis.call('get', ARGV[1])",
            "redis.call('get', KEYS[1] .. ':a')",
            "local key = KEYS[1] .. ':a' redis.call('get', key)",
            "local key = KEYS[1] key = 'a' redis.call('get', key)",
            "local key = KEYS[1] local function f(key) redis.call('get', key) end",
            "local call = redis.call call('get', 'a')",
            "local r = redis r.call('get', 'a')",
            "KEYS[2] = 'a' redis.call('get', KEYS[2])",
            "table.insert(KEYS, 'a') redis.call('get', KEYS[2])",
            "redis.call(ARGV[1], KEYS[1])",
            "redis.call('get' .. 'del', KEYS[1])",
        ] {
            assert!(!has_only_declared_keys(text), "{text}");
        }
    }
}
