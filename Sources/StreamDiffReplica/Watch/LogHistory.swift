package import StreamDiffCore
package import StreamDiffStorage
import Synchronization

/// How much applied log a replica keeps for watchers that resume or fall behind.
public enum WatchHistory: Hashable, Sendable {
  /// Keeps one log segment, or the limit for lagging members if that is lower, and serves whatever the log still has.
  case automatic
  /// Keeps and serves this many bytes.
  case bytes(UInt64)
}

/// Tells watchers where applied entries lie in the log's files. They read the files on their own threads.
package final class LogHistory: Sendable {
  package enum Answer: Sendable {
    /// Consecutive sections from the requested entry on; at least one.
    case sections([LogSection])
    case trimmed
    case stopped
  }

  private struct Request: Sendable {
    let range: ClosedRange<LogIndex>
    let isForWatcher: Bool
    let completion: @Sendable (Answer) -> Void
  }

  private static let sectionBytes = 1 << 20
  /// Bounds the node's work for one request.
  private static let sectionsPerAnswer = 8

  private let limits: ReplicaLimits
  private let holds: LogHolds
  private let node: NodeInbox
  /// `nil` once the node has ended.
  private let requests = Mutex<[Request]?>([])

  init(limits: ReplicaLimits, holds: LogHolds, node: NodeInbox) {
    self.limits = limits
    self.holds = holds
    self.node = node
  }

  /// Keeps the entries after `index` for a watcher, within the limit for lagging members. `nil` releases them.
  package func keep(after index: LogIndex?, for watcher: UInt64) {
    holds.keep(after: index, for: .watch(watcher))
  }

  /// `completion` runs once and must not block. If the log drops a section afterwards, reading it may fail its checksums.
  /// - Parameter isForWatcher: whether the limit of `WatchHistory` applies.
  package func locate(
    _ range: ClosedRange<LogIndex>, isForWatcher: Bool = true,
    completion: @escaping @Sendable (Answer) -> Void
  ) {
    let request = Request(range: range, isForWatcher: isForWatcher, completion: completion)
    let isQueued = requests.withLock { $0?.append(request) != nil }
    if isQueued { node.wake() } else { completion(.stopped) }
  }

  // MARK: On the node's thread

  func answerRequests(from log: WriteAheadLog) {
    let waiting = requests.withLock { requests in
      defer { requests?.removeAll() }
      return requests ?? []
    }
    for request in waiting { request.completion(answer(request, log)) }
  }

  func close() {
    for request in requests.withLock({ $0.take() }) ?? [] { request.completion(.stopped) }
  }

  private func answer(_ request: Request, _ log: WriteAheadLog) -> Answer {
    let range = request.range
    var next = range.lowerBound
    guard next >= log.firstIndex else { return .trimmed }
    if request.isForWatcher, case .bytes(let limit) = limits.watchHistory,
      log.retainedBytes(from: next) - log.retainedBytes(from: range.upperBound + 1) > limit
    {
      return .trimmed
    }
    var sections: [LogSection] = []
    while sections.count < Self.sectionsPerAnswer, next <= min(range.upperBound, log.lastIndex),
      let section = log.section(from: next, maximumBytes: Self.sectionBytes)
    {
      sections.append(section.whole)
      next = section.end
    }
    return sections.isEmpty ? .trimmed : .sections(sections)
  }

  /// The last entry that the log can drop without shortening the history.
  func lastExpired(in log: WriteAheadLog, memberBytes: UInt64) -> LogIndex {
    let bytes =
      switch limits.watchHistory {
      case .automatic: min(UInt64(limits.segmentBytes), memberBytes)
      case .bytes(let bytes): bytes
      }
    guard bytes > 0 else { return .maximum }
    let entries = log.firstIndex.rawValue..<log.lastIndex.rawValue + 1
    return LogIndex(entries.partitioningIndex { log.retainedBytes(from: LogIndex($0)) <= bytes } - 1)
  }
}
