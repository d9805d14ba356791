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
