import StreamDiffCore
import StreamDiffStores

/// Counts a store's keys by their kind, and by what a migration would do with them.
struct KeyCensus {
  typealias Count = MigrationStatus.KeyCount

  private static let expiringKind = "ttl"
  private static let exampleBytes = 200

  /// One for each fate and kind. A store has few kinds.
  private var found: [Count] = []

  mutating func add(_ record: StoreRecord, isExcluded: Bool) {
    let fate: Count.Fate = isExcluded ? .excluded : record.value == nil ? .unsupported : .movable
    let kind = Self.kind(of: record)
    if let known = found.firstIndex(where: { $0.fate == fate && $0.kind == kind }) {
      found[known].keys += 1
    } else {
      found.append(Count(fate, kind: kind, keys: 1, example: Array(record.key.prefix(Self.exampleBytes))))
    }
  }

  private static func kind(of record: StoreRecord) -> String {
    switch record.content {
    case .value, .absent: record.deadline == nil ? "string" : expiringKind
    case .unsupported(.ttl): expiringKind
    case .unsupported(.lease): "lease"
    case .unsupported(.size): "size"
    case .unsupported(.farDeadline): "far_deadline"
    case .unsupported(.type): record.type ?? "other"
    }
  }

  /// By fate, and then the most frequent kind first.
  var counts: [Count] {
    Count.Fate.allCases.flatMap { fate in
      found.filter { $0.fate == fate }.sorted { ($1.keys, $0.kind) < ($0.keys, $1.kind) }
    }
  }

  /// How to deal with the keys that would close the gate `skipped_keys`.
  var remedies: [String] {
    let unsupported = found.filter { $0.fate == .unsupported }
    let expiring = unsupported.first { $0.kind == Self.expiringKind }?.keys ?? 0
    let others = unsupported.reduce(0) { $0 + $1.keys } - expiring
    func keys(_ count: Int) -> String { count == 1 ? "1 key" : "\(count) keys" }
    var notes: [String] = []
    if expiring > 0 { notes.append("Add --ttl to move the \(keys(expiring)) with a TTL.") }
    if others > 0 {
      notes.append(
        "A cutover would wait for the \(keys(others)) that no option can move. Remove such keys, or leave them in the "
          + "store with --exclude GLOB or --skip PREFIX.")
    }
    return notes
  }
}
