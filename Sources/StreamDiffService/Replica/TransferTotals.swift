import StreamDiffCore
import StreamDiffFiles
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
    /// The last reports of the latest sessions, the oldest first.
    var recent: [(end: ContinuousClock.Instant, report: AdaptationReport)] = []
  }

  /// Most transfers end between two scrapes, so the controller's gauges include those that have ended within this time.
  private static let recentTime: Duration = .seconds(60)
  private static let recentSessions: Int = 64

  private let kind: String
  private let state = Mutex(State())

  /// - Parameter kind: the value of the label `kind`.
  init(kind: String) { self.kind = kind }

  func begin(_ meter: SyncMeter) { state.withLock { $0.open[ObjectIdentifier(meter)] = meter } }

  func end(_ meter: SyncMeter) {
    state.withLock { state in
      guard state.open.removeValue(forKey: ObjectIdentifier(meter)) != nil else { return }
      state.ended.add(meter)
      guard let report = meter.report else { return }
      if state.recent.count == Self.recentSessions { state.recent.removeFirst() }
      state.recent.append((.now, report))
    }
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
    reportController(to: &report)
  }

  private func reportController(to report: inout StatusReport) {
    let oldest = ContinuousClock.now - Self.recentTime
    let reports = state.withLock { state in
      state.open.values.compactMap(\.report) + state.recent.filter { $0.end >= oldest }.map(\.report)
    }
    func median(_ value: (AdaptationReport) -> Double?) -> Double? {
      let values = reports.compactMap(value).sorted()
      return values.isEmpty ? nil : values[values.count / 2]
    }
    let labels = ["kind": kind]
    if let level = median({ $0.encoding.codec == .zstd ? Double($0.encoding.level) : $0.isPatch ? nil : 0 }) {
      report.add(
        .gauge("controller_level", "Median zstd level of the last minute's transfers; 0 without zstd."),
        level, labels)
    }
    if let chunk = median({ $0.chunk > 0 ? Double($0.chunk) : nil }) {
      report.add(
        .gauge("controller_chunk_bytes", "Median chunk size of the last minute's transfers."), chunk, labels)
    }
    if let rtt = median({ $0.rtt > .zero ? $0.rtt.seconds : nil }) {
      report.add(
        .gauge("controller_rtt_seconds", "Median round-trip time of the last minute's transfers."), rtt,
        labels)
    }
    if let loss = reports.map(\.loss).max() {
      report.add(
        .gauge("controller_loss_ratio", "Highest packet loss of the last minute's transfers."), loss, labels)
    }
  }
}
