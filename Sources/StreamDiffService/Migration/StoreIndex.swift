import StreamDiffCore
import StreamDiffStorage
import StreamDiffStores

/// What was read from a store, never what was sent to it. One task uses the index, on a thread that may block.
final class StoreIndex {
  /// A record that was read, beside what the index had for its key.
  struct Observation {
    let record: StoreRecord
    let write: WriteLedger.Write
    let old: ScratchIndex.Entry?

    var new: ScratchIndex.Entry? {
      if case .unsupported(let reason) = record.content { return .excluded(reason: "\(reason)") }
      return digest.map { .value($0, bytes: record.value?.count ?? 0) }
    }

    var digest: Digest? { if case .put(let entry) = write { entry } else { nil } }
    var isSupported: Bool { if case .unsupported = record.content { false } else { true } }
  }

  /// The comparison of the first pass with what the previous leader knew of the store.
  struct Audit {
    let recorded: StoreFingerprint
    var found: StoreFingerprint
    /// Keys whose values differ from the group's, and are not saved yet.
    var suspects: [[UInt8]] = []
    var suspectBytes = 0
  }

  /// Removes the files when it is released, which is after the database that is declared before it.
  private final class Directory {
    let path: String
    init(in parent: String) { path = "\(parent)/\(String(UInt64.random(in: 0 ... .max), radix: 16))" }
    deinit { try? StateStore.remove(path) }
  }

  let scratch: ScratchIndex
  private let directory: Directory
  /// The number of the running or the last full pass over the store.
  var pass: UInt32 = 0
  /// Whether a pass has ended, so that a key that the index lacks is new.
  var isComplete = false
  /// The store's keys that can be carried over.
  private(set) var count = 0
  /// The group's keys under skipped prefixes.
  private(set) var leftOut = 0
  private(set) var fingerprint = StoreFingerprint()
  /// Set before the first pass, and cleared when its suspects are saved.
  var audit: Audit?

  init(in parent: String) throws {
    try? PosixFileSystem().createDirectory(parent)
    directory = Directory(in: parent)
    scratch = try ScratchIndex(creating: directory.path)
  }

  /// Removes the indexes that a killed process left.
  static func removeAll(in parent: String) {
    for name in (try? PosixFileSystem().names(in: parent)) ?? [] {
      try? StateStore.remove("\(parent)/\(name)")
    }
  }

  /// - Returns: one observation for each key, in key order.
  func compare(_ records: [StoreRecord]) throws -> [Observation] {
    var hash = SHA256()
    var observations: [Observation] = []
    for record in records.sorted(by: { KeyOrder.precedes($0.key, $1.key) }) {
      if observations.last?.record.key == record.key { observations.removeLast() }
      let write = WriteLedger.Write(key: record.key, value: record.value, using: &hash)
      observations.append(Observation(record: record, write: write, old: try scratch.entry(of: record.key)))
    }
    return observations
  }

  func adopt(_ observations: [Observation]) throws {
    try scratch.update(observations.map { ($0.record.key, $0.old, $0.new) }, pass: pass)
    for observation in observations {
      let old: Digest? = if case .value(let digest, _) = observation.old { digest } else { nil }
      if old != nil { count -= 1 }
      if observation.digest != nil { count += 1 }
      guard old != observation.digest else { continue }
      fingerprint.replace(old, with: observation.digest, for: observation.record.key)
      audit?.found.replace(old, with: observation.digest, for: observation.record.key)
    }
  }

  func listExclusions() throws -> [MigrationStatus.ListedKey] {
    try scratch.exclusions(limit: MigrationStatus.listLimit).map {
      MigrationStatus.ListedKey(Array($0.key.prefix(Limits.keyBytes)), reason: $0.reason)
    }
  }

  /// Makes entries of the group count on both sides. Nobody can write them, so the roots then differ only by the
  /// other keys, and the group needs no second tree.
  func leaveOut(_ records: [DigestRecord]) throws {
    guard !records.isEmpty else { return }
    try scratch.update(records.map { ($0.key, nil, .value($0.digest, bytes: $0.valueBytes)) }, pass: pass)
    leftOut += records.count
  }
}

/// Lists the keys in which a keyspace and a store's index differ, except those that cannot be carried over.
struct DifferencePages {
  struct Difference {
    let key: [UInt8]
    let group: DigestRecord?
    let store: DigestRecord?
  }

  private static let pageKeys = 1024
  /// The size of the keys and values that one page stands for.
  private static let pageBytes = 4 << 20

  private let group: ReplicaContent
  private let index: ScratchIndex
  /// Descending.
  private var ranges: [KeyRange]

  init(_ group: ReplicaContent, _ index: StoreIndex) throws {
    self.group = group
    self.index = index.scratch
    ranges = group.tree.ranges(differingFrom: try index.scratch.refreshedTree()).reversed()
  }

  /// - Returns: differences in key order; `nil` at the end.
  mutating func next() throws -> [Difference]? {
    var page: [Difference] = []
    var bytes = 0
    var hasRoom: Bool { page.count < Self.pageKeys && bytes < Self.pageBytes }
    while hasRoom, let range = ranges.popLast() {
      var records: [DigestRecord] = []
      try group.readRecords(from: range.lower, to: range.upper, limit: Self.pageKeys, into: &records)
      var ours = records[...]
      var theirs = try index.records(in: range, limit: Self.pageKeys)[...]
      // A side that filled its page is unknown behind its last key.
      let known = [ours, theirs].filter { $0.count == Self.pageKeys }.compactMap(\.last?.key).min(
        by: KeyOrder.precedes)
      while let merged = DigestPair(takingFrom: &ours, &theirs) {
        let pair = Difference(key: merged.key, group: merged.left, store: merged.right)
        if merged.differs, try !isExcluded(pair) {
          page.append(pair)
          bytes += pair.key.count + max(pair.group?.valueBytes ?? 0, pair.store?.valueBytes ?? 0)
        }
        guard hasRoom, pair.key != known else {
          ranges.append(KeyRange(from: pair.key + [0], to: range.upper))
          break
        }
      }
    }
    return page.isEmpty ? nil : page
  }

  private func isExcluded(_ pair: Difference) throws -> Bool {
    try pair.store == nil && index.excludedCount > 0 && index.entry(of: pair.key) != nil
  }
}
