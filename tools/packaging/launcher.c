// bin/streamdiff of the tarball and the wheel. It starts the program with the loader that is bundled with it.
//
// It maps the loader into this process and jumps to it, as the kernel would. An execve of the loader would change the
// process name, the command line and /proc/self/exe, by which the server finds the path of its next binary.
// It uses no C library, whose thread state would remain in the process. Nothing relocates it, so no static data may
// contain a pointer.

#include <elf.h>
#include <fcntl.h>
#include <linux/limits.h>
#include <stdbool.h>
#include <stddef.h>
#include <sys/mman.h>
#include <sys/syscall.h>

#include "hidden_variables.h"

enum { MAX_LINKS = 40, MAX_SEGMENTS = 32, CANNOT_START = 127 };

// The loader and the program keep pointers to these.
static char directory[PATH_MAX], loader_path[PATH_MAX], program_path[PATH_MAX];

// An arm64 kernel has pages of 4, 16 or 64 KiB.
static long page_size;

// Each architecture defines the following, and nothing else depends on it:
// - `_start` calls `launch` with the stack that the kernel has prepared.
// - `system_call` returns the negated error number on failure.
// - `enter` jumps to an entry point on a new stack. It clears the register that may name a function to call at exit.
#if defined(__x86_64__)

#define MACHINE EM_X86_64
#define LOADER_NAME "ld-linux-x86-64.so.2"

__asm__(".text; .globl _start; _start: xor %ebp, %ebp; mov %rsp, %rdi; and $-16, %rsp; call launch");

static long system_call(long number, long a, long b, long c, long d, long e, long f) {
  register long r10 __asm__("r10") = d, r8 __asm__("r8") = e, r9 __asm__("r9") = f;
  __asm__ volatile("syscall" : "+a"(number) : "D"(a), "S"(b), "d"(c), "r"(r10), "r"(r8), "r"(r9) : "rcx", "r11", "memory");
  return number;
}

static _Noreturn void enter(long entry, char **stack) {
  __asm__ volatile("mov %0, %%rsp; jmp *%1" : : "r"(stack), "r"(entry), "d"(0) : "memory");
  __builtin_unreachable();
}

#elif defined(__aarch64__)

#define MACHINE EM_AARCH64
#define LOADER_NAME "ld-linux-aarch64.so.1"

__asm__(".text; .balign 4; .globl _start; _start: mov x29, xzr; mov x0, sp; bl launch");

static long system_call(long number, long a, long b, long c, long d, long e, long f) {
  register long x0 __asm__("x0") = a, x1 __asm__("x1") = b, x2 __asm__("x2") = c, x3 __asm__("x3") = d;
  register long x4 __asm__("x4") = e, x5 __asm__("x5") = f, x8 __asm__("x8") = number;
  __asm__ volatile("svc 0" : "+r"(x0) : "r"(x1), "r"(x2), "r"(x3), "r"(x4), "r"(x5), "r"(x8) : "memory");
  return x0;
}

static _Noreturn void enter(long entry, char **stack) {
  __asm__ volatile("mov sp, %0; mov x0, xzr; br %1" : : "r"(stack), "r"(entry) : "x0", "memory");
  __builtin_unreachable();
}

#else
#error "the launcher supports only x86-64 and arm64"
#endif

static size_t length(const char *text) {
  size_t count = 0;
  while (text[count]) count++;
  return count;
}

static void complain(const char *text) { system_call(SYS_write, 2, (long)text, length(text), 0, 0, 0); }

static _Noreturn void fail(const char *before, const char *path, const char *after) {
  complain("streamdiff: ");
  complain(before);
  complain(path);
  complain(after);
  complain("\n");
  for (;;) system_call(SYS_exit_group, CANNOT_START, 0, 0, 0, 0, 0);
}

static void append(char path[PATH_MAX], const char *text) {
  size_t end = length(path);
  if (end + length(text) >= PATH_MAX) fail("the path ", path, " is too long");
  while ((path[end++] = *text++)) {}
}

