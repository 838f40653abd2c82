/// The output of failed commands, which a member keeps apart from its reports.
///
/// Output can hold a password, so it reaches neither the saved reports nor their copies on other members. It outlasts its
/// failure, because a machine forgets a candidate once that is dropped. At most 32 MiB are kept, however many machines fail.
struct FailedCommands: Sendable {
  private typealias Entry = (machine: MachineKey, failure: MachineReport.Failure)

  private static let maximumKeyspaces: Int = 256
  private static let machinesPerKeyspace: Int = 32

  /// The oldest first.
  private var entries: [KeyspaceName: [Entry]] = [:]

  /// Moves the output out of a report.
  mutating func take(from report: inout MachineReport, of machine: MachineKey) {
    guard let failure = report.failure, !failure.output.isEmpty else { return }
    report.failure?.output = ""
    var list = entries.removeValue(forKey: machine.keyspace) ?? []
    if entries.count == Self.maximumKeyspaces { entries.remove(at: entries.startIndex) }
    list.removeAll { $0.machine == machine }
    list.append((machine, failure))
    if list.count > Self.machinesPerKeyspace {
      // A common failure must not displace a rare one.
      let repeated = list.firstIndex { entry in list.count { $0.failure.output == entry.failure.output } > 1 }
      list.remove(at: repeated ?? 0)
    }
    entries[machine.keyspace] = list
  }

  func add(to reports: inout [HeldReport], in keyspace: KeyspaceName) {
    guard let list = entries[keyspace] else { return }
    let failures = Dictionary(uniqueKeysWithValues: list.map { ($0.machine, $0.failure) })
    for index in reports.indices {
      reports[index].failedCommand = failures[MachineKey(reports[index], in: keyspace)]
    }
  }
}

extension RolloutStatus {
  /// The distinct failures of the listed machines that have output, each with the labels of the machines that are known
  /// to have it. A failure that is over counts only while the channel's record says that its version was dropped.
  package var failedCommands: [(failure: MachineReport.Failure, machines: [String])] {
    var distinct: [(failure: MachineReport.Failure, machines: [String])] = []
    for machine in machines {
      let report = machine.held.report
      guard let failure = machine.held.failedCommand else { continue }
      let isPresent = report.failure?.stage == failure.stage && report.failure?.content == failure.content
      let isDropped = batches.map(\.rollout).contains {
        $0.isDropped && $0.content == failure.content && $0.channel.description == report.channel
      }
      guard isDropped || isPresent && machine.state != .current else { continue }
      let known = distinct.firstIndex {
        ($0.failure.stage, $0.failure.content, $0.failure.output)
          == (failure.stage, failure.content, failure.output)
      }
      if let known {
        distinct[known].machines.append(report.label)
      } else {
        distinct.append((failure, [report.label]))
      }
    }
    return distinct
  }
}
