//! Compiles function libraries, and runs their top level, which registers the functions.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};

use super::{FUNCTION_CHUNK_NAME, LibraryState, Machine, RESULT_STACK_INDEX, error_text};
use crate::header::{FunctionFlags, Header};
use crate::libraries::{CompiledLibrary, compile_library};
use crate::luau::{Bytecode, RegistryRef, Stack, Value};
use crate::run::{Host, ScriptRun};

/// The most functions in one library.
const FUNCTIONS_MAX: usize = 10_000;
/// The most bytes of names and descriptions in one library.
const REGISTERED_BYTES_MAX: usize = 1 << 20;

/// A function, with what a VM needs to load its library.
#[derive(Clone, Copy, Debug)]
pub struct FunctionCode<'a> {
    /// Tells the library from every other library, and from its other versions.
    pub library_id: u64,
    /// The library's source, without its shebang.
    pub library_code: &'a [u8],
    /// The compiled form of `library_code`.
    pub library_bytecode: &'a Arc<SharedBytecode>,
    /// The name as it was registered.
    pub name: &'a [u8],
}

/// A library's bytecode, which the first VM that needs it compiles for all. Once it is dropped, VMs
/// may unload the library.
#[derive(Debug, Default)]
pub struct SharedBytecode(OnceLock<CompiledLibrary>);

/// A library's instance in one VM.
#[derive(Debug)]
pub(super) struct LoadedLibrary {
    functions: BTreeMap<Vec<u8>, (RegistryRef, Header)>,
    state: LibraryState,
    /// Gone once the library is deleted or replaced.
    bytecode: Weak<SharedBytecode>,
}

/// A call of `redis.register_function`.
#[derive(Debug)]
pub struct Registration {
    /// The function's name, which is not validated.
    pub name: Vec<u8>,
    /// The function's description.
    pub description: Option<Vec<u8>>,
    /// The function's flags.
    pub flags: FunctionFlags,
    /// The line on which the function starts, unless it uses local variables of its library.
    pub self_contained_at_line: Option<usize>,
}

/// The host of a library's top level, which has no way to call a command.
struct TopLevelHost<'a> {
    has_timed_out: &'a mut dyn FnMut() -> bool,
}

impl Host for TopLevelHost<'_> {
    fn call(&mut self, _: &mut dyn Iterator<Item = &[u8]>, _: bool) -> &[u8] {
        b"-ERR a library cannot call commands while it is loaded\r\n"
    }

    fn knows(&self, _: &[u8]) -> bool {
        false
    }

    fn end(&mut self) -> Option<String> {
        (self.has_timed_out)().then(|| "ERR FUNCTION LOAD timeout".to_owned())
    }
}

impl Machine {
    /// Whether the heap may hold code of a function library, if only as garbage.
    pub fn has_compiled_library(&self) -> bool {
        self.has_compiled_library
    }

    /// Runs the top level of a library, and returns what it registers. The VM keeps nothing.
    ///
    /// # Errors
    ///
    /// The error message for the client.
    pub fn inspect_library(
        &mut self,
        code: &[u8],
        has_timed_out: &mut dyn FnMut() -> bool,
    ) -> Result<Vec<Registration>, String> {
        let mut inspect = |may_optimize| {
            self.prepare_to_compile();
            let bytecode = compile_library(code, may_optimize).bytecode;
            let registered = self.run_library(&bytecode, has_timed_out, |_, it| it);
            self.clean_up_after_run();
            registered
        };
        match inspect(true) {
            // Optimized code looks up a built-in function after its arguments, and so may report
            // another missing global than Lua 5.1 does.
            Err(why) if why.contains("nonexistent global") => inspect(false).and(Err(why)),
            registered => registered,
        }
    }

    /// Looks up a function, and first loads its library if necessary.
    pub(super) fn load_function(
        &mut self,
        code: FunctionCode<'_>,
        has_timed_out: &mut dyn FnMut() -> bool,
    ) -> Result<(RegistryRef, Header, LibraryState), String> {
        if let Some(library) = self.function_libraries.get(&code.library_id) {
            let &(function, header) =
                library.functions.get(code.name).ok_or("ERR Function not found")?;
            return Ok((function, header, library.state));
        }
        self.load_library(code, has_timed_out)?;
        self.load_function(code, has_timed_out)
    }

