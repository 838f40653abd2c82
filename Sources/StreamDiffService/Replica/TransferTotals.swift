import StreamDiffCore
import StreamDiffSync
import Synchronization

/// Adds up the meters of one kind of session, ended and open, so that the totals rise during a transfer and never fall.
final class TransferTotals: Sendable {
  private struct Sums {
    var plainBytes: UInt64 = 0
    var payloadBytes: UInt64 = 0
    var reusedBytes: UInt64 = 0
    var chunkChanges: UInt64 = 0
    var encodingChanges: UInt64 = 0

    mutating func add(_ meter: SyncMeter) {
      plainBytes &+= meter.plainBytes.value
      payloadBytes &+= meter.payloadBytes.value
      reusedBytes &+= meter.reusedBytes.value
      chunkChanges &+= meter.chunkChanges.value
      encodingChanges &+= meter.encodingChanges.value
    }
  }

  private struct State {
    var ended = Sums()
    var open: [ObjectIdentifier: SyncMeter] = [:]
  }

  private let kind: String
  private let state = Mutex(State())

  /// - Parameter kind: the value of the label `kind`.
  init(kind: String) { self.kind = kind }

  func begin(_ meter: SyncMeter) { state.withLock { $0.open[ObjectIdentifier(meter)] = meter } }

  func end(_ meter: SyncMeter) {
    state.withLock { if $0.open.removeValue(forKey: ObjectIdentifier(meter)) != nil { $0.ended.add(meter) } }
  }

  func report(to report: inout StatusReport) {
    let (sums, open) = state.withLock { state in
      (state.open.values.reduce(into: state.ended) { $0.add($1) }, state.open.count)
    }
    let labels = ["kind": kind]
    report.add(.gauge("transfers_open", "Open sessions."), open, labels)
    report.add(
      .counter("transfer_plain_bytes", "Bytes transferred, before compression."), sums.plainBytes, labels)
    report.add(
      .counter("transfer_wire_bytes", "Bytes transferred, after compression."), sums.payloadBytes, labels)
    report.add(
      .counter("transfer_reused_bytes", "Bytes that receivers rebuilt from older data."), sums.reusedBytes,
      labels)
    let decisions = Metric.counter("controller_decisions", "Changes of a setting that senders have reported.")
    report.add(decisions, sums.chunkChanges, ["kind": kind, "setting": "chunk"])
    report.add(decisions, sums.encodingChanges, ["kind": kind, "setting": "compression"])
  }
}
