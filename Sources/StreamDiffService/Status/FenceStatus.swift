import StreamDiffCore
import StreamDiffReplica

extension Membership {
  func report(on replica: Replica?, to report: inout StatusReport) {
    if let replica { zones.report(on: replica, to: &report) }
    guard let fence = self.fence.current else { return }
    report.add(
      .gauge("fenced", "1 if a forced group has superseded this member's group."), fence.successor != nil)
    report.add(
      .gauge("group_generation", "How many forced groups precede or include this one."),
      fence.succession[fence.group]?.rank.generation ?? 0)
    if let alarm = fence.alarm(on: replica, as: network.node) { report.alarm(alarm) }
    if fence.isRefused(now: self.fence.now) { report.alarm(.refused(fence.group.description)) }
    for straggler in fence.stragglers { report.alarm(straggler.alarm) }
  }
}

extension Replica {
  var isFenced: Bool { parts.isFenced }
}
