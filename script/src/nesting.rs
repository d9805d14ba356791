//! Bounds the depth of a script's syntax tree before Luau's compiler walks it recursively.
//!
//! Luau's parser limits its own recursion, but it builds chains such as `a.b.c`, `f()()` and
//! `a + b + c` in a loop, each link above the previous ones. Chains whose operands hold further
//! chains make the tree as deep as the text is long. Luau's C API does not expose the tree, so this
//! module computes an upper bound of the links above any operand from the tokens.
//!
//! The tokens need to match Luau's only in valid code: after a syntax error no tree is walked.

/// Links above one operand at most. Luau itself allows 1000 in one chain.
pub(crate) const LINKS_MAX: usize = 3000;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Token {
    /// A name, a number, or a keyword that is not listed here.
    Word,
    String,
    /// An operator, `.` or `:`.
    Link,
    Less,
    /// `::`
    Cast,
    /// `,` or `;`
    Separator,
    End,
    Open,
    /// A piece of an interpolated string that ends in `{`.
    Interpolation,
    Close,
    Attribute,
}

/// The code between a pair of brackets, or outside all brackets.
#[derive(Default)]
struct Level {
    /// Links of the expression that is being read.
    links: usize,
    /// The maximum of `links` so far.
    deepest: usize,
    /// Types may hold commas and names in mid-expression, so all that follows counts as one chain.
    has_types: bool,
    is_interpolation: bool,
}

/// Refuses code that could overflow the compiler's stack.
pub(crate) fn check(mut code: &[u8]) -> Result<(), String> {
    let (mut level, mut outer, mut previous) = (Level::default(), Vec::new(), Token::Separator);
    while let Some(token) = next_token(&mut code, level.is_interpolation) {
        let follows_operand =
            matches!(previous, Token::Word | Token::String | Token::End | Token::Close);
        match token {
            // Only a new statement or an `if` expression has a word after an operand.
            Token::Word if follows_operand => level.links = 0,
            Token::Separator => level.links = 0,
            Token::Word => {}
            Token::String => level.links += usize::from(follows_operand),
            // This may end a function that is an operand, with any of the chains so far inside.
            Token::End => level.links = level.deepest,
            Token::Link | Token::Less | Token::Cast => {
                level.has_types |= token == Token::Cast || [previous, token] == [Token::Less; 2];
                level.links += 1;
            }
            Token::Open | Token::Interpolation => {
                let is_interpolation = token == Token::Interpolation;
                let inner = Level { is_interpolation, ..Level::default() };
                outer.push(std::mem::replace(&mut level, inner));
            }
            Token::Close => {
                let inside = level.deepest;
                level = outer.pop().unwrap_or(level);
                level.links = level.links.max(inside) + 1;
            }
            // `@native` turns on the optimizer, whose recursion and time have no bound.
            Token::Attribute => return Err("unexpected symbol near '@'".to_owned()),
        }
        level.deepest = level.deepest.max(level.links);
        if level.has_types {
            level.links = level.deepest;
        }
        if level.deepest.max(outer.len()) > LINKS_MAX {
            return Err(format!(
                "an expression nests more than {LINKS_MAX} operators, calls or fields: split it"
            ));
        }
        previous = token;
    }
    Ok(())
}

/// Takes the next token off `code`, skipping spaces and comments.
fn next_token(code: &mut &[u8], is_in_interpolation: bool) -> Option<Token> {
    let is_word = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
    loop {
        let (token, rest) = match *code {
            [] => return None,
            [..=b' ', rest @ ..] => (None, rest),
            [b'-', b'-', rest @ ..] => {
                let line = || skip_while(rest, |byte| !b"\r\n".contains(byte));
                (None, after_long_string(rest).unwrap_or_else(line))
            }
            [b'[', rest @ ..] => after_long_string(code)
                .map_or((Some(Token::Open), rest), |rest| (Some(Token::String), rest)),
            [quote @ (b'"' | b'\''), rest @ ..] => {
                (Some(Token::String), after_string(rest, &[*quote]).1)
            }
            [b'}', rest @ ..] if is_in_interpolation => match after_string(rest, b"`{") {
                (b'{', rest) => (Some(Token::Separator), rest),
                (_, rest) => (Some(Token::Close), rest),
            },
            [b'`', rest @ ..] => match after_string(rest, b"`{") {
                (b'{', rest) => (Some(Token::Interpolation), rest),
                (_, rest) => (Some(Token::String), rest),
            },
            [b'(' | b'{', rest @ ..] => (Some(Token::Open), rest),
            [b')' | b']' | b'}', rest @ ..] => (Some(Token::Close), rest),
            [b',' | b';', rest @ ..] => (Some(Token::Separator), rest),
            [b'@', rest @ ..] => (Some(Token::Attribute), rest),
            [b':', b':', rest @ ..] => (Some(Token::Cast), rest),
            [b'.', b'.', rest @ ..] | [b'=' | b'~' | b'<' | b'>', b'=', rest @ ..] => {
                (Some(Token::Link), rest)
            }
            [b'<', rest @ ..] => (Some(Token::Less), rest),
            [first, ..] if is_word(first) => {
                let rest = skip_while(code, is_word);
                match &code[..code.len() - rest.len()] {
                    b"and" | b"or" | b"not" => (Some(Token::Link), rest),
                    b"end" => (Some(Token::End), rest),
                    _ => (Some(Token::Word), rest),
                }
            }
            [_, rest @ ..] => (Some(Token::Link), rest),
        };
        *code = rest;
        if token.is_some() {
            return token;
        }
    }
}

fn skip_while(code: &[u8], is_skipped: impl Fn(&u8) -> bool) -> &[u8] {
    &code[code.iter().position(|byte| !is_skipped(byte)).unwrap_or(code.len())..]
}

/// The first of `ends` that is not escaped, and the code after it.
fn after_string<'a>(mut code: &'a [u8], ends: &[u8]) -> (u8, &'a [u8]) {
    loop {
        code = match code {
            [] => return (0, code),
            [end, rest @ ..] if ends.contains(end) => return (*end, rest),
            [b'\\', b'u', b'{', rest @ ..] | [b'\\', _, rest @ ..] | [_, rest @ ..] => rest,
        };
    }
}

/// The code after `[[...]]` or `[==[...]==]`, if it begins with such a string.
fn after_long_string(code: &[u8]) -> Option<&[u8]> {
    let is_equals = |byte: &u8| *byte == b'=';
    let opening = code.strip_prefix(b"[")?;
    let mut rest = skip_while(opening, is_equals).strip_prefix(b"[")?;
    let equals = opening.len() - rest.len() - 1;
    while let [_, closing @ ..] = skip_while(rest, |byte| *byte != b']') {
        rest = skip_while(closing, is_equals);
        if closing.len() - rest.len() == equals && rest.starts_with(b"]") {
            return Some(&rest[1..]);
        }
    }
    Some(&[])
}
