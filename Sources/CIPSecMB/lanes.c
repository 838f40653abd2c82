#include "CIPSecMB.h"

#if defined(__x86_64__) && __has_include(<intel-ipsec-mb.h>) && __has_include(<sys/platform/x86.h>)
#include <intel-ipsec-mb.h>
#endif

// The library is optional, so any release but those that this file is written for counts as absent. Release 3 hides the
// structure of its manager.
#if defined(IMB_VERSION_NUM) && IMB_VERSION_NUM >= 0x10300 && IMB_VERSION_NUM < 0x30000

#include <dlfcn.h>
#include <stdio.h>
#include <sys/platform/x86.h>

static struct {
  __typeof__(&imb_get_version) imb_get_version;
  __typeof__(&alloc_mb_mgr) alloc_mb_mgr;
  __typeof__(&free_mb_mgr) free_mb_mgr;
  __typeof__(&init_mb_mgr_sse) init_mb_mgr_sse;
  __typeof__(&init_mb_mgr_avx2) init_mb_mgr_avx2;
  __typeof__(&init_mb_mgr_avx512) init_mb_mgr_avx512;
} functions;

#define LOAD(name) \
  if (!(functions.name = dlsym(library, #name))) return "libipsec-mb lacks " #name

const char *streamdiff_lanes_load(void) {
  char name[32];
  snprintf(name, sizeof name, "libIPSec_MB.so.%d", IMB_VERSION_NUM >> 16);
  void *library = dlopen(name, RTLD_NOW | RTLD_LOCAL);
  if (!library) return dlerror();

  LOAD(imb_get_version);
  // The header's macros depend on the layout of the library's structures, which changes between minor versions.
  if (functions.imb_get_version() >> 8 != IMB_VERSION_NUM >> 8) {
    return "the installed libipsec-mb is not version " IMB_VERSION_STR ", for which this program was built";
  }
  LOAD(alloc_mb_mgr);
  LOAD(free_mb_mgr);
  LOAD(init_mb_mgr_sse);
  LOAD(init_mb_mgr_avx2);
  LOAD(init_mb_mgr_avx512);
  return NULL;
}

struct streamdiff_lanes *streamdiff_lanes_create(enum streamdiff_lanes_kind kind) {
  // The library's code for SHA instructions belongs to its SSE variant.
  const struct {
    // The library asks only the processor. If the kernel has not enabled the registers, using them raises SIGILL.
    bool is_enabled;
    uint64_t flags, features;
    void (*initialize)(IMB_MGR *);
  } variants[] = {
      [STREAMDIFF_LANES_SHA_NI] = {true, 0, IMB_CPUFLAGS_SSE | IMB_FEATURE_SHANI, functions.init_mb_mgr_sse},
      [STREAMDIFF_LANES_AVX2] = {CPU_FEATURE_ACTIVE(AVX2), IMB_FLAG_SHANI_OFF, IMB_CPUFLAGS_AVX2, functions.init_mb_mgr_avx2},
      [STREAMDIFF_LANES_AVX512] = {CPU_FEATURE_ACTIVE(AVX512F), IMB_FLAG_SHANI_OFF, IMB_CPUFLAGS_AVX512,
                                   functions.init_mb_mgr_avx512},
  };
  if (!variants[kind].is_enabled) return NULL;
  IMB_MGR *manager = functions.alloc_mb_mgr(variants[kind].flags);
  if (!manager) return NULL;
  if ((manager->features & variants[kind].features) == variants[kind].features) {
    variants[kind].initialize(manager);
    if (manager->imb_errno == 0) return (struct streamdiff_lanes *)manager;
  }
  functions.free_mb_mgr(manager);
  return NULL;
}

void streamdiff_lanes_destroy(struct streamdiff_lanes *lanes) { functions.free_mb_mgr((IMB_MGR *)lanes); }

bool streamdiff_lanes_hash(struct streamdiff_lanes *lanes, const struct streamdiff_lanes_job *jobs, size_t count) {
  IMB_MGR *manager = (IMB_MGR *)lanes;
  size_t completed = 0;
  IMB_JOB *job;
  for (size_t index = 0; index < count; index++) {
    job = IMB_GET_NEXT_JOB(manager);
    job->chain_order = IMB_ORDER_HASH_CIPHER;
    job->cipher_mode = IMB_CIPHER_NULL;
    job->cipher_direction = IMB_DIR_ENCRYPT;
    job->hash_alg = IMB_AUTH_SHA_256;
    job->src = jobs[index].bytes;
    job->hash_start_src_offset_in_bytes = 0;
    job->msg_len_to_hash_in_bytes = jobs[index].count;
    job->auth_tag_output = jobs[index].digest;
    job->auth_tag_output_len_in_bytes = IMB_SHA256_DIGEST_SIZE_IN_BYTES;
    for (job = IMB_SUBMIT_JOB(manager); job; job = IMB_GET_COMPLETED_JOB(manager)) {
      completed += job->status == IMB_STATUS_COMPLETED;
    }
  }
  while ((job = IMB_FLUSH_JOB(manager))) completed += job->status == IMB_STATUS_COMPLETED;
  return completed == count;
}

#else

const char *streamdiff_lanes_load(void) {
#ifdef __x86_64__
  return "this program was built without libipsec-mb 1.3 to 2";
#else
  return "this architecture has no other method";
#endif
}

struct streamdiff_lanes *streamdiff_lanes_create(enum streamdiff_lanes_kind kind) { return NULL; }

void streamdiff_lanes_destroy(struct streamdiff_lanes *lanes) {}

bool streamdiff_lanes_hash(struct streamdiff_lanes *lanes, const struct streamdiff_lanes_job *jobs, size_t count) {
  return false;
}

#endif
