#pragma once
// System calls that Swift cannot reach. Nothing else is here.

// glibc declares it only under _GNU_SOURCE, which the Swift importer does not set.
int syncfs(int fd);

// Writes what is dirty on the file system of `fd` to disk: syncfs(2). A write-back error since `fd` was opened is told.
static inline int streamdiff_syncfs(int fd) { return syncfs(fd); }

int sync_file_range(int fd, long offset, long count, unsigned flags);

// Starts the write-back of a file's dirty pages: SYNC_FILE_RANGE_WAIT_BEFORE | SYNC_FILE_RANGE_WRITE.
static inline int streamdiff_start_writeback(int fd) { return sync_file_range(fd, 0, 0, 1 | 2); }

// Starts the write-back of a range without waiting for it: SYNC_FILE_RANGE_WRITE. The next sync still reports its errors.
static inline void streamdiff_write_behind(int fd, long offset, long count) { sync_file_range(fd, offset, count, 2); }

long copy_file_range(int from, long *from_offset, int to, long *to_offset, unsigned long count, unsigned flags);

// Copies up to `count` bytes between two files inside the kernel, and returns how many, or -1: copy_file_range(2).
static inline long streamdiff_copy_range(int from, long from_offset, int to, long to_offset, long count) {
  return copy_file_range(from, &from_offset, to, &to_offset, (unsigned long)count, 0);
}

long tee(int from, int to, unsigned long count, unsigned flags);

// Copies the bytes that wait in one pipe to another, without consuming them or blocking: tee(2) with SPLICE_F_NONBLOCK.
static inline long streamdiff_copy_pipe(int from, int to, long count) { return tee(from, to, (unsigned long)count, 2); }

int renameat2(int old_directory, const char *old_name, int new_directory, const char *new_name, unsigned flags);

// Renames within a directory unless the new name is taken, then EEXIST: renameat2(2) with RENAME_NOREPLACE. EINVAL where
// the file system does not know that.
static inline int streamdiff_rename_new(int directory, const char *from, const char *to) {
  return renameat2(directory, from, directory, to, 1);
}

#include <time.h>

// Nanoseconds since 1970. In some modules the Swift importer hides the members of `timespec`.
static inline long long streamdiff_wall_nanoseconds(void) {
  struct timespec now;
  clock_gettime(CLOCK_REALTIME, &now);
  return now.tv_sec * 1000000000LL + now.tv_nsec;
}

#include <sys/vfs.h>
#include <sys/xattr.h>

// The magic number of the file system of `fd`, or 0: statfs(2).
static inline unsigned streamdiff_file_system_type(int fd) {
  struct statfs status;
  return fstatfs(fd, &status) == 0 ? (unsigned)status.f_type : 0;
}

#include <sys/prctl.h>

// Names the calling thread, in at most 15 bytes: prctl(2), which Swift cannot call because it is variadic.
static inline int streamdiff_set_thread_name(const char *name) { return prctl(PR_SET_NAME, name, 0, 0, 0); }

#include <stdint.h>
#include <sys/resource.h>
#include <sys/syscall.h>
#include <unistd.h>

// Has the calling thread run when others leave it time: where all processors are busy, nice 5 gets a third of what others do. Nice 10 gets
// a tenth, and a member that needs a copy waited for minutes beside a compiler.
static inline void streamdiff_yield_to_others(void) {
  static __thread int is_set;
  if (!is_set) setpriority(PRIO_PROCESS, 0, 5);
  is_set = 1;
}

// Has the calling thread run soon after it wakes, since others wait for each of its short steps. A thread may go on for its time slice of
// some milliseconds before one that wakes takes its place, but not before one with a shorter slice. sched_setattr(2), which glibc 2.36
// does not have; Linux before 6.12 knows no slices of single threads and changes nothing.
static inline void streamdiff_run_soon(void) {
  struct {
    uint32_t size, policy;
    uint64_t flags;
    int32_t nice;
    uint32_t priority;
    uint64_t runtime, deadline, period;
  } attributes = {.size = 48};
  if (syscall(SYS_sched_getattr, 0, &attributes, 48, 0) != 0) return;
  attributes.runtime = 100000;  // ns, the least
  syscall(SYS_sched_setattr, 0, &attributes, 0);
}

#include <stdint.h>
#include <string.h>
#include <sys/socket.h>

