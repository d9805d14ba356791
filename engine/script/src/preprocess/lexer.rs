//! Splits a script into tokens, as far as the checks before compiling need them.
//!
//! The tokens need to match Luau's only in valid code: after a syntax error no tree is walked.

/// The kinds of Luau token that the preprocessor tells apart.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Token {
    /// A name, a number, or a keyword that is not listed here.
    Word,
    String,
    /// An operator, `.` or `:`.
    Operator,
    /// `<`, which may also start type parameters.
    Less,
    /// `::`
    Cast,
    /// `,` or `;`
    Separator,
    /// The keyword `end`.
    End,
    /// `(`, `[` or `{`
    Open,
    /// A part of an interpolated string that ends in `{`.
    Interpolation,
    /// `)`, `]` or `}`, or the last part of an interpolated string.
    Close,
    /// `@`, which starts a Luau attribute.
    Attribute,
}

/// Takes the next token off `code`, skipping spaces and comments. Returns it with its text.
pub(super) fn next_token<'a>(
    code: &mut &'a [u8],
    is_in_interpolation: bool,
) -> Option<(Token, &'a [u8])> {
    let is_word = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
    loop {
        let (token, rest) = match *code {
            [] => return None,
            [..=b' ', rest @ ..] => (None, rest),
            [b'-', b'-', rest @ ..] => {
                let line = || skip_while(rest, |byte| !b"\r\n".contains(byte));
                (None, skip_long_bracket_string(rest).unwrap_or_else(line))
            }
            [b'[', rest @ ..] => skip_long_bracket_string(code)
                .map_or((Some(Token::Open), rest), |rest| (Some(Token::String), rest)),
            [quote @ (b'"' | b'\''), rest @ ..] => {
                (Some(Token::String), skip_quoted_string(rest, &[*quote]).1)
            }
            [b'}', rest @ ..] if is_in_interpolation => match skip_quoted_string(rest, b"`{") {
                (b'{', rest) => (Some(Token::Separator), rest),
                (_, rest) => (Some(Token::Close), rest),
            },
            [b'`', rest @ ..] => match skip_quoted_string(rest, b"`{") {
                (b'{', rest) => (Some(Token::Interpolation), rest),
                (_, rest) => (Some(Token::String), rest),
            },
            [b'(' | b'{', rest @ ..] => (Some(Token::Open), rest),
            [b')' | b']' | b'}', rest @ ..] => (Some(Token::Close), rest),
            [b',' | b';', rest @ ..] => (Some(Token::Separator), rest),
            [b'@', rest @ ..] => (Some(Token::Attribute), rest),
            [b':', b':', rest @ ..] => (Some(Token::Cast), rest),
            [b'.', b'.', rest @ ..] | [b'=' | b'~' | b'<' | b'>', b'=', rest @ ..] => {
                (Some(Token::Operator), rest)
            }
            [b'<', rest @ ..] => (Some(Token::Less), rest),
            [first, ..] if is_word(first) => {
                let rest = skip_while(code, is_word);
                match &code[..code.len() - rest.len()] {
                    b"and" | b"or" | b"not" => (Some(Token::Operator), rest),
                    b"end" => (Some(Token::End), rest),
                    _ => (Some(Token::Word), rest),
                }
            }
            [_, rest @ ..] => (Some(Token::Operator), rest),
        };
        let text = &code[..code.len() - rest.len()];
        *code = rest;
        if let Some(token) = token {
            return Some((token, text));
        }
    }
}

fn skip_while(code: &[u8], is_skipped: impl Fn(&u8) -> bool) -> &[u8] {
    &code[code.iter().position(|byte| !is_skipped(byte)).unwrap_or(code.len())..]
}

/// The first of `ends` that is not escaped, and the code after it. Zero and no code if there is
/// none.
fn skip_quoted_string<'a>(mut code: &'a [u8], ends: &[u8]) -> (u8, &'a [u8]) {
    loop {
        code = match code {
            [] => return (0, code),
            [end, rest @ ..] if ends.contains(end) => return (*end, rest),
            [b'\\', b'u', b'{', rest @ ..] | [b'\\', _, rest @ ..] | [_, rest @ ..] => rest,
        };
    }
}

/// The code after `[[...]]` or `[==[...]==]`, if it begins with such a string. Empty if the string
/// is never closed.
fn skip_long_bracket_string(code: &[u8]) -> Option<&[u8]> {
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
