//! Finds what Redis lacks in a script, which must be valid Luau after an optional `#!` line.

use super::lexer::{Token, next_token};

/// Tokens with their text.
type Tokens<'a> = [(Token, &'a [u8])];

/// The number of the first line with one of Luau's extensions to the syntax of Lua 5.1.
pub fn luau_extension_line(code: &[u8]) -> Option<usize> {
    find_line(code, starts_extension)
}

/// The number of the first line that reads the global `server`, which is Valkey's name for `redis`.
pub fn server_global_line(code: &[u8]) -> Option<usize> {
    // The nesting of blocks: here, and where a local variable hides the global.
    let (mut depth, mut hidden_from) = (0_isize, None);
    find_line(code, |before, rest| {
        match rest[0].1 {
            b"function" | b"do" | b"if" | b"repeat" => depth += 1,
            b"end" | b"until" => {
                depth -= 1;
                hidden_from.take_if(|it| *it > depth);
            }
            b"else" | b"elseif" => drop(hidden_from.take_if(|it| *it >= depth)),
            b"server" if matches!(before, [.., (_, b"_G"), (_, b".")]) => return true,
            b"server" if hidden_from.is_none() => {
                hidden_from = declared_depth(before).map(|it| depth + it);
                return match rest {
                    [_, (_, b"="), (_, value), ..] => *value == b"server",
                    _ => hidden_from.is_none() && !matches!(before, [.., (_, b"." | b":")]),
                };
            }
            _ => {}
        }
        false
    })
}

/// If a name after these tokens declares a variable: the depth of its scope, relative to the name.
fn declared_depth(mut before: &Tokens<'_>) -> Option<isize> {
    while let [earlier @ .., (Token::Word, _), (_, b",")] = before {
        before = earlier;
    }
    match before {
        [.., (_, b"local"), (_, b"function")] => Some(-1),
        [.., (_, b"local")] => Some(0),
        [.., (_, b"for")] => Some(1),
        [name @ .., (_, b"(")] => ends_with_function_name(name).then_some(0),
        _ => None,
    }
}

fn ends_with_function_name(mut tokens: &Tokens<'_>) -> bool {
    while let [earlier @ .., (_, b"." | b":"), (Token::Word, _)] = tokens {
        tokens = earlier;
    }
    tokens.iter().rev().take(2).any(|it| it.1 == b"function")
}

/// Calls `is_found` for each token, with the tokens before it and those from it on.
fn find_line(
    code: &[u8],
    mut is_found: impl FnMut(&Tokens<'_>, &Tokens<'_>) -> bool,
) -> Option<usize> {
    let header = code.iter().take_while(|it| code.starts_with(b"#!") && **it != b'\n');
    let (mut rest, mut tokens, mut ends) = (&code[header.count()..], Vec::new(), Vec::new());
    while let Some(token) = next_token(&mut rest, false) {
        tokens.push(token);
        ends.push(code.len() - rest.len());
    }
    let at = (0..tokens.len()).find(|&at| is_found(&tokens[..at], &tokens[at..]))?;
    Some(code[..ends[at]].split(|it| *it == b'\n').count())
}

fn starts_extension(before: &Tokens<'_>, rest: &Tokens<'_>) -> bool {
    let starts_statement = || before.last().is_none_or(|it| !needs_operand(*it));
    match rest {
        [(_, b"+" | b"-" | b"*" | b"/" | b"%" | b"^" | b".."), (_, b"="), ..]
        | [(_, b"/"), (_, b"/"), ..]
        | [(_, b"<"), (_, b"<"), ..]
        | [(_, b"in"), (_, b"{"), ..]
        | [(_, b"::" | [b'`', ..] | [b'0', b'b' | b'B', ..]), ..] => true,
        [(_, number @ [b'0'..=b'9', ..]), ..] => number.contains(&b'_'),
        // Anything but a method is a type annotation.
        [(_, b":"), rest @ ..] => {
            !matches!(rest, [(Token::Word, _), (Token::String, _) | (_, b"(" | b"{"), ..])
        }
        [(_, b"function"), rest @ ..] => {
            rest.iter().take_while(|it| it.0 != Token::Open).any(|it| it.0 == Token::Less)
        }
        // A dot before a keyword is the end of `...` or of a number.
        [(_, b"if"), ..] => !starts_statement() && !matches!(before, [.., (_, b".")]),
        // These are also valid names.
        [(_, b"continue" | b"type" | b"const"), (Token::Word | Token::End, _) | (_, b";"), ..] => {
            starts_statement()
        }
        _ => false,
    }
}

/// Whether an expression or a name must follow the token.
fn needs_operand((token, text): (Token, &[u8])) -> bool {
    matches!(token, Token::Operator | Token::Less | Token::Open)
        || matches!(text, b"," | b"return" | b"local" | b"for" | b"in")
        || matches!(text, b"if" | b"elseif" | b"while" | b"until")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_global_server_is_told_from_other_uses_of_the_name() {
        let global = "local r = server|a = 'a'..server.call()|local server = server|f(a, server)|\
            local server_name server.log()|function f(server) end server.log()|_G.server.log()|\
            if a then local server else server.log() end";
        let other = "-- server.call|a = {server = b.server, 'server'}|local a, server f(server)|\
            function t.f(a, server) if a then end return server end|\
            for _, server in f do g(server) end|local function server() end server()";
        for (all, expected) in [(global, Some(1)), (other, None)] {
            for line in all.split('|') {
                assert_eq!(server_global_line(line.as_bytes()), expected, "{line}");
            }
        }
    }

    #[test]
    fn each_extension_is_found() {
        let all = "a += 1|a ..= b|a = b // 2|a = `{b}`|a = 0b1|a = 1_000|a = b :: any|\
            local a: number = 1|function f(a: {string}) end|function t.f<T>() end|type A = B|\
            export type A = B|const a = 1|f(if a then 1 else 2)|while a do continue end|\
            for a in {} do end";
        for line in all.split('|') {
            let code = format!("#!lua name=a\n{line}\nf()");
            assert_eq!(luau_extension_line(code.as_bytes()), Some(2), "{line}");
        }
    }

    #[test]
    fn lua_that_resembles_an_extension_is_accepted() {
        let all = "#!lua name=1_a|a = '+=' .. [[`]] -- //|a:b(c:d'e', f:g{})|a = 0x0b - -1 <= b_1|\
            local type = type local continue if a.type then continue = type(a) end|\
            for type in f do end|local a = ... if a then a = 1. if a then end end|\
            function a:b() return c < const end";
        for line in all.split('|') {
            assert_eq!(luau_extension_line(line.as_bytes()), None, "{line}");
        }
    }
}
