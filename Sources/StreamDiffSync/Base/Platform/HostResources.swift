import CLinux
import Glibc
package import StreamDiffCore

/// What the host and the control groups allow this process. Reading them blocks briefly.
package enum HostResources {
  private static let root: String = "/sys/fs/cgroup"

  /// As of the first use.
  package static let budget: ThreadBudget = ThreadBudget(
    processors: processors, quota: quota, memoryBytes: memoryBytes, descriptors: softLimit(RLIMIT_NOFILE))
  /// The threads that work on one transfer at the same time.
  static let width: Int = budget.width(upTo: ThreadBudget.clientCap)

  /// The machine's memory, or the lowest limit of the process's control group and its ancestors.
  package static var memoryBytes: Int {
    let files = groups.map { "\($0)/memory.max" } + ["\(root)/memory/memory.limit_in_bytes"]
    let physical = sysconf(Int32(_SC_PHYS_PAGES)) * sysconf(Int32(_SC_PAGESIZE))
    return files.flatMap(lines).compactMap { Int($0) }.reduce(physical, min)
  }

  /// Whether a limit on processes or on address space is so low that a few dozen threads may exceed it.
  package static var mayLackThreads: Bool {
    let files = groups.map { "\($0)/pids.max" } + ["\(root)/pids/pids.max"]
    let processes = files.flatMap(lines).compactMap { Int($0) }.reduce(softLimit(__RLIMIT_NPROC), min)
    return processes < 1024 || softLimit(RLIMIT_AS) < 4 << 30
  }

  private static var processors: Int {
    var mask = [UInt64](repeating: 0, count: 128)
    guard streamdiff_processor_mask(0, UInt(8 * mask.count), &mask) == 0 else {
      return sysconf(Int32(_SC_NPROCESSORS_ONLN))
    }
    return mask.reduce(0) { $0 + $1.nonzeroBitCount }
  }

  private static var quota: Double? {
    let first = ["quota", "period"].flatMap { lines(of: "\(root)/cpu/cpu.cfs_\($0)_us") }.joined(
      separator: " ")
    return (groups.flatMap { lines(of: "\($0)/cpu.max") } + [first[...]]).compactMap(ThreadBudget.quota).min()
  }

  /// The directories of the process's control group and its ancestors.
  private static let groups: [String] = {
    let own = lines(of: "/proc/self/cgroup").first { $0.hasPrefix("0::") }
    return (own?.split(separator: "/").dropFirst() ?? []).reduce(into: [root]) {
      $0.append("\($0[$0.count - 1])/\($1)")
    }
  }()

  private static func softLimit(_ resource: __rlimit_resource) -> Int {
    var limits = rlimit()
    return getrlimit(__rlimit_resource_t(resource.rawValue), &limits) == 0
      ? Int(clamping: limits.rlim_cur) : .max
  }

  /// - Returns: nothing if the file cannot be read.
  private static func lines(of path: String) -> [Substring] {
    let descriptor = open(path, O_RDONLY | O_CLOEXEC)
    guard descriptor >= 0 else { return [] }
    defer { close(descriptor) }
    var buffer = [UInt8](repeating: 0, count: 4096)
    let count = buffer.withUnsafeMutableBytes { read(descriptor, $0.baseAddress, $0.count) }
    return String(decoding: buffer.prefix(max(0, count)), as: UTF8.self).split(separator: "\n")
  }
}
