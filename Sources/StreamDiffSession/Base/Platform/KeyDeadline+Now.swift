import Glibc
package import StreamDiffCore

extension KeyDeadline {
  /// The time on this machine's clock. A key is due once its deadline is at most this.
  package static var now: KeyDeadline {
    var time = timespec()
    clock_gettime(CLOCK_REALTIME, &time)
    return KeyDeadline(clamping: UInt64(clamping: time.tv_sec * 1000 + time.tv_nsec / 1_000_000))
  }
}
