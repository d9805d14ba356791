//! One Luau with its memory, and the ways from it back into Rust.

#![expect(unsafe_code, reason = "Luau is a library in C++")]

use std::alloc::{self, Layout};
use std::cell::Cell;
use std::ffi::{CStr, c_int, c_void};
use std::ptr::{self, NonNull};

use mlua_sys as ffi;

use super::stack::{Stack, Value};

/// Bytes that the values and the compiled scripts of one machine may need.
pub const MEMORY_BYTES_MAX: usize = 64 << 20;
/// Bytes at which garbage is collected, to see what is needed.
const COLLECTED_BYTES: usize = MEMORY_BYTES_MAX / 4 * 5;
/// Bytes with garbage at most: Luau cannot collect amid an allocation.
pub(crate) const HEAP_BYTES_MAX: usize = 2 * MEMORY_BYTES_MAX;
/// While a block is longer, each instruction is a step: one on a long string takes milliseconds.
const SHORT_BYTES_MAX: usize = 128 << 10;
/// Calls, returns and rounds of loops between two questions whether time is up. A short script
/// never asks, and one step may take milliseconds.
pub(crate) const STEPS_PER_LOOK: c_int = 16;
/// Arguments of a function in Rust at most. Luau raises an error at a million values of one call.
const ARGUMENTS_MAX: usize = 500_000;
/// What `malloc` would give.
const ALIGNMENT: usize = 16;

unsafe extern "C-unwind" {
    fn piccolo_call(thread: *mut ffi::lua_State) -> c_int;
    fn piccolo_adapt(thread: *mut ffi::lua_State) -> c_int;
    fn piccolo_interrupt(thread: *mut ffi::lua_State, collector: c_int);
    fn piccolo_step(thread: *mut ffi::lua_State, about: *mut ffi::lua_Debug);
    safe fn piccolo_link_numbers();
}

/// Whom code that runs comes back to.
pub(crate) trait Guest {
    /// Runs the function of this number on the arguments. Returns how many of the last values are
    /// its results; `None` raises the last value.
    fn call(&mut self, function: usize, stack: &mut Stack) -> Option<usize>;

    /// Asked every [`STEPS_PER_LOOK`] steps; beside long values each instruction is one.
    fn must_end(&mut self) -> bool;
}

/// One Luau.
#[derive(Debug)]
pub(crate) struct State {
    stack: Stack,
    control: NonNull<Control>,
}

/// What the functions that Luau calls have to know. `raise.c` reads the first four fields.
#[repr(C)]
struct Control {
    call: unsafe extern "C" fn(*mut ffi::lua_State) -> c_int,
    must_end: unsafe extern "C" fn(*mut ffi::lua_State, c_int) -> c_int,
    adapted: unsafe extern "C" fn(*mut ffi::lua_State) -> Option<ffi::lua_CFunction>,
    /// Until `must_end` is called. `raise.c` counts it down to 1.
    steps_left: Cell<c_int>,
    /// Points to a `&mut dyn Guest` while code in Lua runs, and is taken out while the guest does.
    guest: Cell<Option<NonNull<c_void>>>,
    bytes: Cell<usize>,
    is_starved: Cell<bool>,
    long_blocks: Cell<usize>,
    /// Those of the state, while it lives.
    callbacks: Cell<Option<NonNull<ffi::lua_Callbacks>>>,
}

impl Control {
    /// Has each instruction be a step for as long as there is a long block.
    fn count_long(&self, old_bytes: usize, new_bytes: usize) {
        let [old, new] = [old_bytes, new_bytes].map(|bytes| usize::from(bytes > SHORT_BYTES_MAX));
        let blocks = self.long_blocks.get() + new - old;
        self.long_blocks.set(blocks);
        if let Some(callbacks) = self.callbacks.get() {
            // SAFETY: the state lives, and Luau lets its callbacks be changed while it runs.
            unsafe { (*callbacks.as_ptr()).debugstep = (blocks > 0).then_some(piccolo_step) };
        }
    }
}

// SAFETY: Luau keeps nothing per thread, and all that points into a state lies in it.
unsafe impl Send for State {}

