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
      return digest.map { .value($0, bytes: record.value?.count ?? 0, deadline: record.deadline) }
    }

    var digest: Digest? { if case .put(let entry, _) = write { entry } else { nil } }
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

  typealias Expiry = (deadline: KeyDeadline, key: [UInt8])

  private static let expiryPageKeys = 1024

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
  /// No key of the store has an earlier deadline. Searches begin here, behind the rows that were deleted.
  private var earliestDeadline: KeyDeadline?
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
      let write = WriteLedger.Write(
        key: record.key, value: record.value, deadline: record.deadline, using: &hash)
      observations.append(Observation(record: record, write: write, old: try scratch.entry(of: record.key)))
    }
    return observations
  }

  func adopt(_ observations: [Observation]) throws {
    try scratch.update(observations.map { ($0.record.key, $0.old, $0.new) }, pass: pass)
    for observation in observations {
      let old = observation.old?.digest
      if old != nil { count -= 1 }
      if observation.digest != nil { count += 1 }
      let deadlines = (old: observation.old?.deadline, new: observation.new?.deadline)
      guard old != observation.digest || deadlines.old != deadlines.new else { continue }
      if let deadline = deadlines.new { earliestDeadline = min(earliestDeadline ?? deadline, deadline) }
      let key = observation.record.key
      fingerprint.replace(old, with: observation.digest, for: key, deadlines: deadlines)
      audit?.found.replace(old, with: observation.digest, for: key, deadlines: deadlines)
    }
  }

  /// A page of the keys whose deadlines are `time` or earlier.
  /// - Parameter previous: the end of the page before.
  func due(at time: KeyDeadline, after previous: Expiry?) throws -> [Expiry] {
    if let previous { return try expiries(from: (previous.deadline, previous.key + [0]), through: time) }
    guard let earliest = earliestDeadline, earliest <= time else { return [] }
    let found = try scratch.expiries(from: (earliest, []), through: time, limit: Self.expiryPageKeys)
    earliestDeadline = found.first?.deadline
    return found.filter { $0.deadline <= time }
  }

  /// Keeps the fingerprint's horizon ahead of the store's clock.
  /// - Returns: whether it has moved.
  @discardableResult
  func moveHorizon(for storeTime: KeyDeadline?) throws -> Bool {
    // A failure must not leave half of the entries refiled.
    var moved = fingerprint
    guard let storeTime, let passed = moved.moveHorizon(for: storeTime) else { return false }
    var page = try expiries(from: (passed.lowerBound, []), through: passed.upperBound)
    while let last = page.last {
      for (deadline, key) in page {
        if let digest = try scratch.entry(of: key)?.digest {
          moved.refile(digest, for: key, deadline: deadline)
        }
      }
      page = try due(at: passed.upperBound, after: last)
    }
    fingerprint = moved
    return true
  }

  private func expiries(from start: Expiry, through time: KeyDeadline) throws -> [Expiry] {
    try scratch.expiries(from: start, through: time, limit: Self.expiryPageKeys).filter {
      $0.deadline <= time
    }
  }

  func listExclusions() throws -> [MigrationStatus.ListedKey] {
    try scratch.exclusions(limit: MigrationStatus.listLimit).map {
      MigrationStatus.ListedKey(Array($0.key.prefix(Limits.keyBytes)), reason: $0.reason)
    }
  }

  /// Makes entries of the group count on both sides. Nobody can write them, and they only expire. So the roots then differ
  /// only by the other keys, and the group needs no second tree.
  func leaveOut(_ differences: [DifferencePages.Difference]) throws {
    guard !differences.isEmpty else { return }
    try scratch.update(differences.map { ($0.key, $0.store, $0.group) }, pass: pass, listsExpiries: false)
    leftOut += differences.count { $0.store == nil } - differences.count { $0.group == nil }
  }
}

extension [StoreIndex.Observation] {
  /// The observations whose values or deadlines the keyspace lacks.
  func differing(from view: StateView, in name: KeyspaceName) throws -> [(
    observation: Element, isInDeadlineAlone: Bool
  )] {
    guard let record = view.keyspace(named: name) else { throw MigrationSuperseded() }
    var known = try view.digests(in: record, ranges: map { ($0.record.key, $0.record.key + [0]) })[...]
    return try compactMap {
      let key = $0.record.key
      guard $0.digest == (known.first?.key == key ? known.popFirst()?.digest : nil) else {
        return ($0, false)
      }
      return try view.deadline(of: key, in: name) == $0.new?.deadline ? nil : ($0, true)
    }
  }
}
