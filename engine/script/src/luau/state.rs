//! A Luau state with its memory-limiting allocator, and its callbacks into Rust.

#![expect(unsafe_code, reason = "Luau is a library in C++")]

use std::alloc::{self, Layout};
use std::cell::Cell;
use std::ffi::{CStr, c_int, c_void};
use std::ptr::{self, NonNull};

use mlua_sys as ffi;

use super::stack::{Stack, Value};
use crate::MemoryLimit;

/// The default memory limit for the live values and compiled scripts of one VM, in bytes.
pub const MEMORY_BYTES_MAX: usize = piccolo_resp::reply::SCRIPT_REPLY_BYTES_MAX;
/// The most heap of function libraries that the memory limits do not count. Compiled code takes
/// about five times the size of its source.
const EXEMPT_BYTES_MAX: usize = 128 << 20;
/// While a larger allocation exists, every instruction counts as a step: one instruction on a long
/// string takes milliseconds.
const SMALL_ALLOCATION_BYTES_MAX: usize = 128 << 10;
/// Steps (calls, returns and loop iterations) between two timeout checks. A short script is never
/// checked, and one step may take milliseconds.
pub(crate) const STEPS_PER_ABORT_CHECK: c_int = 16;
/// Maximum number of arguments of a native function. Luau raises an error at a million values in
/// one call.
const ARGUMENTS_MAX: usize = 500_000;
/// The result of a native call that makes `raise.c` suspend the Lua thread.
const SUSPEND: c_int = -2;

/// The alignment of every allocation for Luau: what `malloc` would give.
const ALIGNMENT: usize = 16;

unsafe extern "C-unwind" {
    /// In `raise.c`: calls a native function, then raises its error or suspends the thread.
    fn piccolo_call(thread: *mut ffi::lua_State) -> c_int;
    /// In `raise.c`: calls a native function again after it has suspended its thread.
    fn piccolo_continue(thread: *mut ffi::lua_State, status: c_int) -> c_int;
    /// In `raise.c`: lets Rust rewrite the arguments, then calls a Luau library function.
    fn piccolo_adapt(thread: *mut ffi::lua_State) -> c_int;
    /// In `raise.c`: Luau's interrupt callback, which runs the abort check.
    fn piccolo_interrupt(thread: *mut ffi::lua_State, collector: c_int);
    /// In `raise.c`: Luau's single-step callback, which runs the abort check.
    fn piccolo_step(thread: *mut ffi::lua_State, about: *mut ffi::lua_Debug);
    safe fn piccolo_link_numbers();
}

/// The Rust side of a running script: native functions and the abort check.
pub(crate) trait Embedder {
    /// Runs the native function with this number. Returns how many of the top values are its
    /// results; `None` raises the top value as an error.
    fn call(&mut self, function: usize, stack: &mut Stack) -> Option<usize>;

    /// Whether to abort the script. Called every [`STEPS_PER_ABORT_CHECK`] steps. While a large
    /// allocation exists, every instruction is a step.
    fn must_abort(&mut self) -> bool;

    /// Whether the last call, which returned `None`, suspends the script instead of raising an
    /// error. It is repeated when the script is resumed.
    fn is_suspended(&self) -> bool;
}

/// One Luau VM: the stack of its main thread, and the context of its allocator and callbacks.
#[derive(Debug)]
pub(crate) struct State {
    stack: Stack,
    callback_context: NonNull<CallbackContext>,
}

/// The data shared with Luau's callbacks. `raise.c` reads the first four fields.
#[repr(C)]
struct CallbackContext {
    /// Runs a native function.
    call: unsafe extern "C" fn(*mut ffi::lua_State) -> c_int,
    /// The abort check: nonzero if the script must stop.
    must_end: unsafe extern "C" fn(*mut ffi::lua_State, c_int) -> c_int,
    /// Returns the Luau library function that the running adapter wraps.
    adapted: unsafe extern "C" fn(*mut ffi::lua_State) -> Option<ffi::lua_CFunction>,
    /// Steps until the next abort check. `raise.c` counts it down to 1.
    steps_until_abort_check: Cell<c_int>,
    /// Points to a `&mut dyn Embedder` while Lua code runs. Taken out while a callback runs.
    embedder: Cell<Option<NonNull<c_void>>>,
    allocated_bytes: Cell<usize>,
    /// The part of `allocated_bytes` that the memory limits do not count.
    exempt_bytes: Cell<usize>,
    memory_limit: Cell<MemoryLimit>,
    /// Set when the heap exceeds a memory limit; cleared when the next call starts.
    is_out_of_memory: Cell<bool>,
    /// The number of live allocations above `SMALL_ALLOCATION_BYTES_MAX`.
    large_allocation_count: Cell<usize>,
    /// Luau's callback table, while the state is alive.
    callbacks: Cell<Option<NonNull<ffi::lua_Callbacks>>>,
}