static bool read_link(const char *path, char target[PATH_MAX]) {
  long count = system_call(SYS_readlinkat, AT_FDCWD, (long)path, (long)target, PATH_MAX - 1, 0, 0);
  if (count > 0) target[count] = 0;
  return count > 0;
}

// Replaces the symbolic links in an absolute path by their targets.
static void resolve_links(char path[PATH_MAX]) {
  char target[PATH_MAX];
  for (size_t slash = 0, links = 0; path[slash];) {
    size_t end = slash + 1;
    while (path[end] && path[end] != '/') end++;
    char separator = path[end];
    path[end] = 0;
    bool is_link = read_link(path, target);
    path[end] = separator;
    if (!is_link) {
      slash = end;
      continue;
    }
    if (++links > MAX_LINKS) fail("the path ", path, " has too many symbolic links");
    append(target, path + end);
    if (target[0] == '/') path[slash = 0] = 0;
    else path[slash + 1] = 0;
    append(path, target);
  }
}

// The result contains no symbolic link, so libraries that are loaded later come from this build even if a link is switched.
static void find_directory(const char *executed, bool is_privileged) {
  if (!read_link("/proc/self/exe", directory)) {
    // The caller could have redirected the path since the kernel opened it.
    if (is_privileged) fail("a privileged process needs ", "/proc", " to find its libraries");
    if (executed[0] != '/') {
      if (system_call(SYS_getcwd, (long)directory, PATH_MAX, 0, 0, 0, 0) < 0 || directory[0] != '/')
        fail("cannot find the directory of ", executed, "");
      append(directory, "/");
    }
    append(directory, executed);
    resolve_links(directory);
  }
  size_t slash = length(directory);
  while (slash > 0 && directory[slash] != '/') slash--;
  directory[slash] = 0;
  // The wheel uses libexec, because `pip install --target` drops a directory named lib.
  append(directory, "/../libexec/streamdiff");
  if (system_call(SYS_faccessat, AT_FDCWD, (long)directory, F_OK, 0, 0, 0) == 0) return;
  directory[slash] = 0;
  append(directory, "/../lib/streamdiff");
}

static long page_start(long address) { return address & -page_size; }
static long page_end(long address) { return page_start(address + page_size - 1); }

static long map(long address, long size, int protection, int flags, long file, long offset) {
  long result = system_call(SYS_mmap, address, size, protection, MAP_PRIVATE | flags, file, offset);
  if (result < 0) fail("cannot map ", loader_path, " into memory");
  return result;
}

static void map_segment(const Elf64_Phdr *segment, long base, long file) {
  int protection = (segment->p_flags & PF_R ? PROT_READ : 0) | (segment->p_flags & PF_W ? PROT_WRITE : 0) |
                   (segment->p_flags & PF_X ? PROT_EXEC : 0);
  long start = base + segment->p_vaddr, data_end = start + segment->p_filesz, end = start + segment->p_memsz;
  map(page_start(start), data_end - page_start(start), protection, MAP_FIXED, file, page_start(segment->p_offset));
  if (end == data_end) return;
  for (long address = data_end; address < page_end(data_end); address++) *(volatile char *)address = 0;
  if (end > page_end(data_end))
    map(page_end(data_end), end - page_end(data_end), protection, MAP_FIXED | MAP_ANONYMOUS, -1, 0);
}

