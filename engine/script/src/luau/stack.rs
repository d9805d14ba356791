//! The Lua stack of one call. Indices start at 1, and an index out of range reads as nil.

#![expect(unsafe_code, reason = "Luau is a library in C++")]

use std::ffi::{CStr, c_int};
use std::{fmt, ptr};

use mlua_sys as ffi;

/// Globals that the optimizer must look up at each use. For any other global it resolves the fields
/// once, at load time, and it calls Luau's built-in libraries even if they were removed.
const MUTABLE_GLOBALS: [&CStr; 6] = [c"KEYS", c"ARGV", c"bit32", c"buffer", c"integer", c"vector"];
/// Functions that are removed or adapted, and that the optimizer would bypass with a fast call. The
/// fast calls of `string.sub` and `string.byte` take only positions that need no adapter.
const DISABLED_BUILTINS: [&CStr; 13] = [
    c"typeof",
    c"rawlen",
    c"unpack",
    c"table.unpack",
    c"math.log",
    c"math.ldexp",
    c"math.clamp",
    c"math.sign",
    c"math.round",
    c"math.lerp",
    c"math.isnan",
    c"math.isinf",
    c"math.isfinite",
];
/// Prepended to all code. After a statement, `--!optimize` is an ordinary comment. Mentioning
/// `setfenv` makes each evaluation of a function expression create a new closure, as in Lua 5.1.
const SOURCE_PREAMBLE: &[u8] = b"if false then setfenv() end ";
/// Maximum length of a string that is converted to a number: one call may convert very many.
const NUMERIC_STRING_BYTES_MAX: usize = 512;
/// The category under which Luau counts the memory of function libraries. The default is 0.
const LIBRARY_MEMORY_CATEGORY: c_int = 1;

/// The stack of a Luau thread.
///
/// Invariants that every call below relies on: the thread is alive, nothing else uses it meanwhile,
/// allocations do not fail, and a push grows the stack as needed.
#[derive(Debug)]
pub(crate) struct Stack(*mut ffi::lua_State);

/// A value on the stack.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum Value<'a> {
    Nil,
    /// `cjson.null`, a light userdata that stands for JSON's null and differs from nil.
    Null,
    Boolean(bool),
    Number(f64),
    Text(&'a [u8]),
    /// Any table, without its contents. Pushing this creates a new, empty table.
    Table,
    /// Any other type, by name. Pushing this pushes nil.
    Other(&'static str),
}

/// A reference to a value in the Lua registry, which keeps the value alive.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RegistryRef(c_int);

/// The compiler's output, which any state can load. It may stand for a syntax error.
pub(crate) struct Bytecode(Vec<u8>);

/// What bytecode keeps of its source: Luau's debug levels.
#[derive(Clone, Copy)]
pub(crate) enum DebugInfo {
    None,
    Lines,
    LinesAndNames,
}

impl Bytecode {
    pub(crate) fn is_syntax_error(&self) -> bool {
        self.0.starts_with(&[0])
    }

    pub(crate) fn compile(code: &[u8], debug_info: DebugInfo, optimizes: bool) -> Self {
        let [mutable_globals, disabled_builtins] =
            [&MUTABLE_GLOBALS[..], &DISABLED_BUILTINS].map(|names| {
                names.iter().map(|name| name.as_ptr()).chain([ptr::null()]).collect::<Vec<_>>()
            });
        let mut options = ffi::lua_CompileOptions::default();
        options.mutableGlobals = mutable_globals.as_ptr();
        options.disabledBuiltins = disabled_builtins.as_ptr();
        (options.optimizationLevel, options.debugLevel) = (optimizes.into(), debug_info as c_int);
        let code = &[SOURCE_PREAMBLE, code].concat();
        // SAFETY: the lists are null-terminated and outlive the call, which catches its errors.
        Self(unsafe { ffi::luau_compile(code, options) })
    }
}

impl fmt::Debug for Bytecode {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Bytecode({} bytes)", self.0.len())
    }
}

impl Value<'_> {
    pub(crate) fn type_name(self) -> &'static str {
        match self {
            Self::Nil => "nil",
            Self::Null => "userdata",
            Self::Boolean(_) => "boolean",
            Self::Number(_) => "number",
            Self::Text(_) => "string",
            Self::Table => "table",
            Self::Other(name) => name,
        }
    }
}

