//! The values of one call. Places count from 1, and nil lies at each place that there is not.

#![expect(unsafe_code, reason = "Luau is a library in C++")]

use std::ffi::{CStr, c_int};
use std::ptr;

use mlua_sys as ffi;

/// Globals that the optimizer must look up at each use. Of any other it takes the fields once, when
/// the code is loaded; and it runs the functions of Luau's libraries though these were removed.
const LOOKED_UP: [&CStr; 6] = [c"KEYS", c"ARGV", c"bit32", c"buffer", c"integer", c"vector"];
/// Functions that are removed or adapted, and that the optimizer would bypass with a fast call. The
/// fast calls of `string.sub` and `string.byte` take only positions that need no adapter.
const NOT_BUILT_IN: [&CStr; 13] = [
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
/// Stands before all code. Behind a statement `--!optimize` is a comment like any other. Where
/// `setfenv` is named, each evaluation of a function expression makes a new closure, as in Lua 5.1.
const PREAMBLE: &[u8] = b"if false then setfenv() end ";
/// Bytes of a string that spells a number at most: one call may read very many.
const NUMBER_BYTES_MAX: usize = 512;

/// The stack of a thread of Luau.
///
/// What every call below relies on: the thread lives, nobody else uses it meanwhile, memory is not
/// refused, and pushing makes its own room.
#[derive(Debug)]
pub(crate) struct Stack(*mut ffi::lua_State);

/// What lies at a place.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum Value<'a> {
    Nil,
    /// `cjson.null`
    Null,
    Boolean(bool),
    Number(f64),
    Text(&'a [u8]),
    /// Pushed, it is a new one.
    Table,
    /// By the name of its type. Pushed, it is nil.
    Other(&'static str),
}

/// A value that lives as long as its state.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Kept(c_int);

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
    /// # Safety
    ///
    /// What the type relies on holds whenever it is used.
    pub(super) unsafe fn of(thread: *mut ffi::lua_State) -> Self {
        Self(thread)
    }

    pub(super) fn thread(&self) -> *mut ffi::lua_State {
        self.0
    }

    /// The place of the last value.
    pub(crate) fn top(&self) -> usize {
        // SAFETY: see the type.
        unsafe { ffi::lua_gettop(self.0) as usize }
    }

    /// Drops all but so many values.
    pub(crate) fn truncate(&mut self, values: usize) {
        // SAFETY: the stack does not grow.
        unsafe { ffi::lua_settop(self.0, values.min(self.top()) as c_int) }
    }

    pub(crate) fn at(&self, place: usize) -> Value<'_> {
        let Some(index) = self.index(place) else { return Value::Nil };
        // SAFETY: each is read as what it is. A string stays while it lies on the stack, from which
        // nothing is taken as long as that is borrowed.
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

    pub(crate) fn last(&self) -> Value<'_> {
        self.at(self.top())
    }

    /// The number at a place, or that which a string there spells.
    pub(crate) fn number(&self, place: usize) -> Option<f64> {
        if matches!(self.at(place), Value::Text(text) if text.len() > NUMBER_BYTES_MAX) {
            return None;
        }
        let mut is_one = 0;
        // SAFETY: the index is valid, and the value stays what it is.
        let number = unsafe { ffi::lua_tonumberx(self.0, self.index(place)?, &raw mut is_one) };
        (is_one != 0).then_some(number)
    }

    #[inline]
    pub(crate) fn push(&mut self, value: Value<'_>) {
        // SAFETY: see the type; bytes are copied.
        unsafe {
            match value {
                Value::Nil | Value::Other(_) => ffi::lua_pushnil(self.0),
                Value::Null => ffi::lua_pushlightuserdata(self.0, ptr::null_mut()),
                Value::Boolean(is_so) => ffi::lua_pushboolean(self.0, is_so.into()),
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
        // SAFETY: see the type.
        unsafe { ffi::lua_createtable(self.0, texts.len() as c_int, 0) };
        for (number, text) in (1..).zip(texts) {
            self.push(Value::Text(text));
            // SAFETY: the new table lies below the string.
            unsafe { ffi::lua_rawseti_(self.0, -2, number) };
        }
    }

    /// Puts another value at a place.
    pub(crate) fn replace(&mut self, place: usize, value: Value<'_>) {
        let Some(index) = self.index(place) else { return };
        self.push(value);
        // SAFETY: the index is valid, and below the value.
        unsafe { ffi::lua_replace(self.0, index) }
    }

    /// Pushes what a table has under a name.
    pub(crate) fn push_field(&mut self, table: usize, name: &CStr) -> Value<'_> {
        // SAFETY: it is a table.
        unsafe { ffi::lua_rawgetfield(self.0, self.table(table), name.as_ptr()) };
        self.last()
    }

    /// Pushes what a table has under a number.
    pub(crate) fn push_item(&mut self, table: usize, number: usize) -> Value<'_> {
        // SAFETY: it is a table.
        unsafe { ffi::lua_rawgeti_(self.0, self.table(table), number as c_int) };
        self.last()
    }

    /// The length of a table, without metamethods.
    pub(crate) fn length(&self, table: usize) -> usize {
        // SAFETY: it is a table.
        unsafe { ffi::lua_objlen(self.0, self.table(table)) }
    }

    /// Gives a table under one number what it has under another, unless it is frozen.
    pub(crate) fn copy_item(&mut self, table: usize, from: i32, to: i32) {
        let index = self.table(table);
        // SAFETY: it is a table, and written only if it may be.
        unsafe {
            if ffi::lua_getreadonly(self.0, index) == 0 {
                ffi::lua_rawgeti_(self.0, index, from);
                ffi::lua_rawseti_(self.0, index, to);
            }
        }
    }

    /// Shows `visit` each key of a table by its place; its value lies behind it.
    pub(crate) fn for_pairs<E>(
        &mut self,
        table: usize,
        mut visit: impl FnMut(&mut Self, usize) -> Result<(), E>,
    ) -> Result<(), E> {
        let (top, mut next) = (self.top(), 0);
        loop {
            // SAFETY: it is a table, and any position that is not negative may be asked for.
            next = unsafe { ffi::lua_rawiter(self.0, self.table(table), next) };
            if next < 0 {
                return Ok(());
            }
            let result = visit(self, top + 1);
            self.truncate(top);
            result?;
        }
    }

    /// Takes a key and a value off the stack, into the table below them. Returns false, and takes
    /// nothing, if there can be no such key.
    pub(crate) fn put(&mut self) -> bool {
        let table = self.top().saturating_sub(2);
        let (index, key) = (self.table(table), self.at(table + 1));
        let is_key = !matches!(key, Value::Nil | Value::Other(_))
            && !matches!(key, Value::Number(number) if number.is_nan());
        // SAFETY: it is a table, and written only if it takes the key.
        unsafe {
            let takes = is_key && ffi::lua_getreadonly(self.0, index) == 0;
            if takes {
                ffi::lua_rawset(self.0, index);
            }
            takes
        }
    }

    /// Takes the last value off the stack and makes it a global, which scripts cannot.
    pub(crate) fn set_global(&mut self, name: &CStr) {
        assert!(self.top() > 0, "no value");
        // SAFETY: there is a value, and the table may be written meanwhile.
        unsafe {
            let was_frozen = ffi::lua_getreadonly(self.0, ffi::LUA_GLOBALSINDEX);
            ffi::lua_setreadonly(self.0, ffi::LUA_GLOBALSINDEX, 0);
            ffi::lua_rawsetfield(self.0, ffi::LUA_GLOBALSINDEX, name.as_ptr());
            ffi::lua_setreadonly(self.0, ffi::LUA_GLOBALSINDEX, was_frozen);
        }
    }

    /// Takes the last value off the stack, and keeps it.
    pub(crate) fn keep(&mut self) -> Kept {
        assert!(self.top() > 0, "no value");
        // SAFETY: there is a value.
        let kept = Kept(unsafe { ffi::lua_ref(self.0, -1) });
        self.truncate(self.top() - 1);
        kept
    }

    pub(crate) fn push_kept(&mut self, Kept(number): Kept) {
        // SAFETY: the registry is a table.
        unsafe { ffi::lua_rawgeti_(self.0, ffi::LUA_REGISTRYINDEX, number) };
    }

    /// Compiles code and pushes it as a function. Without a name it has no lines in errors.
    pub(crate) fn push_code(
        &mut self,
        name: Option<&CStr>,
        code: &[u8],
        optimizes: bool,
    ) -> Result<(), String> {
        let [looked_up, not_built_in] = [&LOOKED_UP[..], &NOT_BUILT_IN].map(|names| {
            names.iter().map(|name| name.as_ptr()).chain([ptr::null()]).collect::<Vec<_>>()
        });
        let mut options = ffi::lua_CompileOptions::default();
        options.mutableGlobals = looked_up.as_ptr();
        options.disabledBuiltins = not_built_in.as_ptr();
        (options.optimizationLevel, options.debugLevel) = (optimizes.into(), name.is_some().into());
        let code = &[PREAMBLE, code].concat();
        // SAFETY: the lists end in a null and outlive the call. Only what the compiler has made is
        // loaded, and both catch their own errors.
        let status = unsafe {
            let made = ffi::luau_compile(code, options);
            let name = name.unwrap_or(c"=").as_ptr();
            ffi::luau_load(self.0, name, made.as_ptr().cast(), made.len(), 0)
        };
        if status == ffi::LUA_OK {
            return Ok(());
        }
        let why = if let Value::Text(why) = self.last() { why } else { b"" };
        let why = String::from_utf8_lossy(why).into_owned();
        self.truncate(self.top() - 1);
        Err(why)
    }

    /// The line at which the caller so many levels up stands, if it has lines.
    pub(crate) fn line(&self, level: u8) -> Option<u32> {
        // SAFETY: the struct is numbers and pointers, for which zeros will do.
        let line = unsafe {
            let mut about: ffi::lua_Debug = std::mem::zeroed();
            ffi::lua_getinfo(self.0, level.into(), c"l".as_ptr(), &raw mut about);
            about.currentline
        };
        u32::try_from(line).ok().filter(|line| *line > 0)
    }

    /// Bytes that all values take, those that nobody needs any more included.
    pub(crate) fn memory_bytes(&self) -> usize {
        // SAFETY: a negative category means all.
        unsafe { ffi::lua_totalbytes(self.0, -1) }
    }

    /// Gives back what nobody needs any more.
    pub(crate) fn collect(&mut self) {
        // SAFETY: see the type; Luau runs no code of scripts for it.
        unsafe { ffi::lua_gc(self.0, ffi::LUA_GCCOLLECT, 0) };
    }

    fn index(&self, place: usize) -> Option<c_int> {
        (1..=self.top()).contains(&place).then_some(place as c_int)
    }

    fn table(&self, place: usize) -> c_int {
        assert!(matches!(self.at(place), Value::Table), "no table at {place}");
        place as c_int
    }
}
