//! Base functions of Redis' Lua that Luau lacks or implements differently.

use std::ffi::CStr;

use super::arguments::{ResultCount, check_argument, integer_argument, return_one_value, text};
use crate::luau::{Bytecode, DebugInfo, Stack, Value};
use crate::preprocess::aliases::{self, Aliases};
use crate::preprocess::{dialect, nesting};
use crate::run::{NativeError, ScriptRun, TABLE_CHANGED, is_read_only_error};

/// Maximum size of a script: nothing else limits the compiler's time and memory.
pub const TEXT_BYTES_MAX: usize = 1 << 20;

const ALIAS_UNBOUND: &str = "ERR A function cannot change the local variables of its library, so \
    each call must bind a built-in to a variable before it reads the variable. Keep state in keys.";

/// A function library that any VM can load.
#[derive(Debug)]
pub(crate) struct CompiledLibrary {
    pub(crate) bytecode: Result<Bytecode, String>,
    pub(crate) aliases: Aliases,
}

pub(crate) fn compile_library(code: &[u8], may_optimize: bool) -> CompiledLibrary {
    if code.len() <= TEXT_BYTES_MAX
        && let Some((aliases, checked)) = aliases::check_reads(code)
        && let Ok(bytecode) = compile_to_bytecode(&checked, DebugInfo::LinesAndNames, may_optimize)
        && !bytecode.is_syntax_error()
    {
        return CompiledLibrary { bytecode: Ok(bytecode), aliases };
    }
    let bytecode = compile_to_bytecode(code, DebugInfo::Lines, may_optimize);
    CompiledLibrary { bytecode, aliases: Aliases::new() }
}

/// Compiles Lua 5.1 code and pushes it as a function, or returns why it does not compile.
pub(crate) fn compile(stack: &mut Stack, name: &CStr, code: &[u8]) -> Result<(), String> {
    stack.push_function(name, &compile_to_bytecode(code, DebugInfo::Lines, true)?)
}

/// Translates Lua 5.1 code to Luau, and compiles it. Returns the error if it is too long, in
/// UTF-16, or nested too deeply.
fn compile_to_bytecode(
    code: &[u8],
    debug_info: DebugInfo,
    may_optimize: bool,
) -> Result<Bytecode, String> {
    if code.len() > TEXT_BYTES_MAX {
        return Err(format!(
            "a script of {} bytes exceeds the limit of {TEXT_BYTES_MAX}",
            code.len()
        ));
    }
    if code.starts_with(b"\xff\xfe") || code.starts_with(b"\xfe\xff") {
        return Err("the script is in UTF-16: save it as UTF-8".to_owned());
    }
    let code = code.strip_prefix(b"\xef\xbb\xbf").unwrap_or(code);
    let source = dialect::translate_lua51_to_luau(code);
    if source.code.len() > 2 * TEXT_BYTES_MAX {
        return Err("the script has too many uses of `#` or `arg`: split it".to_owned());
    }
    nesting::check_syntax_tree_depth(&source.code)?;
    Ok(Bytecode::compile(&source.code, debug_info, may_optimize && source.may_optimize))
}

/// The error handler: records the line of an uncaught error before the stack unwinds.
#[expect(clippy::unnecessary_wraps, reason = "library functions share one signature")]
pub(super) fn record_error_line(stack: &mut Stack, run: &mut ScriptRun<'_>) -> ResultCount {
    run.error_line = (1..8).find_map(|level| stack.caller_line(level));
    Ok(1)
}

/// Aborts a function that has caught the error of a write to its library's tables. In Redis the
/// write succeeds, so the function's error handling would give another result.
pub(super) fn check_caught(stack: &mut Stack, run: &mut ScriptRun<'_>) -> ResultCount {
    if run.has_library_tables && is_read_only_error(stack.at(1)) {
        return Err(run.abort(TABLE_CHANGED));
    }
    Ok(0)
}

pub(super) fn abort_for_unbound_alias(_: &mut Stack, run: &mut ScriptRun<'_>) -> ResultCount {
    Err(run.abort(ALIAS_UNBOUND))
}

/// Lua's `loadstring`: returns the function, or nil and the compile error. Checks the run's limits
/// first, since compiling cannot be interrupted.
pub(super) fn loadstring(stack: &mut Stack, run: &mut ScriptRun<'_>) -> ResultCount {
    let code = text(stack, 1)?.into_owned();
    run.poll_abort();
    run.check_limits(stack, 0)?;
    let Err(why) = compile(stack, c"=(loadstring)", &code) else { return Ok(1) };
    stack.push(Value::Nil);
    stack.push(Value::Text(why.as_bytes()));
    Ok(2)
}

/// Lua's `collectgarbage`. Supports counting and collecting. A script cannot tune the collector,
/// which all scripts share.
pub(super) fn collectgarbage(stack: &mut Stack, _: &mut ScriptRun<'_>) -> ResultCount {
    let mut kibibytes = 0.0;
    match stack.at(1) {
        Value::Text(b"count") => kibibytes = stack.memory_bytes() as f64 / 1024.0,
        Value::Text(b"collect") | Value::Nil => stack.collect_garbage(),
        Value::Text(b"step") => return return_one_value(stack, Value::Boolean(false)),
        // The defaults of Lua 5.1, as the previous values.
        Value::Text(b"setpause" | b"setstepmul") => {
            return return_one_value(stack, Value::Number(200.0));
        }
        Value::Text(b"stop" | b"restart") => {}
        _ => return Err(NativeError::Argument(1, "invalid option".to_owned())),
    }
    return_one_value(stack, Value::Number(kibibytes))
}

/// Lua's `math.random`. Uses POSIX `lrand48`, so that a seed gives the same numbers as in Redis.
pub(super) fn random(stack: &mut Stack, run: &mut ScriptRun<'_>) -> ResultCount {
    *run.random_state = run.random_state.wrapping_mul(0x5_deec_e66d).wrapping_add(11) % (1 << 48);
    let fraction = f64::from((*run.random_state >> 17) as i32 % i32::MAX) / f64::from(i32::MAX);
    let int = |stack: &Stack, index| {
        integer_argument(stack, index).map(|integer| f64::from(integer as i32))
    };
    let (least, most) = match stack.top_index() {
        0 => return return_one_value(stack, Value::Number(fraction)),
        1 => (1.0, int(stack, 1)?),
        2 => (int(stack, 1)?, int(stack, 2)?),
        _ => return Err("wrong number of arguments".into()),
    };
    check_argument(least <= most, stack.top_index(), "interval is empty")?;
    return_one_value(stack, Value::Number((fraction * (most - least + 1.0)).floor() + least))
}

/// Seeds like POSIX `srand48`. The seed outlives the run: the VM's later scripts continue from it.
pub(super) fn randomseed(stack: &mut Stack, run: &mut ScriptRun<'_>) -> ResultCount {
    *run.random_state = u64::from(integer_argument(stack, 1)? as u32) << 16 | 0x330e;
    Ok(0)
}
