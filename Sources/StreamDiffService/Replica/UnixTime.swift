import CLinux  // its headers declare timespec too, and the compiler may take either module for the origin
import Glibc

enum UnixTime {
  /// The time on this machine's clock.
  static var milliseconds: UInt64 {
    var time = timespec()
    clock_gettime(CLOCK_REALTIME, &time)
    return UInt64(clamping: time.tv_sec * 1000 + time.tv_nsec / 1_000_000)
  }
}
