import CLinux  // its headers declare timespec too, and the compiler may take either module for the origin
import Glibc
import SwiftOverlayShims  // a debug build may take it for the origin of timespec

/// Wakes the one thread that waits for it. A call that comes while the thread is busy is not lost: its next wait returns at
/// once.
final class Doorbell: @unchecked Sendable {  // `hasRung` is touched under `mutex` alone
  private var hasRung = false
  private let mutex: UnsafeMutablePointer<pthread_mutex_t>
  private let condition: UnsafeMutablePointer<pthread_cond_t>

  init() {
    mutex = .allocate(capacity: 1)
    condition = .allocate(capacity: 1)
    mutex.initialize(to: pthread_mutex_t())
    condition.initialize(to: pthread_cond_t())
    // Time-outs use the clock that never moves back.
    var attributes = pthread_condattr_t()
    pthread_condattr_init(&attributes)
    pthread_condattr_setclock(&attributes, CLOCK_MONOTONIC)
    defer { pthread_condattr_destroy(&attributes) }
    precondition(pthread_mutex_init(mutex, nil) == 0 && pthread_cond_init(condition, &attributes) == 0)
  }

  deinit {
    pthread_cond_destroy(condition)
    pthread_mutex_destroy(mutex)
    condition.deallocate()
    mutex.deallocate()
  }

  func ring() {
    pthread_mutex_lock(mutex)
    hasRung = true
    pthread_mutex_unlock(mutex)
    // Whoever wakes up finds the lock free.
    pthread_cond_signal(condition)
  }

  /// Blocks the thread until the bell rings or `duration` is over; `nil` waits for the bell alone.
  func wait(for duration: Duration?) {
    var deadline = duration.map(Self.deadline)
    pthread_mutex_lock(mutex)
    defer {
      hasRung = false
      pthread_mutex_unlock(mutex)
    }
    while !hasRung {
      if deadline == nil {
        pthread_cond_wait(condition, mutex)
      } else if pthread_cond_timedwait(condition, mutex, &deadline!) != 0 {
        return
      }
    }
  }

  private static func deadline(after duration: Duration) -> timespec {
    var now = timespec()
    clock_gettime(CLOCK_MONOTONIC, &now)
    let (seconds, attoseconds) = duration.components
    let nanoseconds = now.tv_nsec + Int(attoseconds / 1_000_000_000)
    now.tv_sec += Int(seconds) + nanoseconds / 1_000_000_000
    now.tv_nsec = nanoseconds % 1_000_000_000
    return now
  }
}
