/// Counts `MachineReport.workSteps`, so that a machine which reads or writes files for a long time does not look stalled.
package struct WorkMeter: Sendable {
  private static let interval: Duration = .seconds(30)
  /// Well above what the reports, heartbeats and logs of one interval take.
  private static let stepBytes: UInt64 = 1 << 20

  package private(set) var steps: UInt32 = 0
  private var last: (content: ReleasedContent?, bytes: UInt64, time: Duration)?

  package init() {}

  /// Notes that a build is running. Its start is a step, but its repetition is not.
  /// - Parameter readBytes: returns all bytes that the process has read and written. It is called once in an interval.
  package mutating func observe(building content: ReleasedContent?, now: Duration, readBytes: () -> UInt64) {
    let earlier = last.flatMap { $0.content == content ? $0 : nil }
    if let earlier, now - earlier.time < Self.interval { return }
    let bytes = readBytes()
    last = (content, bytes, now)
    if let earlier, bytes < earlier.bytes + Self.stepBytes { return }
    steps &+= 1
  }
}
