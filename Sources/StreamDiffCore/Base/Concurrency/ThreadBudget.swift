/// How many threads each pool of a process gets. It follows what the process may use, and not the size of its host.
///
/// The program also runs on arm64, so code asks the kernel for the page size. An atomic that tells another thread that
/// data is ready uses release and acquire, and only counters and independent flags are relaxed.
package struct ThreadBudget: Hashable, Sendable {
  /// One transfer gains little from more.
  package static let clientCap: Int = 8
  package static let serverCap: Int = 32
  /// Each further thread costs a transfer about 15 MiB of buffers. This leaves most of the memory to the rest.
  private static let memoryPerThread: Int = 64 << 20
  /// An event loop has an epoll, an event and a timer descriptor.
  private static let descriptorsPerLoop: Int = 3
  /// For the standard streams, a connection and a few files.
  private static let otherDescriptors: Int = 16

  package var processors: Int
  /// The CPU time that its control group may use, in processors; `nil` without a limit.
  package var quota: Double?
  package var memoryBytes: Int
  /// The soft limit of open files.
  package var descriptors: Int

  package init(processors: Int, quota: Double?, memoryBytes: Int, descriptors: Int) {
    self.processors = processors
    self.quota = quota
    self.memoryBytes = memoryBytes
    self.descriptors = descriptors
  }

  /// The threads of a pool that computes.
  package func width(upTo cap: Int) -> Int {
    let allowed = quota.map { Int(min($0, Double(cap)).rounded(.up)) } ?? cap
    return max(1, min(processors, allowed, max(2, memoryBytes / Self.memoryPerThread), cap))
  }

  /// A client has few connections. The loops take at most an eighth of the descriptors.
  package func eventLoops(isServer: Bool) -> Int {
    max(1, min(width(upTo: isServer ? Self.serverCap : 2), descriptors / 8 / Self.descriptorsPerLoop))
  }

  /// With fewer descriptors, not even one event loop and one connection fit.
  package static let leastDescriptors: Int = descriptorsPerLoop + otherDescriptors

  /// The directories of a process's control group and its ancestors, below the mount of their hierarchy. See cgroups(7).
  /// - Parameters:
  ///   - controller: one of the first version, such as "memory"; "" for the second version.
  ///   - lines: those of `/proc/self/cgroup`, such as `4:cpu,cpuacct:/system.slice/web.service`.
  /// - Returns: "" for the top comes first. A container may have its own group there.
  package static func groups(of controller: Substring, in lines: [Substring]) -> [String] {
    let rows = lines.map { $0.split(separator: ":", maxSplits: 2, omittingEmptySubsequences: false) }
    let own = rows.first { fields in
      fields.count == 3
        && fields[1].split(separator: ",", omittingEmptySubsequences: false).contains(controller)
    }
    var groups = [""]
    for name in own?[2].split(separator: "/") ?? [] { groups.append("\(groups[groups.count - 1])/\(name)") }
    return groups
  }

  /// Reads the `cpu.max` of a control group, or the quota and the period of its first version, joined by a space.
  /// - Returns: `nil` for no limit.
  package static func quota(in text: Substring) -> Double? {
    let numbers = text.split(separator: " ").map { Int($0) ?? 0 }
    guard numbers.count == 2, numbers.allSatisfy({ $0 > 0 }) else { return nil }
    return Double(numbers[0]) / Double(numbers[1])
  }
}
