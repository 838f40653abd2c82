import Logging
import NIOCore
import StreamDiffCore
import StreamDiffStorage
import StreamDiffWire
import Synchronization

/// A server's `ReportTable` with its clock and its file. It outlives the server's replicas.
///
/// The `DatedFile` holds messages of the type `streamdiff.v1.CollectResponse`, each after its length as a little-endian u32.
final class ReportStore: Sendable {
  private struct Saved {
    var changes: Int = 0
    var received: Int = 0
    var time: Duration = .zero
    var hasFailed: Bool = false
  }

  private static let maximumFileBytes: Int = RolloutLimits.reports * 2048
  /// The pause between two saves grows with the table, because each writes all of it.
  private static let shortestPause: Duration = .seconds(1)
  private static let pausePerReport: Duration = .milliseconds(1)
  /// How often mere repetitions are saved.
  private static let refreshInterval: Duration = .seconds(300)

  private let table: Mutex<ReportTable> = Mutex(ReportTable())
  private let start: ContinuousClock.Instant = .now
  private let file: DatedFile
  private let logger: Logger
  /// The lock is held while the file is written.
  private let saved: Mutex<Saved> = Mutex(Saved())
  private let saver: Mutex<Task<Void, any Error>?> = Mutex(nil)
  private let hasReports: AsyncCondition<Bool> = AsyncCondition(false)

  init(directory: String, files: any FileSystem, logger: Logger) {
    file = DatedFile(path: directory + "/rollout-reports", files: files)
    self.logger = logger
  }

  private var now: Duration { start.duration(to: .now) }

  var isEmpty: Bool { table.withLock { $0.count == 0 } }

  /// - Parameter keyspace: `nil` for all.
  func refusals(in keyspace: KeyspaceName?) -> ReportRefusals {
    table.withLock { $0.refusals(in: keyspace, now: now) }
  }

  func store(_ report: MachineReport, in keyspace: KeyspaceName, from identity: ReporterIdentity)
    -> ReportTable.Outcome
  {
    hasReports.update { $0 = true }
    return table.withLock { $0.store(report, in: keyspace, from: identity, now: now) }
  }

  func forget(_ selection: ReportSelection, in keyspace: KeyspaceName) async {
    table.withLock { $0.forget(selection, in: keyspace, now: now) }
    await FileThreads.run { self.save() }
  }

  /// - Parameter keyspace: `nil` for all.
  func reports(in keyspace: KeyspaceName?) -> [KeyspaceName: [HeldReport]] {
    table.withLock { $0.reports(in: keyspace, now: now) }
  }

  func report(to report: inout StatusReport) {
    table.withLock { table in
      report.add(.gauge("rollout_reports", "Reports of pulls that this member holds."), table.count)
      report.add(.counter("rollout_reports_received", "Reports that pulls have sent."), table.received)
      report.add(
        .counter("rollout_reports_refused", "Reports of new machines that were refused at a limit."),
        table.refused)
      report.add(
        .counter("rollout_reports_evicted", "Old reports that gave way to new ones of the same identity."),
        table.evicted)
    }
  }

  // MARK: The file

  /// Blocks.
  func load() {
    do {
      guard case (var content, let age)? = try file.read(limit: Self.maximumFileBytes) else { return }
      while let bytes = content.readLengthPrefixedSlice(endianness: .little, as: UInt32.self) {
        let page = try CollectResponse(decoding: bytes)
        let keyspace = try KeyValueService.keyspace(page.keyspace)
        table.withLock { for held in page.reports { $0.reload(held, in: keyspace, now: now - age) } }
      }
      hasReports.update { $0 = true }
    } catch {
      logger.warning(
        "the saved rollout reports are lost, so `rollout status` lacks the machines that no longer report: \(error)"
      )
    }
  }

  func startSaving() {
    let task = Task {
      _ = try await hasReports.waitUnlessCancelled { $0 ? true : nil }
      while true {
        let pause = await FileThreads.run {
          self.save()
          return Self.shortestPause + Self.pausePerReport * self.table.withLock { $0.count }
        }
        try await Task.sleep(for: pause)
      }
    }
    saver.withLock { $0 = task }
  }

  func stop() async {
    guard let task = saver.withLock({ $0.take() }) else { return }
    task.cancel()
    _ = await task.result
    await FileThreads.run { self.save(isLast: true) }
  }

  /// Writes the file if it is out of date. Blocks.
  private func save(isLast: Bool = false) {
    saved.withLock { saved in
      let (changes, received) = table.withLock { ($0.changes, $0.received) }
      let refreshes = isLast || now - saved.time >= Self.refreshInterval
      guard changes != saved.changes || refreshes && received != saved.received else { return }
      do {
        var content = ByteBuffer()
        for page in CollectResponse.pages(of: reports(in: nil)) {
          try content.writeLengthPrefixed(endianness: .little, as: UInt32.self) {
            $0.writeImmutableBuffer(page.encode())
          }
        }
        try file.write(content)
        saved = Saved(changes: changes, received: received, time: now)
      } catch {
        if !exchange(&saved.hasFailed, with: true) {
          logger.warning("rollout reports will not survive a restart: \(error)")
        }
      }
    }
  }
}