impl CallbackContext {
    fn counted_bytes(&self) -> usize {
        self.allocated_bytes.get().saturating_sub(self.exempt_bytes.get())
    }

    /// Tracks large allocations, and enables single-stepping while there is one.
    fn track_large_allocations(&self, old_bytes: usize, new_bytes: usize) {
        let [old, new] =
            [old_bytes, new_bytes].map(|bytes| usize::from(bytes > SMALL_ALLOCATION_BYTES_MAX));
        let blocks = self.large_allocation_count.get() + new - old;
        self.large_allocation_count.set(blocks);
        if let Some(callbacks) = self.callbacks.get() {
            // SAFETY: the state is alive, and Luau allows changing its callbacks while it runs.
            unsafe { (*callbacks.as_ptr()).debugstep = (blocks > 0).then_some(piccolo_step) };
        }
    }
}

// SAFETY: Luau has no thread-local state, and every pointer into a state is owned by that state.
unsafe impl Send for State {}

impl State {
    /// Creates a state with Luau's standard libraries.
    pub(crate) fn new() -> Self {
        piccolo_link_numbers();
        let (
            steps_until_abort_check,
            embedder,
            allocated_bytes,
            exempt_bytes,
            memory_limit,
            is_out_of_memory,
            large_allocation_count,
            callbacks,
        ) = Default::default();
        let control = Box::new(CallbackContext {
            call,
            must_end,
            adapted,
            steps_until_abort_check,
            embedder,
            allocated_bytes,
            exempt_bytes,
            memory_limit,
            is_out_of_memory,
            large_allocation_count,
            callbacks,
        });
        let callback_context = NonNull::from(Box::leak(control));
        // SAFETY: the control outlives the state, and fails no allocation while no script runs.
        unsafe {
            let thread = ffi::lua_newstate(allocate, callback_context.as_ptr().cast());
            let callbacks = ffi::lua_callbacks(thread);
            (*callbacks).userdata = callback_context.as_ptr().cast();
            (*callbacks).interrupt = Some(piccolo_interrupt);
            callback_context.as_ref().callbacks.set(NonNull::new(callbacks));
            ffi::lua_singlestep(thread, 1);
            ffi::luaL_openlibs(thread);
            Self { stack: Stack::of(thread), callback_context }
        }
    }

    pub(crate) fn stack(&mut self) -> &mut Stack {
        &mut self.stack
    }

    /// Pushes the native function that [`Embedder::call`] knows by this number.
    pub(crate) fn push_native_function(&mut self, number: usize) {
        self.stack.push(Value::Number(number as f64));
        // SAFETY: its one upvalue is on the stack.
        unsafe {
            let (thread, name) = (self.stack.thread(), ptr::null());
            ffi::lua_pushcclosurek(thread, piccolo_call, name, 1, Some(piccolo_continue));
        }
    }

    /// Wraps a Luau library function so that the native function with this number first rewrites
    /// its arguments. The wrapped function must not have upvalues or yield.
    pub(crate) fn wrap_with_adapter(&mut self, library: &CStr, name: &CStr, number: usize) {
        let (thread, top) = (self.stack.thread(), self.stack.top_index());
        // SAFETY: the globals are a table.
        unsafe { ffi::lua_rawgetfield(thread, ffi::LUA_GLOBALSINDEX, library.as_ptr()) };
        self.stack.push(Value::Number(number as f64));
        self.stack.push_table_field(top + 1, name);
        // SAFETY: the two upvalues are on the stack, above a table that is not frozen yet. Luau
        // copies the name.
        unsafe {
            assert!(
                ffi::lua_tocfunction(thread, -1).is_some(),
                "{name:?} is not a native function"
            );
            ffi::lua_pushcclosurek(thread, piccolo_adapt, name.as_ptr(), 2, None);
            ffi::lua_rawsetfield(thread, -2, name.as_ptr());
        }
        self.stack.truncate(top);
    }

    /// Sandboxes the state: makes the globals, and the tables that they hold, read-only.
    pub(crate) fn make_globals_read_only(&mut self) {
        // SAFETY: the state is alive.
        unsafe { ffi::luaL_sandbox_(self.stack.thread()) }
    }

