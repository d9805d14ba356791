//! Tests what depends on how Luau was compiled: its rounding, and that no script overflows a stack
//! of [`STACK_BYTES`]. An overflow aborts the test process.

use std::cell::RefCell;
use std::thread;

use crate::preprocess::nesting::{self, EXPRESSION_DEPTH_MAX};
use crate::{Host, Input, Machine, STACK_BYTES};

const TOO_DEEP: &str = "nests more than 3000 operators";

pub(crate) struct NoCommands;

impl Host for NoCommands {
    fn call(&mut self, _: &mut dyn Iterator<Item = &[u8]>, _: bool) -> &[u8] {
        b"-ERR no commands\r\n"
    }

    fn knows(&self, _: &[u8]) -> bool {
        false
    }

    fn end(&mut self) -> Option<String> {
        None
    }
}

thread_local! {
    /// One for each test: creating it takes longer than most of the scripts here.
    static MACHINE: RefCell<Machine> = RefCell::new(Machine::new(0));
}

/// The reply to a script, or its compile error.
fn eval(text: &str, arguments: &[&str]) -> String {
    let run = |machine: &mut Machine| {
        let [keys, arguments] = [&[], arguments].map(|words| words.iter().map(|it| it.as_bytes()));
        let (input, mut out) = (Input { keys, arguments, resp3: false }, Vec::new());
        match machine.load(text.as_bytes()) {
            Ok(script) => script.run(input, &mut NoCommands, &mut out),
            Err(why) => return why,
        };
        String::from_utf8(out).unwrap()
    };
    let thread = thread::Builder::new().stack_size(STACK_BYTES);
    MACHINE.with_borrow_mut(|machine| {
        thread::scope(|scope| thread.spawn_scoped(scope, || run(machine)).unwrap().join().unwrap())
    })
}

/// Builds `count` chains, each with the previous one as its first operand, between `open` and
/// `close`.
fn chains(count: usize, [open, close]: [&str; 2], link: &str, links: usize) -> String {
    let tail = [close, &link.repeat(links)].concat();
    format!("local a return {}a{}", open.repeat(count), tail.repeat(count))
}

#[test]
fn modulo_uses_no_fused_multiply_add() {
    for dividend in ["1", "ARGV[1]", "tonumber(ARGV[1])"] {
        assert_eq!(eval(&format!("return tostring({dividend} % 0.1)"), &["1"]), "$1\r\n0\r\n");
    }
}

#[test]
fn a_short_script_cannot_build_a_text_that_overflows_the_compiler() {
    let text = "'local a return '..('('):rep(40)..'a'..(')'..('.a'):rep(900)):rep(40)";
    assert!(eval(&format!("return select(2, loadstring({text}))"), &[]).contains(TOO_DEEP));
}

#[test]
fn chains_of_chains_are_refused_whatever_links_them() {
    let links = [
        ".a",
        "[1]",
        "()",
        ":a()",
        "''",
        "[[]]",
        "{}",
        "+a",
        "==a",
        "<a",
        " or a",
        " and not a",
        "+...",
        "+1.",
        "+a::T<a,a>",
        "<<a,a>>",
        "+function() a() a() end",
        "--,\r.a",
        "--[[,]].a",
    ];
    for link in links {
        assert!(eval(&chains(5, ["(", ")"], link, 700), &[]).contains(TOO_DEEP), "{link}");
        assert!(!eval(&chains(5, ["(", ")"], link, 7), &[]).contains("compiling"), "{link}");
    }
}

#[test]
fn chains_of_chains_are_refused_whatever_encloses_them() {
    let enclosures = [
        ["a(", ",a)"],
        ["a[", "]"],
        ["{", ";a}"],
        ["function() local a=", " a() end"],
        ["`\\u{41}'{", "}\"{a}`"],
        ["if a then ", " else a::T::T"],
        ["a('\\'--',", ")"],
        ["a([=[]]']=],", ")"],
        ["(--[=\n", ")"],
    ];
    for enclosure in enclosures {
        let reply = eval(&chains(5, enclosure, " or a", 700), &[]);
        assert!(reply.contains(TOO_DEEP), "{enclosure:?}");
        // The enclosure is valid code, and is not what the limit refuses.
        assert!(!eval(&chains(5, enclosure, " or a", 7), &[]).contains("compiling"));
    }
}