// Returns the loader's header, which is at the start of its mapping.
static const Elf64_Ehdr *map_loader(void) {
  long file = system_call(SYS_openat, AT_FDCWD, (long)loader_path, O_RDONLY, 0, 0, 0);
  if (file < 0) fail("cannot open ", loader_path, "; link to the program instead of copying it away from its libraries");
  static struct {
    Elf64_Ehdr header;
    Elf64_Phdr segments[MAX_SEGMENTS];
  } elf;
  bool is_valid = system_call(SYS_read, file, (long)&elf, sizeof elf, 0, 0, 0) == sizeof elf && elf.header.e_type == ET_DYN &&
                  elf.header.e_machine == MACHINE && elf.header.e_phoff == sizeof elf.header &&
                  elf.header.e_phnum <= MAX_SEGMENTS;
  unsigned long size = 0, file_size = system_call(SYS_lseek, file, 0, SEEK_END, 0, 0, 0);
  for (const Elf64_Phdr *segment = elf.segments; is_valid && segment < elf.segments + elf.header.e_phnum; segment++) {
    if (segment->p_type != PT_LOAD) continue;
    size = segment->p_vaddr + segment->p_memsz;  // ELF sorts these segments by address.
    is_valid = segment->p_offset + segment->p_filesz <= file_size;
  }
  if (!is_valid) fail("", loader_path, " is damaged; install the program again");

  long base = map(0, size, PROT_NONE, MAP_ANONYMOUS, -1, 0);
  for (int index = 0; index < elf.header.e_phnum; index++)
    if (elf.segments[index].p_type == PT_LOAD) map_segment(&elf.segments[index], base, file);
  system_call(SYS_close, file, 0, 0, 0, 0, 0);
  return (const Elf64_Ehdr *)base;
}

static Elf64_auxv_t *auxiliary(Elf64_auxv_t *entry, unsigned long type) {
  for (; entry->a_type != type; entry++)
    if (entry->a_type == AT_NULL) fail("the kernel's auxiliary vector is incomplete", "", "");
  return entry;
}

// The stack holds the number of arguments, and then the arguments, the environment and the auxiliary vector.
__attribute__((used)) static _Noreturn void launch(long *stack) {
  long count = stack[0];
  char **arguments = (char **)stack + 1, **environment = arguments + count + 1, **variable = environment;
  while (*variable) variable++;
  Elf64_auxv_t *vector = (Elf64_auxv_t *)(variable + 1);
  char **end = (char **)(auxiliary(vector, AT_NULL) + 1);
  char *executed = (char *)auxiliary(vector, AT_EXECFN)->a_un.a_val;
  // File capabilities set this, and so may a transition of SELinux or AppArmor. The loader then cleans the environment
  // itself, and does not expand $ORIGIN.
  bool is_privileged = auxiliary(vector, AT_SECURE)->a_un.a_val;
  page_size = auxiliary(vector, AT_PAGESZ)->a_un.a_val;

  find_directory(executed, is_privileged);
  append(loader_path, directory);
  append(loader_path, "/" LOADER_NAME);
  append(program_path, directory);
  append(program_path, "/streamdiff");
  if (!is_privileged) rename_loader_variables(environment, VISIBLE, HIDDEN);

  const Elf64_Ehdr *loader = map_loader();
  long entry = (long)loader + loader->e_entry;
  auxiliary(vector, AT_ENTRY)->a_un.a_val = entry;
  auxiliary(vector, AT_PHDR)->a_un.a_val = (long)loader + loader->e_phoff;
  auxiliary(vector, AT_PHNUM)->a_un.a_val = loader->e_phnum;

  enum { ADDED_WORDS = 9 };
  char *new_stack[ADDED_WORDS + (end - arguments)] __attribute__((aligned(16)));
  char **word = new_stack + 1;
  *word++ = loader_path;
  *word++ = "--inhibit-cache";
  *word++ = "--library-path";
  // The loader would split the directory's own name at a colon.
  *word++ = is_privileged ? directory : "$ORIGIN";
  *word++ = "--argv0";
  *word++ = count > 0 ? arguments[0] : executed;
  *word++ = program_path;
  for (long index = 1; index < count; index++) *word++ = arguments[index];
  new_stack[0] = (char *)(word - new_stack - 1);
  for (char **rest = arguments + count; rest < end; rest++) *word++ = *rest;

  enter(entry, new_stack);
}
