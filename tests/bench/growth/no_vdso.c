// Valgrind unmaps the vDSO, but since Linux 6.4 rustix gets its address from the kernel, and
// crashes when it reads there. With an empty page at that address, rustix uses system calls.

#include <elf.h>
#include <sys/mman.h>
#include <sys/prctl.h>

#ifndef PR_GET_AUXV
#define PR_GET_AUXV 0x41555856
#endif

__attribute__((constructor)) static void map_empty_page(void) {
    Elf64_auxv_t entries[128] = {0};
    prctl(PR_GET_AUXV, entries, sizeof entries, 0L, 0L);
    for (Elf64_auxv_t *entry = entries; entry->a_type != AT_NULL; entry++) {
        // The address is only a hint, so a vDSO that exists stays.
        if (entry->a_type == AT_SYSINFO_EHDR) {
            mmap((void *)entry->a_un.a_val, 1, PROT_READ, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
        }
    }
}