#[test]
fn long_flat_code_is_accepted() {
    let pieces = [
        "redis.call('set', KEYS[1], a.b + 1) ",
        "a.b = c.d\n",
        "a.b, ",
        "if a.b then f(function() return c.d end) end ",
        "'(.@', [==[(]].@]==], `(.@{a.b}(`, -- (.@\n",
    ];
    for piece in pieces {
        assert_eq!(
            nesting::check_syntax_tree_depth(piece.repeat(EXPRESSION_DEPTH_MAX + 1).as_bytes()),
            Ok(()),
            "{piece}"
        );
    }
    let longest = format!("return {}7", "ARGV[1] == 'a' or ".repeat(990));
    assert_eq!(eval(&longest, &[]), ":7\r\n");
}

#[test]
fn functions_that_refer_to_each_other_do_not_make_the_compiler_hang() {
    let function = |n| format!("local function f{n}() return f{}, f{} end ", n - 1, n - 2);
    let functions: String = (2..150).map(function).collect();
    let first = "local function f0() end local function f1() end";
    assert_eq!(eval(&format!("for _ = 1, 1 do {first} {functions} end return 1"), &[]), ":1\r\n");
}

#[test]
fn long_runs_of_any_construct_compile_or_are_refused() {
    let runs = [
        ["if a then", " elseif a then", " end"],
        ["return ", "if a then a else ", "a"],
        ["return if a then a", " elseif a then a", " else a"],
        ["return ", "- ", "a"],
        ["return ", "#", "__len"],
        ["return a", "^a", ""],
        ["return a", "..a", ""],
        ["a", ",a", "=1"],
        ["local a ", "local a=a ", "a()"],
        ["local a='x' ", "local a=a..a ", ""],
        ["local a:", "{", ""],
        ["local a:a", "|a", ""],
        ["local a:a", "?", ""],
        ["local a:", "()->", "a"],
        ["local a:", "a<", ""],
        ["local a:", "typeof(a::", ""],
        ["return ", "`{", ""],
        ["", "repeat ", ""],
        ["", "function a(...) arg() ", ""],
    ];
    for [head, piece, tail] in runs {
        // The longest code that is optimized, and a length that would overflow any recursion.
        for bytes in [8000, 200_000] {
            let text = [head, &piece.repeat(bytes / piece.len()), tail].concat();
            let reply = eval("return type((loadstring(ARGV[1])))", &[&text]);
            assert!(reply.ends_with("nil\r\n") || reply.ends_with("function\r\n"), "{piece}");
        }
    }
}

#[test]
fn long_chains_of_values_are_collected_without_recursion() {
    for link in
        ["{ last }", "setmetatable({}, last)", "{ [last] = 1 }", "{ function() return last end }"]
    {
        let script = format!(
            "local head = {{}} for _ = 1, 50000 do local last = head head = {link} end \
             collectgarbage() head = nil collectgarbage() return 1"
        );
        assert_eq!(eval(&script, &[]), ":1\r\n", "{link}");
    }
}

