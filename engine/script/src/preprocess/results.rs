//! Finds out from a script's source whether it ignores the replies of some commands.

use std::collections::BTreeSet;

use super::lexer::{Token, next_token};

/// Whether code may use the reply of one of `commands`. False only if each call that may run one of
/// them is a statement.
pub fn may_use_reply_of(commands: &[&str], mut code: &[u8]) -> bool {
    let (kinds, words): (Vec<Token>, Vec<&[u8]>) =
        std::iter::from_fn(|| next_token(&mut code, false)).unzip();
    let (mut aliases, mut brackets, mut at) = (BTreeSet::new(), Vec::<&[u8]>::new(), 0);
    while at < words.len() {
        let is_statement = at == 0
            || !matches!(brackets.last(), Some([b'{']))
                && precedes_statement(kinds[at - 1], words[at - 1]);
        let is_ignored = |arguments: &[&[u8]]| match arguments {
            [b"(", ..] if is_statement => true,
            [b"(", [b'"' | b'\'', name @ .., _], b"," | b")", ..] => {
                let is_listed = commands.iter().any(|it| name.eq_ignore_ascii_case(it.as_bytes()));
                !is_listed && !name.contains(&b'\\')
            }
            _ => false,
        };
        match &words[at..] {
            [b"local", name, b"=", b"redis" | b"server", b".", b"call" | b"pcall", next, ..]
                if kinds[at + 6] == Token::Word || *next == b";" =>
            {
                aliases.insert(*name);
                at += 5;
            }
            [b"redis" | b"server", b".", b"call" | b"pcall", rest @ ..] if !is_ignored(rest) => {
                return true;
            }
            [b"redis" | b"server", b".", ..] => at += 2,
            [b"redis" | b"server" | b"loadstring" | b"load" | b"_G" | [b'`', ..], ..] => {
                return true;
            }
            // In Luau's `if` expression, `then` and `else` precede values.
            [b"if", ..] if !is_statement => return true,
            [name, rest @ ..] if aliases.contains(name) && !is_ignored(rest) => return true,
            [open @ (b"(" | b"[" | b"{"), ..] => brackets.push(open),
            [b")" | b"]" | b"}", ..] => _ = brackets.pop(),
            _ => {}
        }
        at += 1;
    }
    false
}

/// Whether a name after this token begins a statement, outside of a table constructor.
fn precedes_statement(kind: Token, word: &[u8]) -> bool {
    match kind {
        Token::Word => !matches!(word, b"return" | b"if" | b"elseif" | b"while" | b"until" | b"in"),
        Token::String | Token::Close | Token::End => true,
        _ => word == b";",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_that_is_a_statement_ignores_its_reply() {
        for code in [
            "redis.call('publish', 'c', 1) return redis.call('get', 'k')",
            "if redis.call('del', 'k') == 1 then redis.call(ARGV[1], 'c', 0); return 1 end",
            "local call = redis.call local n = call('incr', 'k') call('PUBLISH', 'c', n)",
            "redis.register_function('f', function() redis.pcall('publish', 'c', 1) end)",
        ] {
            assert!(!may_use_reply_of(&["publish"], code.as_bytes()), "{code}");
        }
    }

    #[test]
    fn any_other_call_that_may_run_the_command_may_use_its_reply() {
        for code in [
            "return redis.call('PUBLISH', 'c', 1)",
            "local n = redis.call(ARGV[1], 'c', 1)",
            "local n = redis.call('pub' .. 'lish', 'c', 1)",
            "local n = redis.call('\\112ublish', 'c', 1)",
            "redis.call('set', 'k', redis.call('publish', 'c', 1))",
            "return {1; redis.call('publish', 'c', 1)}",
            "local call = redis.call if call('publish', 'c', 1) > 0 then end",
            "local call = redis.call local other = call",
            "return pcall(redis.call, 'publish', 'c', 1)",
            "return redis['call']('publish', 'c', 1)",
            "return if true then redis.call('publish', 'c', 1) else 0",
        ] {
            assert!(may_use_reply_of(&["publish"], code.as_bytes()), "{code}");
        }
    }
}
