import CLinux
import Glibc
package import StreamDiffCore
import StreamDiffTransport

/// What the host and the control groups allow this process. Reading them blocks briefly.
package enum HostResources {
  private static let root: String = "/sys/fs/cgroup"

  /// As of the first use.
  package static let budget: ThreadBudget = ThreadBudget(
    processors: processors, quota: quota, memoryBytes: memoryBytes, descriptors: softLimit(RLIMIT_NOFILE))
  /// The threads that work on one transfer at the same time.
  static let width: Int = budget.width(upTo: ThreadBudget.clientCap)

  /// The machine's memory, or the lowest limit of the process, its control group and that group's ancestors. Above `memory.high`,
  /// the kernel throttles the group.
  package static var memoryBytes: Int {
    let physical = sysconf(Int32(_SC_PHYS_PAGES)) * sysconf(Int32(_SC_PAGESIZE))
    let limits =
      numbers(in: ["memory.max", "memory.high"]) + numbers(in: ["memory.limit_in_bytes"], of: "memory")
    return limits.reduce(min(physical, mappableBytes), min)
  }

  /// The lower of `ulimit -d` and `ulimit -v`. Both count the whole stack of each thread.
  package static var mappableBytes: Int { min(softLimit(RLIMIT_DATA), softLimit(RLIMIT_AS)) }

  /// Whether a limit on processes or on address space is so low that a few dozen threads may exceed it.
  package static var mayLackThreads: Bool {
    let limits = numbers(in: ["pids.max"]) + numbers(in: ["pids.max"], of: "pids")
    let processes = limits.reduce(softLimit(__RLIMIT_NPROC), min)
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
    let first: [Substring] = groups(of: "cpu").map { group in
      let parts = ["quota", "period"].flatMap { lines(of: "\(group)/cpu.cfs_\($0)_us") }
      return parts.map { String($0) }.joined(separator: " ")[...]
    }
    let second: [Substring] = groups(of: "").flatMap { lines(of: "\($0)/cpu.max") }
    return (first + second).compactMap(ThreadBudget.quota).min()
  }

  private static let memberships: [Substring] = lines(of: "/proc/self/cgroup")

  /// The directories of the process's control group and its ancestors.
  /// - Parameter controller: one of cgroup v1, or "" for v2.
  private static func groups(of controller: Substring) -> [String] {
    let mount = controller.isEmpty ? root : "\(root)/\(controller)"
    return ThreadBudget.groups(of: controller, in: memberships).map { mount + $0 }
  }

  /// The limits that these files of all those groups have.
  private static func numbers(in files: [String], of controller: Substring = "") -> [Int] {
    let paths: [String] = groups(of: controller).flatMap { group in files.map { "\(group)/\($0)" } }
    return paths.flatMap(lines).compactMap { Int($0) }
  }

  private static func softLimit(_ resource: __rlimit_resource) -> Int {
    var limits = rlimit()
    return getrlimit(__rlimit_resource_t(resource.rawValue), &limits) == 0
      ? Int(clamping: limits.rlim_cur) : .max
  }

  /// - Returns: nothing if the file cannot be read.
  package static func lines(of path: String) -> [Substring] {
    let descriptor = open(path, O_RDONLY | O_CLOEXEC)
    guard descriptor >= 0 else { return [] }
    defer { close(descriptor) }
    let bytes: [UInt8] = readToEnd(descriptor, limit: 64 << 20) ?? []
    return String(decoding: bytes, as: UTF8.self).split(separator: "\n")
  }
}
