/// How many threads each pool of a process gets. It follows what the process may use, and not the size of its host.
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

  /// Reads the `cpu.max` of a control group, or the quota and the period of its first version, joined by a space.
  /// - Returns: `nil` for no limit.
  package static func quota(in text: Substring) -> Double? {
    let numbers = text.split(separator: " ").map { Int($0) ?? 0 }
    guard numbers.count == 2, numbers.allSatisfy({ $0 > 0 }) else { return nil }
    return Double(numbers[0]) / Double(numbers[1])
  }
}
