// Luau writes every number that becomes a string with `luai_num2str`, in as many digits as it
// needs. Lua 5.1 writes 14. This file defines both functions of Luau's `lnumprint.cpp`, so the
// linker leaves that object out. If Luau adds a third, linking fails with duplicate symbols.

#include <charconv>
#include <cmath>
#include <cstdint>
#include <cstdio>

// Luau's buffers have 48 bytes for a number, and 30 for an integer.
static constexpr int BUFFER_BYTES = 30;

// Each returns the end of what it has written.
char *luai_int2str(char *buffer, int64_t integer) {
    char *end = std::to_chars(buffer, buffer + BUFFER_BYTES - 1, integer).ptr;
    *end = 0;
    return end;
}

char *luai_num2str(char *buffer, double number) {
    bool is_short = std::fabs(number) < 1e14 && !(number == 0 && std::signbit(number));
    if (is_short && number == static_cast<double>(static_cast<int64_t>(number))) {
        return luai_int2str(buffer, static_cast<int64_t>(number));
    }
    return buffer + std::snprintf(buffer, BUFFER_BYTES, "%.14g", number);
}

// Rust calls this, so that the linker takes this object before it reaches Luau's archive.
extern "C" void piccolo_link_numbers() {}
