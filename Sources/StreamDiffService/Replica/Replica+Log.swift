import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffFiles

/// The result of a search among applied log entries.
enum LogSearch<Found: Sendable>: Sendable {
  case found(Found)
  case absent
  /// The log no longer has all of the entries.
  case trimmed
}

extension Replica {
  /// Finds the first command after `index` for which `match` returns a value.
  func searchLog<Found>(
    after index: LogIndex, through last: LogIndex, on pool: ReadPool,
    for match: @escaping @Sendable (Command) -> Found?
  ) async throws -> LogSearch<Found> {
    var next: LogIndex = index + 1
    while next <= last {
      let answer: LogHistory.Answer = await withCheckedContinuation { continuation in
        watches.history.locate(next...last, isForWatcher: false) { continuation.resume(returning: $0) }
      }
      guard case .sections(let sections) = answer else { return .trimmed }
      for section in sections {
        try Task.checkCancellation()
        let result: LogSearch<Found> = try await pool.run { [next] in
          // A segment that was reused since fails its checksums.
          guard let entries = try? LogSectionReader().read(section) else { return .trimmed }
          for entry in entries where next...last ~= entry.index {
            if let found = match(try Command(decoding: entry.payload)) { return .found(found) }
          }
          return .absent
        }
        guard case .absent = result else { return result }
        next = section.end
        if next > last { break }
      }
    }
    return .absent
  }
}
