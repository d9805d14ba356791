//! Bounds the depth of a script's syntax tree before Luau's compiler walks it recursively.
//!
//! Luau's parser limits its own recursion, but it builds chains such as `a.b.c`, `f()()` and
//! `a+b+c` in a loop, each link (operator, call or field) above the previous ones. Chains whose
//! operands hold further chains make the tree as deep as the text is long. Luau's C API does not
//! expose the tree, so this module computes from the tokens an upper bound of the links above any
//! operand.

use super::lexer::{Token, next_token};

/// Maximum number of links above one operand. Luau itself allows 1000 in one chain.
pub(crate) const LINKS_MAX: usize = 3000;

/// The code between a pair of brackets, or outside all brackets.
#[derive(Default)]
struct BracketLevel {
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
    let (mut level, mut outer, mut previous) =
        (BracketLevel::default(), Vec::new(), Token::Separator);
    while let Some((token, _)) = next_token(&mut code, level.is_interpolation) {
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
            Token::Operator | Token::Less | Token::Cast => {
                level.has_types |= token == Token::Cast || [previous, token] == [Token::Less; 2];
                level.links += 1;
            }
            Token::Open | Token::Interpolation => {
                let is_interpolation = token == Token::Interpolation;
                let inner = BracketLevel { is_interpolation, ..BracketLevel::default() };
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