    /// Calls the function at index 2 with the values above it, and the error handler at index 1.
    /// The result replaces the function; after an error, which returns false, the handler's does.
    pub(crate) fn call(&mut self, mut embedder: Option<&mut dyn Embedder>) -> bool {
        let arguments = self.argument_count();
        let control = self.callback_context();
        control.is_out_of_memory.set(false);
        control.steps_until_abort_check.set(STEPS_PER_ABORT_CHECK);
        control.embedder.set(embedder.as_mut().map(|embedder| NonNull::from(embedder).cast()));
        // SAFETY: the values are there, errors are caught here, and the embedder outlives the call.
        let status = unsafe { ffi::lua_pcall(self.stack.thread(), arguments, 1, 1) };
        control.embedder.set(None);
        status == ffi::LUA_OK
    }

    /// Starts a function like [`Self::call`], or continues it. Returns `None` if it is suspended,
    /// and else whether it has returned. After an error the state must be [reset](Self::reset).
    pub(crate) fn resume(&mut self, mut embedder: &mut dyn Embedder) -> Option<bool> {
        // SAFETY: the state is alive.
        let is_suspended = unsafe { ffi::lua_status(self.stack.thread()) } == ffi::LUA_YIELD;
        let arguments = if is_suspended { 0 } else { self.argument_count() };
        let control = self.callback_context();
        control.is_out_of_memory.set(false);
        control.steps_until_abort_check.set(STEPS_PER_ABORT_CHECK);
        control.embedder.set(Some(NonNull::from(&mut embedder).cast()));
        // SAFETY: errors are caught here, also that of a thread with nothing to run, and the
        // embedder outlives the call.
        let status = unsafe { ffi::lua_resume_(self.stack.thread(), ptr::null_mut(), arguments) };
        control.embedder.set(None);
        (status != ffi::LUA_YIELD).then_some(status == ffi::LUA_OK)
    }

    /// Discards a function that is suspended or has failed, and empties the stack.
    pub(crate) fn reset(&mut self) {
        // SAFETY: the thread is not running.
        unsafe { ffi::lua_resetthread(self.stack.thread()) }
    }

    pub(crate) fn memory_limit(&self) -> MemoryLimit {
        self.callback_context().memory_limit.get()
    }

    pub(crate) fn set_memory_limit(&mut self, limit: MemoryLimit) {
        self.callback_context().memory_limit.set(limit);
    }

    /// Whether the last call exceeded the memory limit.
    pub(crate) fn is_out_of_memory(&self) -> bool {
        self.callback_context().is_out_of_memory.get()
    }

    /// Bytes that the state has allocated.
    pub(crate) fn allocated_bytes(&self) -> usize {
        self.callback_context().allocated_bytes.get()
    }

    /// The allocated bytes that count toward the memory limits.
    pub(crate) fn counted_bytes(&self) -> usize {
        self.callback_context().counted_bytes()
    }

    /// Exempts the memory that function libraries now take from the limits.
    pub(crate) fn exempt_libraries(&mut self) {
        // Luau's count omits the unused parts of its blocks and pages.
        let bytes = self.stack.library_bytes() / 4 * 5;
        self.callback_context().exempt_bytes.set(bytes.min(EXEMPT_BYTES_MAX));
    }

    /// The number of values above the error handler and the function.
    fn argument_count(&self) -> c_int {
        let values = self.stack.top_index();
        assert!(values >= 2, "expected an error handler and a function");
        (values - 2) as c_int
    }

    fn callback_context(&self) -> &CallbackContext {
        // SAFETY: the control lives until `self` is dropped, and is never borrowed mutably.
        unsafe { self.callback_context.as_ref() }
    }
}

impl Drop for State {
    fn drop(&mut self) {
        self.callback_context().callbacks.set(None);
        // SAFETY: neither is used again, and the control came from a box.
        let control = unsafe {
            ffi::lua_close(self.stack.thread());
            Box::from_raw(self.callback_context.as_ptr())
        };
        debug_assert_eq!(control.allocated_bytes.get(), 0, "the Lua state leaked memory");
    }
}

/// Borrows the [`Embedder`] of a thread's state, unless it is already borrowed.
unsafe fn with_embedder<R>(
    thread: *mut ffi::lua_State,
    use_it: impl FnOnce(&mut dyn Embedder, &CallbackContext) -> R,
) -> Option<R> {
    // SAFETY: `State::new` stored the control there.
    let control = unsafe { &*(*ffi::lua_callbacks(thread)).userdata.cast::<CallbackContext>() };
    let embedder = control.embedder.take()?;
    // SAFETY: `State::call` has not returned, and the only pointer to its embedder is taken.
    let result = use_it(unsafe { *embedder.cast::<&mut dyn Embedder>().as_mut() }, control);
    control.embedder.set(Some(embedder));
    Some(result)
}

