// The Swift runtime of the cross compiler calls these functions of glibc 2.38, which Debian 12 lacks. The C23 variants
// differ only in accepting the prefix 0b.

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#pragma GCC visibility push(hidden)

long __isoc23_strtol(const char *digits, char **rest, int radix) { return strtol(digits, rest, radix); }

long long __isoc23_strtoll(const char *digits, char **rest, int radix) { return strtoll(digits, rest, radix); }

int __isoc23_sscanf(const char *input, const char *format, ...) {
  va_list outputs;
  va_start(outputs, format);
  int matches = vsscanf(input, format, outputs);
  va_end(outputs);
  return matches;
}

size_t strlcpy(char *destination, const char *source, size_t capacity) {
  if (capacity > 0) {
    size_t copied = strnlen(source, capacity - 1);
    memcpy(destination, source, copied);
    destination[copied] = 0;
  }
  return strlen(source);
}
