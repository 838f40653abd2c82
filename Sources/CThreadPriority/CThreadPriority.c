// libdispatch asks for a higher priority for some of its threads, and writes to the system log if the user may not have it.
// Nothing depends on that priority. LIBDISPATCH_LOG=NO would also hide real errors, and every command would inherit it.

#include <errno.h>
#include <sys/syscall.h>
#include <unistd.h>

// As setpriority(2), except that a thread which may not raise its own priority keeps it without an error.
__attribute__((visibility("default"))) int setpriority(int which, unsigned who, int priority) {
  int result = (int)syscall(SYS_setpriority, which, who, priority);
  return result != 0 && errno == EACCES && who == 0 ? 0 : result;
}
