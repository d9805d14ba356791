//! The libraries available to scripts: `redis`, `cjson`, `cmsgpack`, `struct` and `bit`.

mod adapters;
mod arguments;
mod base;
mod bit;
mod cjson;
mod cmsgpack;
mod redis;
mod structs;

pub use redis::LogLine;

pub use base::TEXT_BYTES_MAX;
pub(crate) use base::{CompiledLibrary, compile, compile_library};

use std::sync::OnceLock;

use crate::luau::{Bytecode, DebugInfo, Embedder, RegistryRef, Stack, State, Value};
use crate::run::{NativeError, ScriptRun};
use adapters::ADAPTERS;
use arguments::ResultCount;

/// A Rust function that scripts can call. Its arguments and results are on the Lua stack.
type NativeFunction = fn(&mut Stack, &mut ScriptRun<'_>) -> ResultCount;

/// Every native function, by its path in Lua. The first is the error handler.
const NATIVE_FUNCTIONS: &[(&str, NativeFunction)] = &[
    ("", base::record_error_line),
    ("_G.loadstring", base::loadstring),
    ("_G.collectgarbage", base::collectgarbage),
    ("math.random", base::random),
    ("math.randomseed", base::randomseed),
    ("redis.call", redis::call),
    ("redis.pcall", redis::pcall),
    ("redis.error_reply", redis::error_reply),
    ("redis.status_reply", redis::status_reply),
    ("redis.sha1hex", redis::sha1hex),
    ("redis.log", redis::log),
    ("redis.setresp", redis::setresp),
    ("redis.set_repl", redis::set_repl),
    ("redis.acl_check_cmd", redis::acl_check_cmd),
    ("cjson.encode", cjson::encode),
    ("cjson.decode", cjson::decode),
    ("cjson.encode_sparse_array", cjson::configure_sparse_arrays),
    ("cjson.encode_max_depth", |stack, run| {
        cjson::configure_max_depth(stack, &mut run.cjson_settings.encode_depth_max)
    }),
    ("cjson.decode_max_depth", |stack, run| {
        cjson::configure_max_depth(stack, &mut run.cjson_settings.decode_depth_max)
    }),
    ("cjson.encode_number_precision", cjson::configure_number_precision),
    ("cjson.encode_keep_buffer", |stack, run| {
        cjson::configure_on_off_setting(stack, &mut run.cjson_settings.ignored_encode_keep_buffer)
    }),
    ("cjson.encode_invalid_numbers", |stack, run| {
        cjson::configure_on_off_setting(stack, &mut run.cjson_settings.encode_invalid_numbers)
    }),
    ("cjson.decode_invalid_numbers", |stack, run| {
        cjson::configure_on_off_setting(stack, &mut run.cjson_settings.decode_invalid_numbers)
    }),
    ("prelude.swap_json_settings", cjson::swap_settings),
    ("prelude.check_caught", base::check_caught),
    ("prelude.abort_for_unbound_alias", base::abort_for_unbound_alias),
    ("cmsgpack.pack", cmsgpack::pack),
    ("cmsgpack.unpack", cmsgpack::unpack),
    ("cmsgpack.unpack_one", cmsgpack::unpack_one),
    ("cmsgpack.unpack_limit", cmsgpack::unpack_limit),
    ("struct.pack", structs::pack),
    ("struct.unpack", structs::unpack),
    ("struct.size", structs::size),
    ("bit.tobit", |stack, _| bit::apply_unary_op(stack, |bits| bits)),
    ("bit.bnot", |stack, _| bit::apply_unary_op(stack, |bits| !bits)),
    ("bit.bswap", |stack, _| bit::apply_unary_op(stack, u32::swap_bytes)),
    ("bit.band", |stack, _| bit::fold_arguments(stack, |all, bits| all & bits)),
    ("bit.bor", |stack, _| bit::fold_arguments(stack, |all, bits| all | bits)),
    ("bit.bxor", |stack, _| bit::fold_arguments(stack, |all, bits| all ^ bits)),
    ("bit.lshift", |stack, _| bit::shift(stack, u32::wrapping_shl)),
    ("bit.rshift", |stack, _| bit::shift(stack, u32::wrapping_shr)),
    ("bit.arshift", |stack, _| bit::shift(stack, |bits, by| (bits as i32).wrapping_shr(by) as u32)),
    ("bit.rol", |stack, _| bit::shift(stack, u32::rotate_left)),
    ("bit.ror", |stack, _| bit::shift(stack, u32::rotate_right)),
    ("bit.tohex", |stack, _| bit::tohex(stack)),
];

/// Returns the Lua function that runs the top level of a function library. Call before [`install`].
pub(crate) fn install_library_loader(state: &mut State) -> RegistryRef {
    static BYTECODE: OnceLock<Bytecode> = OnceLock::new();
    run_own_code(state, include_bytes!("libraries/registration.lua"), &BYTECODE);
    let loader = state.stack().pop_into_registry();
    state.stack().truncate(0);
    loader
}

/// Leaves the error handler and the result of `code` on the stack.
fn run_own_code(state: &mut State, code: &[u8], cache: &OnceLock<Bytecode>) {
    state.push_native_function(0);
    let bytecode = cache.get_or_init(|| Bytecode::compile(code, DebugInfo::None, true));
    let compiled = state.stack().push_function(c"=", bytecode);
    assert!(compiled.is_ok() && state.call(None), "built-in Lua code fails: {compiled:?}");
}

/// Installs the globals in a new state, and makes them read-only. Returns the error handler.
pub(crate) fn install(state: &mut State) -> RegistryRef {
    static BYTECODE: OnceLock<Bytecode> = OnceLock::new();
    crate::reply::push_single_field_table(state.stack(), "cjson.null", Value::Null);
    for (number, (path, _)) in NATIVE_FUNCTIONS.iter().enumerate().skip(1) {
        state.stack().push(Value::Text(path.as_bytes()));
        state.push_native_function(number);
        state.stack().raw_set();
    }
    state.stack().set_global(c"natives");
    for (number, (library, name, _)) in (NATIVE_FUNCTIONS.len()..).zip(ADAPTERS) {
        state.wrap_with_adapter(library, name, number);
    }
    run_own_code(state, include_bytes!("libraries/prelude.lua"), &BYTECODE);
    state.make_globals_read_only();
    state.stack().truncate(1);
    state.stack().pop_into_registry()
}

impl Embedder for ScriptRun<'_> {
    /// Numbers past the native functions select an argument adapter, which returns no results.
    fn call(&mut self, function: usize, stack: &mut Stack) -> Option<usize> {
        let Some(&(path, function)) = NATIVE_FUNCTIONS.get(function) else {
            let (.., adapt) = ADAPTERS[function - NATIVE_FUNCTIONS.len()];
            return adapt(stack, self)
                .map(|()| 0)
                .map_err(|error| push_error(stack, self.chunk_name, "", error))
                .ok();
        };
        function(stack, self).map_err(|error| push_error(stack, self.chunk_name, path, error)).ok()
    }

    fn must_abort(&mut self) -> bool {
        self.poll_abort();
        self.abort_reason.is_some()
    }

    fn is_suspended(&self) -> bool {
        self.awaits_reply == Some(true)
    }
}

/// Leaves the value to raise on top of the stack: nil for an abort, an error table for a reply, or
/// a message with the caller's line. `path` names the function in an argument error.
#[cold]
fn push_error(stack: &mut Stack, chunk_name: &str, path: &str, error: NativeError) {
    let line = stack.caller_line(1);
    let text = match error {
        NativeError::TopOfStack | NativeError::Suspend => return,
        NativeError::Abort => return stack.push(Value::Nil),
        NativeError::Reply(text) => return redis::push_error_reply(stack, text),
        NativeError::Text(text) => text,
        NativeError::Argument(position, why) => {
            let name = line.and(path.rsplit('.').next()).unwrap_or("?");
            format!("bad argument #{position} to '{name}' ({why})")
        }
    };
    let position = line.map(|line| format!("{chunk_name}:{line}: ")).unwrap_or_default();
    stack.push(Value::Text((position + &text).as_bytes()));
}