impl Stack {
    /// Wraps the stack of `thread`.
    ///
    /// # Safety
    ///
    /// The type's invariants must hold whenever the result is used.
    pub(super) unsafe fn of(thread: *mut ffi::lua_State) -> Self {
        Self(thread)
    }

    pub(super) fn thread(&self) -> *mut ffi::lua_State {
        self.0
    }

    /// The index of the top value.
    pub(crate) fn top_index(&self) -> usize {
        // SAFETY: the type's invariants.
        unsafe { ffi::lua_gettop(self.0) as usize }
    }

    /// Pops all but the lowest `values` values.
    pub(crate) fn truncate(&mut self, values: usize) {
        // SAFETY: the stack does not grow.
        unsafe { ffi::lua_settop(self.0, values.min(self.top_index()) as c_int) }
    }

    /// The value at an index, counted from 1; nil if the index is out of range.
    pub(crate) fn at(&self, stack_index: usize) -> Value<'_> {
        let Some(index) = self.checked_index(stack_index) else { return Value::Nil };
        // SAFETY: each value is read as its own type. A string stays valid while it is on the
        // stack, and nothing is popped while the stack is borrowed.
        unsafe {
            match ffi::lua_type(self.0, index) {
                ffi::LUA_TNIL => Value::Nil,
                ffi::LUA_TLIGHTUSERDATA => Value::Null,
                ffi::LUA_TBOOLEAN => Value::Boolean(ffi::lua_toboolean(self.0, index) != 0),
                ffi::LUA_TNUMBER => Value::Number(ffi::lua_tonumber(self.0, index)),
                ffi::LUA_TSTRING => {
                    let mut bytes = 0;
                    let start = ffi::lua_tolstring(self.0, index, &raw mut bytes);
                    Value::Text(std::slice::from_raw_parts(start.cast(), bytes))
                }
                ffi::LUA_TTABLE => Value::Table,
                ffi::LUA_TFUNCTION => Value::Other("function"),
                ffi::LUA_TTHREAD => Value::Other("thread"),
                _ => Value::Other("userdata"),
            }
        }
    }

    pub(crate) fn top_value(&self) -> Value<'_> {
        self.at(self.top_index())
    }

    /// The number at an index, converting a numeric string unless it is very long.
    pub(crate) fn number(&self, stack_index: usize) -> Option<f64> {
        if let Value::Text(text) = self.at(stack_index)
            && text.len() > NUMERIC_STRING_BYTES_MAX
        {
            return None;
        }
        let mut is_number = 0;
        // SAFETY: the index is valid, and the value is not modified.
        let number = unsafe {
            ffi::lua_tonumberx(self.0, self.checked_index(stack_index)?, &raw mut is_number)
        };
        (is_number != 0).then_some(number)
    }

    #[inline]
    pub(crate) fn push(&mut self, value: Value<'_>) {
        // SAFETY: the type's invariants; the bytes are copied.
        unsafe {
            match value {
                Value::Nil | Value::Other(_) => ffi::lua_pushnil(self.0),
                Value::Null => ffi::lua_pushlightuserdata(self.0, ptr::null_mut()),
                Value::Boolean(boolean) => ffi::lua_pushboolean(self.0, boolean.into()),
                Value::Number(number) => ffi::lua_pushnumber(self.0, number),
                Value::Text(text) => {
                    ffi::lua_pushlstring_(self.0, text.as_ptr().cast(), text.len());
                }
                Value::Table => ffi::lua_createtable(self.0, 0, 0),
            }
        }
    }

    /// Pushes a table of these strings.
    pub(crate) fn push_list<'a>(&mut self, texts: impl ExactSizeIterator<Item = &'a [u8]>) {
        // SAFETY: the type's invariants.
        unsafe { ffi::lua_createtable(self.0, texts.len() as c_int, 0) };
        for (number, text) in (1..).zip(texts) {
            self.push(Value::Text(text));
            // SAFETY: the new table is just below the string.
            unsafe { ffi::lua_rawseti_(self.0, -2, number) };
        }
    }

    /// Replaces the value at an index. Does nothing if the index is out of range.
    pub(crate) fn replace(&mut self, stack_index: usize, value: Value<'_>) {
        let Some(index) = self.checked_index(stack_index) else { return };
        self.push(value);
        // SAFETY: the index is valid, and below the value.
        unsafe { ffi::lua_replace(self.0, index) }
    }

    /// Pushes `table[name]`, without metamethods.
    pub(crate) fn push_table_field(&mut self, table: usize, name: &CStr) -> Value<'_> {
        // SAFETY: it is a table.
        unsafe { ffi::lua_rawgetfield(self.0, self.assert_table_index(table), name.as_ptr()) };
        self.top_value()
    }

    /// Pushes `table[number]`, without metamethods.
    pub(crate) fn push_table_element(&mut self, table: usize, number: usize) -> Value<'_> {
        // SAFETY: it is a table.
        unsafe { ffi::lua_rawgeti_(self.0, self.assert_table_index(table), number as c_int) };
        self.top_value()
    }

    /// The length of a table, without metamethods.
    pub(crate) fn table_length(&self, table: usize) -> usize {
        // SAFETY: it is a table.
        unsafe { ffi::lua_objlen(self.0, self.assert_table_index(table)) }
    }

    /// Sets `table[to] = table[from]`, unless the table is read-only.
    pub(crate) fn copy_table_element(&mut self, table: usize, from: i32, to: i32) {
        let index = self.assert_table_index(table);
        // SAFETY: it is a table, and is written only if it is not read-only.
        unsafe {
            if ffi::lua_getreadonly(self.0, index) == 0 {
                ffi::lua_rawgeti_(self.0, index, from);
                ffi::lua_rawseti_(self.0, index, to);
            }
        }
    }

    /// Sets `table[number]` to the value at an index, unless the table is read-only.
    pub(crate) fn set_table_element(&mut self, table: usize, number: usize, value: usize) {
        let (table, value) = (self.assert_table_index(table), self.assert_index(value));
        // SAFETY: it is a table, and is written only if it is not read-only.
        unsafe {
            if ffi::lua_getreadonly(self.0, table) == 0 {
                ffi::lua_pushvalue(self.0, value);
                ffi::lua_rawseti_(self.0, table, number as c_int);
            }
        }
    }

    /// Makes a table read-only. Returns whether it was writable.
    pub(crate) fn freeze_table(&mut self, table: usize) -> bool {
        let index = self.assert_table_index(table);
        // SAFETY: it is a table.
        unsafe {
            let was_writable = ffi::lua_getreadonly(self.0, index) == 0;
            ffi::lua_setreadonly(self.0, index, 1);
            was_writable
        }
    }

    /// Calls `visit` with the stack index of each key of a table. The value is at the next index.
    /// Pops whatever `visit` pushed after each call, and stops at its first error.
    pub(crate) fn for_pairs<E>(
        &mut self,
        table: usize,
        mut visit: impl FnMut(&mut Self, usize) -> Result<(), E>,
    ) -> Result<(), E> {
        let (top_index, mut next) = (self.top_index(), 0);
        loop {
            // SAFETY: it is a table, and any non-negative iterator position is valid.
            next = unsafe { ffi::lua_rawiter(self.0, self.assert_table_index(table), next) };
            if next < 0 {
                return Ok(());
            }
            let result = visit(self, top_index + 1);
            self.truncate(top_index);
            result?;
        }
    }

    /// Pops a key and a value, and stores them in the table below them. Returns false, and pops
    /// nothing, if the key is invalid or the table is read-only.
    pub(crate) fn raw_set(&mut self) -> bool {
        let table = self.top_index().saturating_sub(2);
        let (index, key) = (self.assert_table_index(table), self.at(table + 1));
        let is_key = !matches!(key, Value::Nil | Value::Other(_))
            && !matches!(key, Value::Number(number) if number.is_nan());
        // SAFETY: it is a table, and is written only if it is writable and the key is valid.
        unsafe {
            let is_stored = is_key && ffi::lua_getreadonly(self.0, index) == 0;
            if is_stored {
                ffi::lua_rawset(self.0, index);
            }
            is_stored
        }
    }

    /// Pops the top value into a global. Scripts cannot set globals themselves.
    pub(crate) fn set_global(&mut self, name: &CStr) {
        assert!(self.top_index() > 0, "no value");
        // SAFETY: there is a value, and the globals table is writable during the store.
        unsafe {
            let was_frozen = ffi::lua_getreadonly(self.0, ffi::LUA_GLOBALSINDEX);
            ffi::lua_setreadonly(self.0, ffi::LUA_GLOBALSINDEX, 0);
            ffi::lua_rawsetfield(self.0, ffi::LUA_GLOBALSINDEX, name.as_ptr());
            ffi::lua_setreadonly(self.0, ffi::LUA_GLOBALSINDEX, was_frozen);
        }
    }

    /// Lets the code with this environment use the globals that Luau has bound when loading it.
    pub(crate) fn allow_bound_globals(&mut self, environment: usize) {
        // SAFETY: it is a table.
        unsafe { ffi::lua_setsafeenv(self.0, self.assert_table_index(environment), 1) }
    }

    /// Whether the value at an index is a function that uses local variables from outside.
    pub(crate) fn has_upvalues(&mut self, stack_index: usize) -> bool {
        let top_index = self.top_index();
        let has_upvalues = self.push_upvalue(stack_index, 1);
        self.truncate(top_index);
        has_upvalues
    }

    /// Pushes a function's upvalue, counted from 1. Returns whether it exists.
    pub(crate) fn push_upvalue(&mut self, function: usize, number: usize) -> bool {
        let index = self.assert_index(function);
        // SAFETY: the index is valid, and the call checks the value's type and the number.
        !unsafe { ffi::lua_getupvalue(self.0, index, number as c_int) }.is_null()
    }

    /// The name of a function's upvalue. It is empty without [`DebugInfo::LinesAndNames`].
    pub(crate) fn upvalue_name(&mut self, function: usize, number: usize) -> Option<&[u8]> {
        let top_index = self.top_index();
        // SAFETY: the index is valid, and the call checks the value's type and the number.
        let name =
            unsafe { ffi::lua_getupvalue(self.0, self.assert_index(function), number as c_int) };
        self.truncate(top_index);
        // SAFETY: the function owns the name, and is not popped while the stack is borrowed.
        (!name.is_null()).then(|| unsafe { CStr::from_ptr(name) }.to_bytes())
    }

    /// Pops the top value into a function's upvalue, if that exists. Luau's write barrier misses a
    /// shared upvalue, so the value must also be reachable in another way.
    pub(crate) fn pop_into_upvalue(&mut self, function: usize, number: usize) {
        // SAFETY: the index is valid, and the call checks the value's type and the number.
        unsafe { ffi::lua_setupvalue(self.0, self.assert_index(function), number as c_int) };
    }

    /// Pushes a copy of a function that is written in Lua. Returns false for any other value.
    pub(crate) fn push_function_clone(&mut self, function: usize) -> bool {
        let index = self.assert_index(function);
        // SAFETY: the index is valid, and only a Lua function is cloned.
        unsafe {
            let is_lua_function = ffi::lua_isLfunction(self.0, index) != 0;
            if is_lua_function {
                ffi::lua_clonefunction(self.0, index);
            }
            is_lua_function
        }
    }

    /// The address of a table or function, which identifies it while it is alive.
    pub(crate) fn address(&self, stack_index: usize) -> Option<usize> {
        matches!(self.at(stack_index), Value::Table | Value::Other("function"))
            // SAFETY: the index is valid.
            .then(|| unsafe { ffi::lua_topointer(self.0, stack_index as c_int) }.addr())
    }

    /// Like `rawequal`, except that NaN equals NaN.
    pub(crate) fn are_identical(&self, one: usize, other: usize) -> bool {
        let is_nan = |index| matches!(self.at(index), Value::Number(number) if number.is_nan());
        // SAFETY: the indices are valid.
        let equal =
            unsafe { ffi::lua_rawequal(self.0, self.assert_index(one), self.assert_index(other)) };
        equal != 0 || is_nan(one) && is_nan(other)
    }

    /// Pops the top value into the registry.
    pub(crate) fn pop_into_registry(&mut self) -> RegistryRef {
        assert!(self.top_index() > 0, "no value");
        // SAFETY: there is a value.
        let reference = RegistryRef(unsafe { ffi::lua_ref(self.0, -1) });
        self.truncate(self.top_index() - 1);
        reference
    }

    pub(crate) fn push_from_registry(&mut self, RegistryRef(number): RegistryRef) {
        // SAFETY: the registry is a table.
        unsafe { ffi::lua_rawgeti_(self.0, ffi::LUA_REGISTRYINDEX, number) };
    }

    /// Releases a reference, which must not be used or released again.
    pub(crate) fn remove_from_registry(&mut self, RegistryRef(number): RegistryRef) {
        // SAFETY: `lua_ref` has returned the number.
        unsafe { ffi::lua_unref(self.0, number) };
    }

    /// Pushes compiled code as a function, or returns its syntax error. Errors call it `name`.
    pub(crate) fn push_function(&mut self, name: &CStr, code: &Bytecode) -> Result<(), String> {
        // SAFETY: this is the compiler's own output, and the loader catches its errors.
        let status = unsafe {
            ffi::luau_load(self.0, name.as_ptr(), code.0.as_ptr().cast(), code.0.len(), 0)
        };
        if status == ffi::LUA_OK {
            return Ok(());
        }
        let why = if let Value::Text(why) = self.top_value() { why } else { b"" };
        let why = String::from_utf8_lossy(why).into_owned();
        self.truncate(self.top_index() - 1);
        Err(why)
    }

    /// The current line of the caller `level` frames up, if it has line information.
    pub(crate) fn caller_line(&self, level: u8) -> Option<u32> {
        // SAFETY: the struct holds only numbers and pointers, for which zero is valid.
        let caller_line = unsafe {
            let mut debug_info: ffi::lua_Debug = std::mem::zeroed();
            ffi::lua_getinfo(self.0, level.into(), c"l".as_ptr(), &raw mut debug_info);
            debug_info.currentline
        };
        u32::try_from(caller_line).ok().filter(|caller_line| *caller_line > 0)
    }

    /// Whether the running native function can suspend the whole script: not in one of the script's
    /// own coroutines, in a metamethod, or in a callback of a library function.
    pub(crate) fn can_suspend(&self) -> bool {
        // SAFETY: the type's invariants.
        unsafe { ffi::lua_isyieldable(self.0) != 0 && ffi::lua_mainthread(self.0) == self.0 }
    }

    /// The size of the Lua heap in bytes, including garbage.
    pub(crate) fn memory_bytes(&self) -> usize {
        // SAFETY: a negative category means all.
        unsafe { ffi::lua_totalbytes(self.0, -1) }
    }

    /// Sets whether new objects count toward [`Self::library_bytes`].
    pub(crate) fn allocate_for_library(&mut self, is_library: bool) {
        // SAFETY: both categories exist.
        unsafe { ffi::lua_setmemcat(self.0, if is_library { LIBRARY_MEMORY_CATEGORY } else { 0 }) }
    }

    /// The part of [`Self::memory_bytes`] that belongs to function libraries.
    pub(crate) fn library_bytes(&self) -> usize {
        // SAFETY: the category exists.
        unsafe { ffi::lua_totalbytes(self.0, LIBRARY_MEMORY_CATEGORY) }
    }

    /// Runs a full garbage collection.
    pub(crate) fn collect_garbage(&mut self) {
        // SAFETY: the type's invariants; Luau runs no script code during a collection.
        unsafe { ffi::lua_gc(self.0, ffi::LUA_GCCOLLECT, 0) };
    }

    /// The index for the C API, or `None` if it is outside the stack.
    fn checked_index(&self, stack_index: usize) -> Option<c_int> {
        (1..=self.top_index()).contains(&stack_index).then_some(stack_index as c_int)
    }

    /// Returns the index for the C API. Panics if it is outside the stack.
    fn assert_index(&self, stack_index: usize) -> c_int {
        assert!(self.checked_index(stack_index).is_some(), "no value at {stack_index}");
        stack_index as c_int
    }

    /// Returns the index for the C API. Panics unless a table is there.
    fn assert_table_index(&self, stack_index: usize) -> c_int {
        assert!(matches!(self.at(stack_index), Value::Table), "no table at {stack_index}");
        stack_index as c_int
    }
}
