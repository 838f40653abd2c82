#pragma once
// For ZSTD_estimateCStreamSize_usingCCtxParams and its like: the shared library has them too.
#define ZSTD_STATIC_LINKING_ONLY
#include <zstd.h>

#include <stddef.h>
#include <stdlib.h>
#include <sys/mman.h>

// Swift does not import this macro.
static const ZSTD_cParameter streamdiff_zstd_use_rows = ZSTD_c_useRowMatchFinder;

// Precedes each block of `streamdiff_zstd_allocate`.
typedef union {
  size_t mapped;  // the length of the block's mapping, or 0 if it is from malloc
  max_align_t alignment;
} streamdiff_zstd_block;

// A block of 8 MiB or more gets a mapping of its own, so that the advice for huge pages does not stay on the heap.
static inline void *streamdiff_zstd_allocate(void *unused, size_t size) {
  const size_t huge_page = 2 << 20, total = sizeof(streamdiff_zstd_block) + size;
  const size_t mapped = size < 4 * huge_page ? 0 : (total + huge_page - 1) / huge_page * huge_page;
  streamdiff_zstd_block *block =
      mapped ? mmap(NULL, mapped, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0) : malloc(total);
  if (block == NULL || block == MAP_FAILED) return NULL;
  // A kernel without huge pages refuses this, which only costs time.
  if (mapped) madvise(block, mapped, MADV_HUGEPAGE);
  block->mapped = mapped;
  return block + 1;
}

static inline void streamdiff_zstd_free(void *unused, void *address) {
  if (address == NULL) return;
  streamdiff_zstd_block *block = (streamdiff_zstd_block *)address - 1;
  if (block->mapped) {
    munmap(block, block->mapped);
  } else {
    free(block);
  }
}

static inline ZSTD_CCtx *streamdiff_zstd_compressor_on_huge_pages(void) {
  return ZSTD_createCCtx_advanced((ZSTD_customMem){streamdiff_zstd_allocate, streamdiff_zstd_free, NULL});
}
