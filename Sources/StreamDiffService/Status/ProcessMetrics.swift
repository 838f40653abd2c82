import CLinux
import Glibc
import StreamDiffCore
import StreamDiffFiles

/// The `process_` metrics that Prometheus client libraries export, under their standard names. A figure that `/proc` does
/// not provide is left out.
enum ProcessMetrics {
  /// Computed once, so that it does not jitter. It avoids `/proc/stat`, which `ProcSubset=pid` hides.
  private static let startTime: Double? = readStatistics()[.startTicks].map { ticks in
    let start = (Duration(onClock: CLOCK_REALTIME) - Duration(onClock: CLOCK_BOOTTIME)).seconds
    return start + Double(ticks) / Double(sysconf(Int32(_SC_CLK_TCK)))
  }

  static func report(to report: inout StatusReport) {
    func add(_ metric: Metric, _ value: UInt64?) {
      if let value { report.add(metric, value) }
    }
    let statistics = readStatistics()
    let pageBytes = UInt64(sysconf(Int32(_SC_PAGESIZE)))
    report.add(
      .counter("process_cpu_seconds", "User and system CPU time of the process."),
      Duration(onClock: CLOCK_PROCESS_CPUTIME_ID).seconds)
    add(
      .gauge("process_resident_memory_bytes", "Resident memory size."),
      statistics[.residentPages].map { $0 * pageBytes })
    add(.gauge("process_virtual_memory_bytes", "Virtual memory size."), statistics[.virtualBytes])
    add(.gauge("process_virtual_memory_max_bytes", "Limit of the virtual memory size."), limit(of: RLIMIT_AS))
    add(.gauge("process_open_fds", "Open file descriptors."), openDescriptors())
    add(.gauge("process_max_fds", "Limit of open file descriptors."), limit(of: RLIMIT_NOFILE))
    add(.gauge("process_threads", "Threads of the process."), statistics[.threads])
    if let startTime {
      report.add(.gauge("process_start_time_seconds", "Unix time at which the process started."), startTime)
    }
  }

  private static func readStatistics() -> [ProcFileSystem.Field: UInt64] {
    ProcFileSystem.statistics(of: "self").compactMapValues { UInt64($0) }
  }

  private static func openDescriptors() -> UInt64? {
    // Since Linux 6.2 the directory's size is the count, which saves listing every connection.
    var directory = stat()
    if stat("/proc/self/fd", &directory) == 0, directory.st_size > 0 { return UInt64(directory.st_size) }
    // The listing includes its own descriptor.
    return ProcFileSystem.numbers(in: "/proc/self/fd").map { UInt64(clamping: $0.count - 1) }
  }

  private static func limit(of resource: __rlimit_resource) -> UInt64? {
    var limits = rlimit()
    return getrlimit(__rlimit_resource_t(resource.rawValue), &limits) == 0 ? UInt64(limits.rlim_cur) : nil
  }
}
