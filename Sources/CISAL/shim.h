#pragma once
#include <isa-l/crc.h>
#include <isa-l/crc64.h>
#include <stdbool.h>

// Whether ISA-L's own choice of a CRC-64 routine is safe. Release 2.30 takes SSE 4.2 for a sign of PCLMULQDQ, which Nehalem
// and some virtual processors lack.
static inline bool streamdiff_has_fast_crc64(void) {
#if defined(__x86_64__)
  unsigned leaf = 1, ebx, features = 0, edx;
  __asm__("cpuid" : "+a"(leaf), "=b"(ebx), "+c"(features), "=d"(edx));
  return features >> 1 & 1;
#else
  return true;
#endif
}
