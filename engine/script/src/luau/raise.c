/* An error of Luau is an exception of C++, and one that passes a frame of Rust ends a program that
 * aborts on panics. So Luau calls these, they call Rust, and they raise once that has returned. */

typedef struct lua_State lua_State;
typedef int (*lua_CFunction)(lua_State *);

/* How `CallbackContext` in state.rs begins. */
struct entries {
    int (*call)(lua_State *);
    int (*must_end)(lua_State *, int may_collect);
    lua_CFunction (*adapted)(lua_State *);
    int steps_until_abort_check;
};

/* How Luau's own struct begins. */
struct lua_Callbacks {
    struct entries *userdata;
};

struct lua_Callbacks *lua_callbacks(lua_State *);
void lua_rawcheckstack(lua_State *, int);
void lua_pushnil(lua_State *);
void lua_error(lua_State *);
int lua_yield(lua_State *, int);

/* `SUSPEND` in state.rs. */
enum { SUSPEND = -2 };

int piccolo_call(lua_State *state) {
    int results = lua_callbacks(state)->userdata->call(state);
    if (results == SUSPEND) {
        return lua_yield(state, 0);
    }
    if (results < 0) {
        lua_error(state);
    }
    return results;
}

/* A function that has suspended its thread is called again, with the same arguments. */
int piccolo_continue(lua_State *state, int status) {
    (void)status;
    return piccolo_call(state);
}

/* Rust rewrites the arguments, then the function of Luau runs in the same frame. */
int piccolo_adapt(lua_State *state) {
    piccolo_call(state);
    return lua_callbacks(state)->userdata->adapted(state)(state);
}

static inline void end_if_due(lua_State *state, int may_collect) {
    struct entries *entries = lua_callbacks(state)->userdata;
    if (entries->steps_until_abort_check > 1) {
        entries->steps_until_abort_check--;
    } else if (entries->must_end(state, may_collect)) {
        lua_rawcheckstack(state, 1);
        lua_pushnil(state);
        lua_error(state);
    }
}

void piccolo_interrupt(lua_State *state, int collector) {
    if (collector < 0) {
        end_if_due(state, 1);
    }
}

/* Luau narrows the frame for this call: a collection might shrink the stack below its true end. */
void piccolo_step(lua_State *state, void *about) {
    (void)about;
    end_if_due(state, 0);
}
