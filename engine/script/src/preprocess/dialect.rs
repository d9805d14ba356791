//! Lua 5.1 compatibility: rewrites code that Luau would interpret differently. Line numbers are
//! preserved.
//!
//! The names that are inserted are defined in `libraries/prelude.lua`.

use std::borrow::Cow;

use super::lexer::{Token, next_token};

/// Longer code is not optimized. Constant folding takes time and memory quadratic in the length,
/// and no other limit covers it.
const OPTIMIZED_SOURCE_BYTES_MAX: usize = 8 << 10;
/// Code with more functions is not optimized. Luau follows every path through their upvalues, and
/// each function can double the number of paths.
const OPTIMIZED_FUNCTIONS_MAX: usize = 18;

/// A script's code after translation from Lua 5.1 to Luau, and whether it may be optimized.
pub(crate) struct TranslatedSource<'a> {
    pub(crate) code: Cow<'a, [u8]>,
    /// False if the optimizer could take too long on this code, or change how `x^3` rounds.
    pub(crate) may_optimize: bool,
}

/// Replaces `replaced_bytes` bytes at the offset `at` with `replacement`.
struct Edit {
    at: usize,
    replaced_bytes: usize,
    replacement: &'static str,
}

/// A function whose `end` has not been read yet.
#[derive(Default)]
struct OpenLuaFunction {
    /// The number of blocks that were open where the function began.
    enclosing_block_count: usize,
    /// The offset after its parameters, once they are read.
    body_offset: Option<usize>,
    /// Whether its parameters end in `...`.
    is_vararg: bool,
    /// Whether its body uses `...`.
    uses_ellipsis: bool,
    /// Whether it uses the name `arg`, Lua 5.1's table of variable arguments.
    mentions_arg: bool,
}

/// Collects the edits that translate Lua 5.1 code to Luau, token by token.
#[derive(Default)]
struct Rewriter {
    edits: Vec<Edit>,
    open_functions: Vec<OpenLuaFunction>,
    open_block_count: usize,
    /// The number of function definitions seen so far, open or closed.
    function_count: usize,
}

/// Returns code that means in Luau what `code` means in Lua 5.1.
pub(crate) fn translate_lua51_to_luau(code: &[u8]) -> TranslatedSource<'_> {
    let mentions_len = code.windows(5).any(|word| word == b"__len");
    let (mut rewriter, mut rest, mut previous) = (Rewriter::default(), code, &b""[..]);
    // For each open bracket: whether it belongs to an interpolated string.
    let mut brackets = Vec::new();
    let (mut has_three, mut has_exponent) = (false, false);
    while let Some((token, text)) = next_token(&mut rest, brackets.last() == Some(&true)) {
        let at = code.len() - rest.len() - text.len();
        match (token, text) {
            (Token::Open | Token::Interpolation, _) => brackets.push(token != Token::Open),
            (Token::Close, _) => _ = brackets.pop(),
            (Token::String, [b'"' | b'\'', ..]) => rewriter.adapt_escapes(at, text),
            // Lua 5.1 ignores `__len` of tables. `^` takes the same operand as `#`.
            (Token::Operator, b"#") if mentions_len => rewriter.edit(at, 1, " __length^"),
            (Token::Word, b"os" | b"redis" | b"server")
                if !matches!(previous, b"." | b":" | b"::" | b"function") =>
            {
                rewriter.name_unavailable_function(text, at, rest);
            }
            _ => {}
        }
        rewriter.track_functions(text, at, rest);
        has_three |= text == b"3";
        has_exponent |= previous == b"^" && (text == b"3" || !text[0].is_ascii_digit());
        previous = text;
    }
    // The optimizer turns `x^3` into two multiplications, which round twice.
    let may_optimize = code.len() <= OPTIMIZED_SOURCE_BYTES_MAX
        && rewriter.function_count <= OPTIMIZED_FUNCTIONS_MAX
        && !(has_three && has_exponent);
    TranslatedSource { code: rewriter.apply(code), may_optimize }
}

impl Rewriter {
    /// Records a replacement, which `apply` makes later.
    fn edit(&mut self, at: usize, replaced_bytes: usize, replacement: &'static str) {
        self.edits.push(Edit { at, replaced_bytes, replacement });
    }