// The beginning of `struct tcp_info` as the kernel's ABI has it (include/uapi/linux/tcp.h; fields are only added):
// glibc's own has the first 104 bytes alone.
struct streamdiff_tcp_info {
  uint8_t state, ca_state, retransmits, probes, backoff, options, window_scales, app_limited_and_fastopen;
  uint32_t rto, ato, snd_mss, rcv_mss, unacked, sacked, lost, retrans, fackets;
  uint32_t last_data_sent, last_ack_sent, last_data_recv, last_ack_recv;
  uint32_t pmtu, rcv_ssthresh, rtt, rttvar, snd_ssthresh, snd_cwnd, advmss, reordering, rcv_rtt, rcv_space;
  uint32_t total_retrans;
  uint64_t pacing_rate, max_pacing_rate, bytes_acked, bytes_received;
  uint32_t segs_out, segs_in, notsent_bytes, min_rtt, data_segs_in, data_segs_out;
  uint64_t delivery_rate, busy_time, rwnd_limited, sndbuf_limited;
  uint32_t delivered, delivered_ce;
  uint64_t bytes_sent, bytes_retrans;
  uint32_t dsack_dups, reord_seen;
};

// TCP_INFO of a socket: tcp(7). 0, or -1 where it is no TCP socket or the kernel tells less than this (before 4.19).
// gVisor answers with the full length and zeros, which no segment size can be.
static inline int streamdiff_tcp_info(int fd, struct streamdiff_tcp_info *info) {
  socklen_t length = sizeof *info;
  memset(info, 0, sizeof *info);
  if (getsockopt(fd, 6 /* IPPROTO_TCP */, 11 /* TCP_INFO */, info, &length) != 0) return -1;
  return length >= sizeof *info && info->snd_mss > 0 ? 0 : -1;
}

// Linux's `tcp_bbr_info`.
struct streamdiff_bbr_info {
  uint32_t bw_lo, bw_hi, min_rtt, pacing_gain, cwnd_gain;
};

// TCP_CC_INFO of a socket that uses BBR. 0, or -1.
static inline int streamdiff_bbr_info(int fd, struct streamdiff_bbr_info *info) {
  socklen_t length = sizeof *info;
  if (getsockopt(fd, 6, 26 /* TCP_CC_INFO */, info, &length) != 0) return -1;
  return length >= sizeof *info ? 0 : -1;
}

// TCP_CONGESTION: the algorithm's name, at most 15 bytes.
static inline int streamdiff_get_congestion(int fd, char name[16]) {
  socklen_t length = 15;
  memset(name, 0, 16);
  return getsockopt(fd, 6, 13 /* TCP_CONGESTION */, name, &length);
}

static inline int streamdiff_set_congestion(int fd, const char *name) {
  return setsockopt(fd, 6, 13, name, (socklen_t)strlen(name));
}

// TCP_NOTSENT_LOWAT: with so many bytes unsent the socket is writable no more.
static inline int streamdiff_set_notsent_lowat(int fd, int bytes) {
  return setsockopt(fd, 6, 25, &bytes, sizeof bytes);
}

// SO_MAX_PACING_RATE, in bytes per second; UINT32_MAX lifts the limit. TCP obeys it with any congestion control.
static inline int streamdiff_set_max_pacing_rate(int fd, uint32_t rate) {
  return setsockopt(fd, 1 /* SOL_SOCKET */, 47, &rate, sizeof rate);
}

// Lets a TCP socket buffer `bytes` of received data, within tcp_rmem. SO_RCVBUF would end the kernel's own tuning, and is
// limited by the much lower rmem_max. SO_RCVLOWAT enlarges the buffer as a side effect, which stays when it is reset.
static inline void streamdiff_enlarge_receive_buffer(int fd, int bytes) {
  int one = 1;
  setsockopt(fd, 1 /* SOL_SOCKET */, 18, &bytes, sizeof bytes);
  setsockopt(fd, 1, 18, &one, sizeof one);
}

// Has posix_spawn close all descriptors from `first` on. glibc declares this only under _GNU_SOURCE.
int streamdiff_spawn_close_from(void *file_actions, int first) __asm__("posix_spawn_file_actions_addclosefrom_np");

// Creates a file in memory: memfd_create(2). The flag 1 is MFD_CLOEXEC.
int streamdiff_memory_file(const char *name, unsigned flags) __asm__("memfd_create");

// Writes the processors on which a thread may run into `mask`, one bit each: sched_getaffinity(2).
int streamdiff_processor_mask(int thread, unsigned long size, void *mask) __asm__("sched_getaffinity");

int fork(void);

// Swift marks fork(2) as unavailable. It is safe only while the process has one thread.
static inline int streamdiff_fork(void) { return fork(); }
