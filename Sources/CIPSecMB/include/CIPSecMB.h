#pragma once
// SHA-256 of many buffers side by side, by Intel's multi-buffer library (libipsec-mb), which is loaded on first use.
// The library exists for x86-64 only. Without its header this target still builds, and loading fails.

#include <stdbool.h>
#include <stddef.h>

enum streamdiff_lanes_kind { STREAMDIFF_LANES_SHA_NI, STREAMDIFF_LANES_AVX2, STREAMDIFF_LANES_AVX512 };

// The library refuses longer buffers.
#define STREAMDIFF_LANES_MAXIMUM_BYTES 65534

struct streamdiff_lanes_job {
  // 1 to STREAMDIFF_LANES_MAXIMUM_BYTES. The library reads no byte outside them.
  const void *bytes;
  size_t count;
  // Receives 32 bytes.
  void *digest;
};

// The library's state, 200 kB. One thread at a time may use it.
struct streamdiff_lanes;

// Call it once, before any other function. Returns NULL, or why the library cannot be used.
const char *streamdiff_lanes_load(void);

// Returns NULL if the processor or the kernel does not offer the instructions, or if the library's self-test fails.
struct streamdiff_lanes *streamdiff_lanes_create(enum streamdiff_lanes_kind kind);

void streamdiff_lanes_destroy(struct streamdiff_lanes *lanes);

// Returns false if the library has refused a job. Then some digests are missing.
bool streamdiff_lanes_hash(struct streamdiff_lanes *lanes, const struct streamdiff_lanes_job *jobs, size_t count);