    /// Removes the backslash of `\u`, `\x` and `\z`, which stand for their letters in Lua 5.1.
    /// Escapes NUL bytes, at which Luau would stop reading.
    fn adapt_escapes(&mut self, at: usize, string: &[u8]) {
        let mut bytes = (at..).zip(string);
        while let Some((at, byte)) = bytes.find(|(_, byte)| matches!(byte, b'\\' | 0)) {
            if *byte == 0 {
                self.edit(at, 1, r"\000");
            } else if let Some((_, b'u' | b'x' | b'z')) = bytes.next() {
                self.edit(at, 1, "");
            }
        }
    }

    /// Rewrites a call such as `os.time()` to `__field(os,'time')()`, if the sandbox may lack the
    /// function. Luau's error would not name it, and it must stay nil for code that tests for it.
    fn name_unavailable_function(&mut self, library: &[u8], at: usize, rest: &[u8]) {
        let Some(mut rest @ [b'a'..=b'z', ..]) = rest.strip_prefix(b".") else { return };
        let Some((_, name)) = next_token(&mut rest, false) else { return };
        let may_be_nil =
            if library == b"os" { name != b"clock" } else { name == b"register_function" };
        if may_be_nil && matches!(next_token(&mut rest, false), Some((_, b"(" | b"{"))) {
            let dot = at + library.len();
            self.edit(dot, 1, ",'");
            self.edit(dot + 1 + name.len(), 0, "')");
            // A replacement sorts after an insertion of `local arg` at the same offset.
            let call = match library {
                b"os" => "__field(os",
                b"redis" => "__field(redis",
                _ => "__field(server",
            };
            self.edit(at, library.len(), call);
        }
    }

    /// Tracks functions and blocks. `text` is the next token, and `rest` is the code after it.
    fn track_functions(&mut self, text: &[u8], at: usize, rest: &[u8]) {
        match (text, self.open_functions.last_mut()) {
            (b"function", _) => {
                self.open_functions.push(OpenLuaFunction {
                    enclosing_block_count: self.open_block_count,
                    ..OpenLuaFunction::default()
                });
                self.function_count += 1;
                self.open_block_count += 1;
            }
            (b"do" | b"if" | b"repeat", _) => self.open_block_count += 1,
            (b"end" | b"until", _) => self.end_block(),
            (b"arg", Some(function)) => function.mentions_arg = true,
            (b"..", Some(function)) if rest.starts_with(b".") => match function.body_offset {
                Some(_) => function.uses_ellipsis = true,
                None => function.is_vararg = true,
            },
            (b")", Some(function @ OpenLuaFunction { body_offset: None, .. })) => {
                function.body_offset = Some(at + 1);
                // Nothing can be inserted before one of Luau's return types.
                function.is_vararg &= !rest.trim_ascii_start().starts_with(b":");
            }
            _ => {}
        }
    }

    /// Closes a block. If that ends a vararg function that mentions `arg`, inserts Lua 5.1's local
    /// `arg`: its arguments, or nil if it uses `...`.
    fn end_block(&mut self) {
        self.open_block_count = self.open_block_count.saturating_sub(1);
        let open_blocks = self.open_block_count;
        let Some(function) =
            self.open_functions.pop_if(|open| open.enclosing_block_count == open_blocks)
        else {
            return;
        };
        if let Some(outer) = self.open_functions.last_mut() {
            outer.mentions_arg |= function.mentions_arg;
        }
        if let OpenLuaFunction {
            body_offset: Some(at), is_vararg: true, mentions_arg: true, ..
        } = function
        {
            let text = if function.uses_ellipsis { "local arg;" } else { "local arg=__pack(...);" };
            self.edit(at, 0, text);
        }
    }

    fn apply(mut self, code: &[u8]) -> Cow<'_, [u8]> {
        if self.edits.is_empty() {
            return code.into();
        }
        self.edits.sort_by_key(|edit| (edit.at, edit.replaced_bytes));
        let (mut edited, mut copied) = (Vec::with_capacity(code.len()), 0);
        for Edit { at, replaced_bytes, replacement } in self.edits {
            edited.extend_from_slice(&code[copied..at]);
            edited.extend_from_slice(replacement.as_bytes());
            copied = at + replaced_bytes;
        }
        edited.extend_from_slice(&code[copied..]);
        edited.into()
    }
}
