import Glibc

extension Duration {
  /// The reading of a kernel clock, such as `CLOCK_PROCESS_CPUTIME_ID`.
  package init(onClock clock: Int32) {
    var time = timespec()
    clock_gettime(clock, &time)
    self = .seconds(time.tv_sec) + .nanoseconds(time.tv_nsec)
  }
}
