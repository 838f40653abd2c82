import Logging
import NIOCore
import StreamDiffCore
import StreamDiffStorage
import StreamDiffWire
import Synchronization

/// One of the files of a `ReportLedger`. It is a `DatedFile` of protobuf messages, each after its length as a little-endian u32.
///
///     rollout-reports   streamdiff.v1.CollectResponse, with the member's own reports
///     rollout-copies    streamdiff.v1.ShareRequest; the last one of each member has its standing
///     rollout-orders    streamdiff.v1.CollectResponse, with the orders
///
/// A member saves reports within a second, plus a second for each 1,000, and when it stops. If a file is damaged, it
/// warns and starts without it. Running machines report again, but a single server then loses its silent machines and
/// single pulls.
final class ReportFile: Sendable {
  /// In the order in which they are loaded.
  enum Part: String, CaseIterable { case reports, copies, orders }

  private struct Saved {
    var changes: Int = 0
    var received: Int = 0
    var time: Duration = .zero
    var hasFailed: Bool = false
  }

  /// How often mere repetitions are saved.
  private static let refreshInterval: Duration = .seconds(300)

  let part: Part
  private let file: DatedFile
  private let logger: Logger
  /// The lock is held while the file is written.
  private let saved: Mutex<Saved> = Mutex(Saved())

  init(_ part: Part, in directory: String, files: any FileSystem, logger: Logger) {
    self.part = part
    file = DatedFile(path: "\(directory)/rollout-\(part.rawValue)", files: files)
    self.logger = logger
  }

  /// Blocks.
  /// - Returns: whether the file had content.
  func load(into store: ReportStore) -> Bool {
    do {
      guard case (var content, let age)? = try file.read(limit: part.maximumBytes) else { return false }
      while let bytes = content.readLengthPrefixedSlice(endianness: .little, as: UInt32.self) {
        try store.withLedger { try part.reload(bytes, age: age, into: &$0, now: $1) }
      }
      return true
    } catch {
      logger.warning("the saved rollout \(part.rawValue) are lost, so \(part.effectOfLoss): \(error)")
      return false
    }
  }

  /// Writes the file if it is out of date. Blocks.
  func save(from store: ReportStore, isLast: Bool = false) {
    saved.withLock { saved in
      let counters = store.withLedger { ledger, _ in part.counters(of: ledger) }
      let refreshes = isLast || store.now - saved.time >= Self.refreshInterval
      guard counters.changes != saved.changes || refreshes && counters.received != saved.received else {
        return
      }
      do {
        var content = ByteBuffer()
        for message in store.withLedger({ part.messages(of: &$0, now: $1) }) {
          try content.writeLengthPrefixed(endianness: .little, as: UInt32.self) {
            $0.writeImmutableBuffer(message.encode())
          }
        }
        try file.write(content)
        saved = Saved(changes: counters.changes, received: counters.received, time: store.now)
      } catch {
        if !exchange(&saved.hasFailed, with: true) {
          logger.warning("rollout \(part.rawValue) will not survive a restart: \(error)")
        }
      }
    }
  }
}

extension ReportFile.Part {
  fileprivate var maximumBytes: Int {
    switch self {
    case .reports: RolloutLimits.reports * 4096
    case .copies: RolloutLimits.reports * 4096 * GroupMembers.maximumCount
    case .orders: RolloutLimits.orders * 2048
    }
  }

  fileprivate var effectOfLoss: String {
    switch self {
    case .reports:
      "`rollout status` lacks the machines that no longer report, unless other members have copies"
    case .copies: "this member cannot stand in for one that is down until that one has returned"
    case .orders: "forgotten machines may return and retries may lapse, unless other members know them"
    }
  }

  fileprivate func counters(of ledger: ReportLedger) -> (changes: Int, received: Int) {
    switch self {
    case .reports: (ledger.own.changes, ledger.own.received)
    case .copies: (ledger.copies.changes, ledger.copies.received)
    case .orders: (ledger.orders.changes, 0)
    }
  }

  fileprivate func messages(of ledger: inout ReportLedger, now: Duration) -> [any WireMessage] {
    switch self {
    case .reports: CollectResponse.pages(of: ledger.ownReports(in: nil, now: now))
    case .copies: ledger.copies.batches(now: now).map(ShareRequest.init)
    case .orders: CollectResponse.pages(of: ledger.orders.all(now: now))
    }
  }

  fileprivate func reload(_ bytes: ByteBuffer, age: Duration, into ledger: inout ReportLedger, now: Duration)
    throws
  {
    switch self {
    case .reports:
      let page = try CollectResponse(decoding: bytes)
      ledger.reload(page.reports, in: try KeyValueService.keyspace(page.keyspace), age: age, now: now)
    case .copies: ledger.reload(try ShareRequest(decoding: bytes).batch, age: age, now: now)
    case .orders: ledger.reload(try CollectResponse(decoding: bytes).orders, age: age, now: now)
    }
  }
}