/// The callback for a native function: runs it in the embedder, and returns its result count, or -1
/// to raise the top value. An error forces an abort check. Without an embedder it returns 0.
unsafe extern "C" fn call(thread: *mut ffi::lua_State) -> c_int {
    let run = |embedder: &mut dyn Embedder, control: &CallbackContext| {
        // SAFETY: the thread is blocked in this call, the embedder is taken out, and each native
        // function has its number as an upvalue.
        let (mut stack, function) =
            unsafe { (Stack::of(thread), ffi::lua_tonumber(thread, ffi::lua_upvalueindex(1))) };
        if stack.top_index() > ARGUMENTS_MAX {
            stack.truncate(0);
            stack.push(Value::Text(b"too many arguments"));
            return -1;
        }
        let results = embedder.call(function as usize, &mut stack);
        assert!(results.unwrap_or(1) <= stack.top_index(), "more results than values on the stack");
        if results.is_none() && embedder.is_suspended() && stack.can_suspend() {
            return SUSPEND;
        }
        if results.is_none() {
            // Check at once: the error may be an abort, which the script must not catch.
            control.steps_until_abort_check.set(0);
        }
        results.map_or(-1, |results| results as c_int)
    };
    // SAFETY: Luau calls this with a thread of the state.
    unsafe { with_embedder(thread, run) }.unwrap_or(0)
}

/// The Luau library function that the running adapter wraps.
unsafe extern "C" fn adapted(thread: *mut ffi::lua_State) -> Option<ffi::lua_CFunction> {
    // SAFETY: a closure from `State::wrap_with_adapter` is running, whose second upvalue is the
    // function.
    unsafe { ffi::lua_tocfunction(thread, ffi::lua_upvalueindex(2)) }
}

/// The abort check: nonzero if the script is out of memory or the embedder aborts it. First
/// collects garbage if the heap is large and `may_collect`. Also schedules the next check.
unsafe extern "C" fn must_end(thread: *mut ffi::lua_State, may_collect: c_int) -> c_int {
    let check = |embedder: &mut dyn Embedder, control: &CallbackContext| {
        let limit = control.memory_limit.get();
        if control.counted_bytes() > limit.gc_threshold_bytes()
            && may_collect != 0
            && !control.is_out_of_memory.get()
        {
            // SAFETY: the thread is blocked in this call, and the embedder is taken out.
            unsafe { Stack::of(thread) }.collect_garbage();
            control.is_out_of_memory.set(control.counted_bytes() > limit.bytes());
        }
        let must_end = control.is_out_of_memory.get() || embedder.must_abort();
        let is_urgent = must_end || control.counted_bytes() > limit.gc_threshold_bytes();
        control.steps_until_abort_check.set(if is_urgent { 0 } else { STEPS_PER_ABORT_CHECK });
        must_end
    };
    // SAFETY: Luau calls this with a thread of the state.
    unsafe { with_embedder(thread, check) }.unwrap_or(false).into()
}

/// Luau's allocator. Beyond the limit, allocations by Lua code fail. Those by Rust succeed, and the
/// script is aborted when it resumes.
unsafe extern "C" fn allocate(
    control: *mut c_void,
    block: *mut c_void,
    old_bytes: usize,
    new_bytes: usize,
) -> *mut c_void {
    // SAFETY: this is the pointer that `State::new` passed to Luau.
    let control = unsafe { &*control.cast::<CallbackContext>() };
    let layout = |bytes| Layout::from_size_align(bytes, ALIGNMENT);
    let (Ok(old), Ok(new)) = (layout(old_bytes), layout(new_bytes)) else { return ptr::null_mut() };
    let bytes = control.allocated_bytes.get() - old_bytes + new_bytes;
    let counted_bytes = bytes.saturating_sub(control.exempt_bytes.get());
    let limit = control.memory_limit.get();
    if counted_bytes > limit.gc_threshold_bytes() {
        control.steps_until_abort_check.set(0);
    }
    if counted_bytes > limit.heap_bytes_max() && new_bytes > old_bytes {
        control.is_out_of_memory.set(true);
        if control.embedder.get().is_some() {
            return ptr::null_mut();
        }
    }
    control.allocated_bytes.set(bytes);
    control.track_large_allocations(old_bytes, new_bytes);
    // SAFETY: Luau passes the size with which it allocated the block, and zero for no block.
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
