//! Tests how VMs load, keep and free function libraries.

use std::sync::Arc;

use super::{Code, FunctionCode, Input, Machine, SharedBytecode};
use crate::tests::NoCommands;

struct Library {
    id: u64,
    code: String,
    bytecode: Arc<SharedBytecode>,
}

impl Library {
    /// A library that holds `megabytes`. Its function allocates as many as its argument says.
    fn new(id: u64, megabytes: usize) -> Self {
        let code = format!(
            "local function fill(count, tag)
                local list = {{}}
                for i = 1, count do list[i] = (tag .. 100 + i):rep(250000) end
                return list
            end
            for i = 1, 100 do end
            local held
            held = fill({megabytes}, {id})
            redis.register_function('f', function(_, args) return #held + #fill(args[1], 'x') end)"
        );
        Self { id, code, bytecode: Arc::default() }
    }

    /// Returns the function's reply, and whether the top level has run first.
    fn call(&self, machine: &mut Machine, megabytes: &str) -> (String, bool) {
        let code = Code::Function(FunctionCode {
            library_id: self.id,
            library_code: self.code.as_bytes(),
            library_bytecode: &self.bytecode,
            name: b"f",
        });
        let (mut has_loaded, mut out) = (false, Vec::new());
        let script = machine.load_code(code, &mut || {
            has_loaded = true;
            false
        });
        let words = [megabytes.as_bytes()].into_iter();
        let input = Input { keys: words.clone(), arguments: words, resp3: false };
        script.unwrap().run(input, &mut NoCommands, &mut out);
        (String::from_utf8(out).unwrap().trim_end().into(), has_loaded)
    }
}

#[test]
fn large_libraries_stay_loaded() {
    let (mut machine, libraries) = (Machine::new(0), [1, 2].map(|id| Library::new(id, 10)));
    for (garbage, reply, loads) in [("0", ":10", true), ("25", ":35", false), ("0", ":10", false)] {
        for library in &libraries {
            assert_eq!(library.call(&mut machine, garbage), (reply.into(), loads));
        }
    }
}

#[test]
fn libraries_do_not_count_toward_the_memory_limit() {
    let (mut machine, library) = (Machine::new(0), Library::new(1, 30));
    assert_eq!(library.call(&mut machine, "60").0, ":90");
    assert!(library.call(&mut machine, "100").0.starts_with("-LIMIT"));
}

#[test]
fn deleted_libraries_are_freed() {
    let mut machine = Machine::new(0);
    for id in 0..10 {
        Library::new(id, 1).call(&mut machine, "0");
    }
    machine.state.stack().collect_garbage();
    assert!(machine.bytes() < 3_000_000, "{}", machine.bytes());
}

#[test]
fn only_the_first_vm_compiles_a_library() {
    let mut library = Library::new(1, 0);
    library.call(&mut Machine::new(0), "0");
    library.code = "does not compile".into();
    assert_eq!(library.call(&mut Machine::new(0), "0"), (":0".into(), true));
}

/// The reply of a function with this body, which must be the same in a second call.
fn reply_of(body: &str) -> String {
    let code = format!(
        "local t, j, k = {{n = 0}} local function write() t.n = t.n + 1 end
        redis.register_function('f', function() {body} end)"
    );
    let (mut machine, library) = (Machine::new(0), Library { code, ..Library::new(1, 0) });
    let [first, second] = [(); 2].map(|()| library.call(&mut machine, "").0);
    assert_eq!(first, second, "{body}");
    first
}

#[test]
fn a_write_to_a_library_table_cannot_be_caught() {
    for body in [
        "pcall(write)",
        "pcall(pcall, write)",
        "pcall(rawset, t, 1, 1)",
        "pcall(table.insert, t, -1, 1)",
        "pcall(string.gsub, 'a', '.', write)",
        "pcall(coroutine.wrap(write))",
        "pcall(load, write)",
        "xpcall(write, function() return 1 end)",
        "xpcall(write, error)",
        "xpcall(error, write)",
        "coroutine.resume(coroutine.create(write))",
        "coroutine.resume(coroutine.create(pcall), write)",
        "if not pcall(write) then error('other') end",
    ] {
        assert!(reply_of(body).contains("Keep state in keys"), "{body}");
    }
}

#[test]
fn other_errors_can_be_caught() {
    for body in [
        "pcall(error, 'x') return t.n + 1",
        "return select(2, xpcall(error, function() return t.n + 1 end))",
        "return not xpcall(error, error)",
        "return not pcall(function() global = 1 end)",
    ] {
        assert_eq!(reply_of(body), ":1", "{body}");
    }
}

#[test]
fn a_call_that_depends_on_whether_an_alias_is_bound_fails() {
    for body in [
        "if not j then j = cjson redis.pcall('incr', 'a') end",
        "if not j then j = cjson else return 1 end",
        "local first = not j j = j or cjson return first",
        "local old old = j j = cjson return not old",
        "local first if not j then j = cjson first = true end return first",
        "local ok = pcall(function() return j.null end) j = cjson return ok",
        "do if j then return end j = cjson end return 1",
        "if t.n > 0 then j = j or cjson else j = j or cmsgpack end",
        "local function use(codec) j = j or codec end use(cjson)",
        "if t.n > 0 then j = cjson end if not j then j, k = cjson, bit end return not k",
        "j = j or cjson j = (cmsgpack)",
    ] {
        assert!(reply_of(body).contains("Keep state in keys"), "{body}");
    }
}

#[test]
fn aliases_can_be_bound_on_first_use() {
    for body in [
        "j = j or cjson.null return cjson.decode('null') == j",
        "j, k = j or cjson, k or tonumber; return k(j.encode(1))",
        "j = cjson local c c = j return ({j = c}).j.decode('1')",
        "if j == nil then j = cjson.decode end return select(2, pcall(j, '1'))",
        "if (not j) then j = cjson end return j.decode('1')",
        "if (j == nil) then j = cjson end return j.decode('1')",
        "if not k then j = cjson k = true end j.decode('1') return 1",
        "local function init() if j then return end j = math.abs end init() return j(-1)",
    ] {
        assert_eq!(reply_of(body), ":1", "{body}");
    }
}