    /// Lets the garbage collector free the libraries that can no longer be called.
    pub(super) fn unload_deleted_libraries(&mut self) {
        let stack = self.state.stack();
        self.function_libraries.retain(|_, library| {
            let is_deleted = library.bytecode.strong_count() == 0;
            if is_deleted {
                library.state.release(stack);
                for (function, _) in library.functions.values() {
                    stack.remove_from_registry(*function);
                }
            }
            !is_deleted
        });
    }

    #[cold]
    fn load_library(
        &mut self,
        code: FunctionCode<'_>,
        has_timed_out: &mut dyn FnMut() -> bool,
    ) -> Result<(), String> {
        let FunctionCode { library_id, library_code, library_bytecode, .. } = code;
        self.unload_deleted_libraries();
        self.prepare_to_compile();
        let CompiledLibrary { bytecode, aliases } =
            library_bytecode.0.get_or_init(|| compile_library(library_code, true));
        self.state.stack().allocate_for_library(true);
        let functions = self.run_library(bytecode, has_timed_out, |stack, it| {
            (it.name, (stack.pop_into_registry(), it.flags.header()))
        });
        let stack = self.state.stack();
        stack.truncate(0);
        let library = functions.map(|functions| LoadedLibrary {
            state: LibraryState::freeze(
                stack,
                functions.iter().map(|(_, (function, _))| *function),
                aliases,
            ),
            functions: functions.into_iter().collect(),
            bytecode: Arc::downgrade(library_bytecode),
        });
        stack.allocate_for_library(false);
        self.function_libraries.insert(library_id, library?);
        self.state.exempt_libraries();
        Ok(())
    }

    /// Runs a library's top level. Calls `take` for each function, which is on top of the stack.
    /// The caller empties the stack.
    fn run_library<T>(
        &mut self,
        bytecode: &Result<Bytecode, String>,
        has_timed_out: &mut dyn FnMut() -> bool,
        take: impl Fn(&mut Stack, Registration) -> T,
    ) -> Result<Vec<T>, String> {
        self.has_compiled_library = true;
        let Self { state, random_state, .. } = self;
        state.stack().push_from_registry(self.error_handler);
        state.stack().push_from_registry(self.library_loader);
        bytecode
            .as_ref()
            .map_err(String::clone)
            .and_then(|it| state.stack().push_function(c"@user_function", it))
            .map_err(|why| format!("ERR Error compiling function: {why}"))?;
        let mut host = TopLevelHost { has_timed_out };
        let mut run =
            ScriptRun::new(&mut host, random_state, FUNCTION_CHUNK_NAME, state.memory_limit());
        if !state.call(Some(&mut run)) {
            let limit =
                state.is_out_of_memory().then(|| run.memory_limit.error()).or(run.abort_reason);
            let raised = error_text(state.stack(), RESULT_STACK_INDEX);
            let why = limit.unwrap_or_else(|| String::from_utf8_lossy(&raised).into());
            return Err(format!("ERR Error registering functions: {why}"));
        }
        let stack = state.stack();
        stack.push_table_field(RESULT_STACK_INDEX, c"environment");
        stack.allow_bound_globals(RESULT_STACK_INDEX + 1);
        let (mut taken, mut bytes) = (Vec::new(), 0);
        for number in 1..=stack.table_length(RESULT_STACK_INDEX) {
            stack.truncate(RESULT_STACK_INDEX);
            stack.push_table_element(RESULT_STACK_INDEX, number);
            let it = read_registration(stack, RESULT_STACK_INDEX + 1);
            bytes += it.name.len() + it.description.as_ref().map_or(0, Vec::len);
            if number > FUNCTIONS_MAX || bytes > REGISTERED_BYTES_MAX {
                return Err(format!(
                    "LIMIT a library may have at most {FUNCTIONS_MAX} functions, and 1 MiB of \
                     names and descriptions: split it"
                ));
            }
            taken.push(take(stack, it));
        }
        Ok(taken)
    }
}

/// Reads a table that `registration.lua` has built, and leaves its function on top of the stack.
fn read_registration(stack: &mut Stack, table: usize) -> Registration {
    let [name, description] = [c"function_name", c"description"].map(|field| {
        match stack.push_table_field(table, field) {
            Value::Text(text) => Some(text.to_vec()),
            _ => None,
        }
    });
    let [flags, line] =
        [c"flags", c"line"].map(|field| match stack.push_table_field(table, field) {
            Value::Number(number) => number as usize,
            _ => 0,
        });
    stack.push_table_field(table, c"callback");
    Registration {
        name: name.unwrap_or_default(),
        description,
        flags: FunctionFlags(flags as u8),
        self_contained_at_line: (!stack.has_upvalues(stack.top_index())).then_some(line),
    }
}
