//! Bounds the depth of a script's syntax tree before Luau's compiler walks it recursively.
//!
//! Luau's parser limits its own recursion, but it builds chains such as `a.b.c`, `f()()` and
//! `a+b+c` in a loop, each link (operator, call or field) above the previous ones. Chains whose
//! operands hold further chains make the tree as deep as the text is long. Luau's C API does not
//! expose the tree, so this module computes from the tokens an upper bound of the links above any
//! operand.

use super::lexer::{Token, next_token};

/// Maximum depth of an operand in the syntax tree. Luau itself allows 1000 in one chain.
pub(crate) const EXPRESSION_DEPTH_MAX: usize = 3000;

/// The expression depths measured between one pair of brackets, or outside all brackets.
#[derive(Default)]
struct BracketLevel {
    /// The depth so far of the syntax tree of the expression that is being read.
    expression_depth: usize,
    /// The maximum of `expression_depth` so far.
    deepest_expression_depth: usize,
    /// Whether a type cast or type arguments have appeared at this level. Types may hold commas and
    /// names in mid-expression, so all that follows counts as one chain.
    has_type_annotations: bool,
    /// The brackets are the `{}` of an interpolated string.
    is_interpolation: bool,
}

/// Refuses code that could overflow the compiler's stack. Also refuses Luau attributes (`@`).
pub(crate) fn check_syntax_tree_depth(mut code: &[u8]) -> Result<(), String> {
    let (mut level, mut outer, mut previous) =
        (BracketLevel::default(), Vec::new(), Token::Separator);
    while let Some((token, _)) = next_token(&mut code, level.is_interpolation) {
        let follows_operand =
            matches!(previous, Token::Word | Token::String | Token::End | Token::Close);
        match token {
            // Only a new statement or an `if` expression has a word after an operand.
            Token::Word if follows_operand => level.expression_depth = 0,
            Token::Separator => level.expression_depth = 0,
            Token::Word => {}
            Token::String => level.expression_depth += usize::from(follows_operand),
            // This may end a function that is an operand, with any of the chains so far inside.
            Token::End => level.expression_depth = level.deepest_expression_depth,
            Token::Operator | Token::Less | Token::Cast => {
                level.has_type_annotations |=
                    token == Token::Cast || [previous, token] == [Token::Less; 2];
                level.expression_depth += 1;
            }
            Token::Open | Token::Interpolation => {
                let is_interpolation = token == Token::Interpolation;
                let inner = BracketLevel { is_interpolation, ..BracketLevel::default() };
                outer.push(std::mem::replace(&mut level, inner));
            }
            Token::Close => {
                let inside = level.deepest_expression_depth;
                level = outer.pop().unwrap_or(level);
                level.expression_depth = level.expression_depth.max(inside) + 1;
            }
            // `@native` turns on the optimizer, whose recursion and time have no bound.
            Token::Attribute => return Err("unexpected symbol near '@'".to_owned()),
        }
        level.deepest_expression_depth = level.deepest_expression_depth.max(level.expression_depth);
        if level.has_type_annotations {
            level.expression_depth = level.deepest_expression_depth;
        }
        if level.deepest_expression_depth.max(outer.len()) > EXPRESSION_DEPTH_MAX {
            return Err(format!(
                "an expression nests more than {EXPRESSION_DEPTH_MAX} operators, calls or \
                 fields: split it"
            ));
        }
        previous = token;
    }
    Ok(())
}