impl State {
    /// One with the libraries of Luau.
    pub(crate) fn new() -> Self {
        piccolo_link_numbers();
        let (steps_left, guest, bytes, is_starved, long_blocks, callbacks) = Default::default();
        let control = Box::new(Control {
            call,
            must_end,
            adapted,
            steps_left,
            guest,
            bytes,
            is_starved,
            long_blocks,
            callbacks,
        });
        let control = NonNull::from(Box::leak(control));
        // SAFETY: the control outlives the state, and refuses no memory while it has no guest.
        unsafe {
            let thread = ffi::lua_newstate(allocate, control.as_ptr().cast());
            let callbacks = ffi::lua_callbacks(thread);
            (*callbacks).userdata = control.as_ptr().cast();
            (*callbacks).interrupt = Some(piccolo_interrupt);
            control.as_ref().callbacks.set(NonNull::new(callbacks));
            ffi::lua_singlestep(thread, 1);
            ffi::luaL_openlibs(thread);
            Self { stack: Stack::of(thread), control }
        }
    }

    pub(crate) fn stack(&mut self) -> &mut Stack {
        &mut self.stack
    }

    /// Pushes the function that a guest knows by this number.
    pub(crate) fn push_function(&mut self, number: usize) {
        self.stack.push(Value::Number(number as f64));
        // SAFETY: its one upvalue lies on the stack.
        unsafe { ffi::lua_pushcclosure(self.stack.thread(), piccolo_call, 1) }
    }

    /// Has the guest's function of this number rewrite the arguments of a function of Luau, which
    /// must not have upvalues or yield.
    pub(crate) fn adapt(&mut self, library: &CStr, name: &CStr, number: usize) {
        let (thread, top) = (self.stack.thread(), self.stack.top());
        // SAFETY: the globals are a table.
        unsafe { ffi::lua_rawgetfield(thread, ffi::LUA_GLOBALSINDEX, library.as_ptr()) };
        self.stack.push(Value::Number(number as f64));
        self.stack.push_field(top + 1, name);
        // SAFETY: the two upvalues lie on the stack, above a table that is not frozen yet. Luau
        // copies the name.
        unsafe {
            assert!(ffi::lua_tocfunction(thread, -1).is_some(), "{name:?} is no native function");
            ffi::lua_pushcclosurek(thread, piccolo_adapt, name.as_ptr(), 2, None);
            ffi::lua_rawsetfield(thread, -2, name.as_ptr());
        }
        self.stack.truncate(top);
    }

    /// From now on no code changes a global, or a table that is one.
    pub(crate) fn freeze(&mut self) {
        // SAFETY: the state lives.
        unsafe { ffi::luaL_sandbox_(self.stack.thread()) }
    }

    /// Calls the second of the two values on the stack. Its result takes its place; or else false
    /// is returned, and there lies what the first value has made of the error.
    pub(crate) fn call(&mut self, mut guest: Option<&mut dyn Guest>) -> bool {
        assert_eq!(self.stack.top(), 2, "a handler of errors, and a function");
        let control = self.control();
        control.is_starved.set(false);
        control.steps_left.set(STEPS_PER_LOOK);
        control.guest.set(guest.as_mut().map(|guest| NonNull::from(guest).cast()));
        // SAFETY: both values are there, errors end here, and the guest outlives the call.
        let status = unsafe { ffi::lua_pcall(self.stack.thread(), 0, 1, 1) };
        control.guest.set(None);
        status == ffi::LUA_OK
    }

    /// Whether the last call wanted more memory than it may have.
    pub(crate) fn is_starved(&self) -> bool {
        self.control().is_starved.get()
    }

    /// Bytes that it has of the allocator.
    pub(crate) fn bytes(&self) -> usize {
        self.control().bytes.get()
    }

    fn control(&self) -> &Control {
        // SAFETY: it lives until this is dropped, and is only ever shared.
        unsafe { self.control.as_ref() }
    }
}

impl Drop for State {
    fn drop(&mut self) {
        self.control().callbacks.set(None);
        // SAFETY: neither is used again, and the control came from a box.
        let control = unsafe {
            ffi::lua_close(self.stack.thread());
            Box::from_raw(self.control.as_ptr())
        };
        debug_assert_eq!(control.bytes.get(), 0, "all is given back");
    }
}

