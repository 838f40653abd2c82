// Stands in for libipsec-mb. It claims every feature, and completes each job with a digest of zeros.
#include <intel-ipsec-mb.h>
#include <stdlib.h>
#include <string.h>

static IMB_JOB *next_job(IMB_MGR *manager) { return manager->jobs; }
static IMB_JOB *no_job(IMB_MGR *manager) { return NULL; }

static IMB_JOB *submit(IMB_MGR *manager) {
  IMB_JOB *job = manager->jobs;
  memset(job->auth_tag_output, 0, job->auth_tag_output_len_in_bytes);
  job->status = IMB_STATUS_COMPLETED;
  return job;
}

unsigned imb_get_version(void) { return IMB_VERSION_NUM; }

IMB_MGR *alloc_mb_mgr(uint64_t flags) {
  IMB_MGR *manager = calloc(1, sizeof *manager);
  manager->features = UINT64_MAX;
  manager->get_next_job = next_job;
  manager->submit_job = submit;
  manager->get_completed_job = manager->flush_job = no_job;
  return manager;
}

void free_mb_mgr(IMB_MGR *manager) { free(manager); }
void init_mb_mgr_sse(IMB_MGR *manager) {}
void init_mb_mgr_avx2(IMB_MGR *manager) {}
void init_mb_mgr_avx512(IMB_MGR *manager) {}
