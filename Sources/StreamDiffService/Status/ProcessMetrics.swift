import CLinux
import Glibc
import StreamDiffCore

/// The `process_` metrics that Prometheus client libraries export, under their standard names. A figure that `/proc` does
/// not provide is left out.
enum ProcessMetrics {
  /// Fields of `/proc/self/stat`, numbered as in proc(5).
  private enum Field: Int { case threads = 20, startTicks = 22, virtualBytes = 23, residentPages = 24 }

  /// Computed once, so that it does not jitter. It avoids `/proc/stat`, which `ProcSubset=pid` hides.
  private static let startTime: Double? = readStatistics()[.startTicks].map { ticks in
    let start = seconds(on: CLOCK_REALTIME) - seconds(on: CLOCK_BOOTTIME)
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
      seconds(on: CLOCK_PROCESS_CPUTIME_ID))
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

  private static func readStatistics() -> [Field: UInt64] {
    let descriptor = open("/proc/self/stat", O_RDONLY | O_CLOEXEC)
    guard descriptor >= 0 else { return [:] }
    defer { close(descriptor) }
    var buffer = [UInt8](repeating: 0, count: 2048)
    let line = buffer.withUnsafeMutableBytes {
      Array($0.prefix(max(0, read(descriptor, $0.baseAddress, $0.count))))
    }
    // Field 2 is the command in parentheses, and can itself contain spaces and parentheses.
    guard let command = line.lastIndex(of: UInt8(ascii: ")")) else { return [:] }
    var statistics: [Field: UInt64] = [:]
    for (number, text) in zip(3..., line[(command + 1)...].split(separator: UInt8(ascii: " "))) {
      if let field = Field(rawValue: number) {
        statistics[field] = UInt64(String(decoding: text, as: UTF8.self))
      }
    }
    return statistics
  }

  private static func openDescriptors() -> UInt64? {
    // Since Linux 6.2 the directory's size is the count, which saves listing every connection.
    var directory = stat()
    if stat("/proc/self/fd", &directory) == 0, directory.st_size > 0 { return UInt64(directory.st_size) }
    guard let listing = opendir("/proc/self/fd") else { return nil }
    defer { closedir(listing) }
    var entries = 0
    while readdir(listing) != nil { entries += 1 }
    // The listing includes ".", ".." and its own descriptor.
    return UInt64(clamping: entries - 3)
  }

  private static func limit(of resource: __rlimit_resource) -> UInt64? {
    var limits = rlimit()
    return getrlimit(__rlimit_resource_t(resource.rawValue), &limits) == 0 ? UInt64(limits.rlim_cur) : nil
  }

  private static func seconds(on clock: clockid_t) -> Double {
    var time = timespec()
    clock_gettime(clock, &time)
    return Double(time.tv_sec) + Double(time.tv_nsec) / 1e9
  }
}