/// Lends out the guest of a thread's state, unless it is lent already.
unsafe fn with_guest<R>(
    thread: *mut ffi::lua_State,
    use_it: impl FnOnce(&mut dyn Guest, &Control) -> R,
) -> Option<R> {
    // SAFETY: `State::new` has put it there.
    let control = unsafe { &*(*ffi::lua_callbacks(thread)).userdata.cast::<Control>() };
    let guest = control.guest.take()?;
    // SAFETY: `State::call` has not returned, and the only pointer to its guest is taken.
    let result = use_it(unsafe { *guest.cast::<&mut dyn Guest>().as_mut() }, control);
    control.guest.set(Some(guest));
    Some(result)
}

unsafe extern "C" fn call(thread: *mut ffi::lua_State) -> c_int {
    let run = |guest: &mut dyn Guest, control: &Control| {
        // SAFETY: the thread waits for this, the guest is taken out, and each function has its
        // number as an upvalue.
        let (mut stack, function) =
            unsafe { (Stack::of(thread), ffi::lua_tonumber(thread, ffi::lua_upvalueindex(1))) };
        if stack.top() > ARGUMENTS_MAX {
            stack.truncate(0);
            stack.push(Value::Text(b"too many arguments"));
            return -1;
        }
        let results = guest.call(function as usize, &mut stack);
        assert!(results.unwrap_or(1) <= stack.top(), "results that are not there");
        if results.is_none() {
            // The error may be the end of the run, which the script must not catch.
            control.steps_left.set(0);
        }
        results.map_or(-1, |results| results as c_int)
    };
    // SAFETY: Luau calls with a thread of the state.
    unsafe { with_guest(thread, run) }.unwrap_or(0)
}

unsafe extern "C" fn adapted(thread: *mut ffi::lua_State) -> Option<ffi::lua_CFunction> {
    // SAFETY: a closure of `State::adapt` runs, which has the function as its second upvalue.
    unsafe { ffi::lua_tocfunction(thread, ffi::lua_upvalueindex(2)) }
}

unsafe extern "C" fn must_end(thread: *mut ffi::lua_State, may_collect: c_int) -> c_int {
    let ask = |guest: &mut dyn Guest, control: &Control| {
        if control.bytes.get() > COLLECTED_BYTES && may_collect != 0 && !control.is_starved.get() {
            // SAFETY: the thread waits for this, and the guest is taken out.
            unsafe { Stack::of(thread) }.collect();
            control.is_starved.set(control.bytes.get() > MEMORY_BYTES_MAX);
        }
        let must_end = control.is_starved.get() || guest.must_end();
        let is_urgent = must_end || control.bytes.get() > COLLECTED_BYTES;
        control.steps_left.set(if is_urgent { 0 } else { STEPS_PER_LOOK });
        must_end
    };
    // SAFETY: Luau calls with a thread of the state.
    unsafe { with_guest(thread, ask) }.unwrap_or(false).into()
}

/// Beyond the limit code in Lua gets nothing. Rust does, and the script ends as it goes on.
unsafe extern "C" fn allocate(
    control: *mut c_void,
    block: *mut c_void,
    old_bytes: usize,
    new_bytes: usize,
) -> *mut c_void {
    // SAFETY: it is what `State::new` has given.
    let control = unsafe { &*control.cast::<Control>() };
    let layout = |bytes| Layout::from_size_align(bytes, ALIGNMENT);
    let (Ok(old), Ok(new)) = (layout(old_bytes), layout(new_bytes)) else { return ptr::null_mut() };
    let bytes = control.bytes.get() - old_bytes + new_bytes;
    if bytes > COLLECTED_BYTES {
        control.steps_left.set(0);
    }
    if bytes > HEAP_BYTES_MAX && new_bytes > old_bytes {
        control.is_starved.set(true);
        if control.guest.get().is_some() {
            return ptr::null_mut();
        }
    }
    control.bytes.set(bytes);
    control.count_long(old_bytes, new_bytes);
    // SAFETY: Luau tells the size with which it got a block, and zero for none.
    let moved = unsafe {
        match (old_bytes, new_bytes) {
            (0, 0) => return ptr::null_mut(),
            (_, 0) => {
                alloc::dealloc(block.cast(), old);
                return ptr::null_mut();
            }
            (0, _) => alloc::alloc(new),
            _ => alloc::realloc(block.cast(), old, new_bytes),
        }
    };
    if moved.is_null() { alloc::handle_alloc_error(new) } else { moved.cast() }
}