#[test]
fn recursion_through_any_callback_is_an_error() {
    let recursions = [
        "error(select(2, pcall(f)), 0)",
        "error(select(2, xpcall(error, f)), 0)",
        "error(select(2, coroutine.resume(coroutine.create(f))), 0)",
        "table.foreach({ 1 }, f)",
        "string.gsub('a', 'a', setmetatable({}, { __index = f }))",
        "setmetatable({}, { __newindex = f }).a = 1",
        "setmetatable({}, { __call = f })()",
        "local _ = setmetatable({}, { __concat = f }) .. 'a'",
        "local _ = setmetatable({}, { __add = f }) + 1",
        "local t = setmetatable({}, { __lt = f }) table.sort({ t, t })",
        "for _ in f do end",
        "for _ in setmetatable({}, { __iter = f }) do end",
        "local t = {} return setmetatable(t, { __index = t }).a",
    ];
    for recursion in recursions {
        let reply = eval(&format!("local function f() {recursion} end f()"), &[]);
        let is_told = ["overflow", "error handling", "loop"].iter().any(|why| reply.contains(why));
        assert!(reply.starts_with("-ERR") && is_told, "{recursion}: {reply:.200}");
    }
}

#[test]
fn the_limit_of_unpack_does_not_depend_on_the_stack() {
    let script = "local function down(n) return n > 0 and 1 + down(n - 1) or 0 end down(10000)
        local t = {} for n = 1, 12000 do t[n] = n end return select('#', unpack(t))";
    assert!(eval(script, &[]).starts_with("-ERR user_script:2: too many results to unpack"));
}

#[test]
fn an_attribute_cannot_turn_on_the_optimizer() {
    assert!(eval("@native function f() end", &[]).ends_with("unexpected symbol near '@'"));
}

/// Each recursion at its limit, on top of the deepest nesting of native calls.
#[test]
fn the_deepest_recursions_fit_the_stack_together() {
    let script = "
        local function nest(wrap)
            local value = 1
            for _ = 1, 1100 do value = wrap(value) end
            return value
        end
        local function deepest()
            local replies = {}
            for _, text in ipairs(ARGV) do table.insert(replies, type(loadstring(text))) end
            for _, fails in ipairs({
                function() cjson.encode(nest(function(value) return { a = value } end)) end,
                function() cjson.decode(('{\"a\":'):rep(1100)) end,
                function() cmsgpack.unpack(('\\145'):rep(1100)) end,
                function() ('a'):rep(300):match(('a?'):rep(300)) end,
            }) do table.insert(replies, tostring((pcall(fails)))) end
            return table.concat(replies, ' ')
        end
        local reply
        local function descend(calls)
            if calls == 0 then reply = deepest() return end
            string.gsub('a', 'a', function() descend(calls - 1) end)
        end
        descend(190)
        return { ok = reply }";
    let calls = chains(12, ["(", ")"], "()", EXPRESSION_DEPTH_MAX / 12 - 1);
    let in_functions = |count, code: &str| {
        ["local function a() ".repeat(count), code.to_owned(), " end".repeat(count)].concat()
    };
    let in_blocks = ["do ".repeat(700), calls.clone(), " end".repeat(700)].concat();
    let in_tables = ["a{".repeat(1100), "}".repeat(1100)].concat();
    let reply = eval(script, &[&calls, &in_blocks, &in_functions(990, ""), &in_tables]);
    assert_eq!(reply, "+function function function nil false false false false\r\n");
}

#[test]
fn endless_recursion_is_an_error() {
    let recursions = [
        "f()",
        "string.gsub('a', 'a', f)",
        "table.sort({ 1, 2 }, f)",
        "coroutine.wrap(f)()",
        "tostring(setmetatable({}, { __tostring = f }))",
        "local _ = setmetatable({}, { __index = f }).a",
        "load(f)",
    ];
    for recursion in recursions {
        let reply = eval(&format!("local function f() {recursion} end f()"), &[]);
        assert!(reply.contains("stack overflow"), "{recursion}: {reply}");
    }
}

#[test]
fn a_value_that_contains_itself_is_cut_off() {
    for table in ["t[1] = t", "t.map = { t }"] {
        let reply = eval(&format!("local t = {{}} {table} return t"), &[]);
        assert!(reply.ends_with("-ERR reached lua stack limit\r\n"), "{table}");
    }
    assert_eq!(eval("local t = {} t[1] = t return #cmsgpack.pack(t)", &[]), ":17\r\n");
}
