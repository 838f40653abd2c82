import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffStores

/// Saves the direct writes to a store that is only the copy, before the copier overwrites them.
///
/// In its first pass, a leader finds values that differ from the group's. They are direct writes, or the group's own older
/// values. The fingerprint that the previous leader recorded tells them apart, once the pass is complete.
final class StrayCollector {
  /// The memory for keys that wait for the end of the first pass. Further values are saved at once.
  private static let maximumSuspectBytes = 32 << 20

  private let strays: StrayKeyspace
  private let journal: MigrationJournal
  private let progress: MigrationProgress
  private let index: StoreIndex

  /// Blocks.
  init(
    _ keyspace: MigratingKeyspace, _ record: MigrationRecord, _ progress: MigrationProgress, index: StoreIndex
  )
    throws
  {
    strays = StrayKeyspace(of: keyspace)
    journal = MigrationJournal(of: keyspace, record)
    self.progress = progress
    self.index = index
    guard index.pass == 0, record.owner == .group, let recorded = try journal.fingerprint() else { return }
    index.audit = StoreIndex.Audit(recorded: recorded, found: StoreFingerprint(toCompareWith: recorded))
  }

  /// - Parameter direct: changes that this leader did not make.
  func save(_ direct: [StoreIndex.Observation]) async throws {
    try await save(direct.filter { !$0.hasExpired }.map(\.stray))
  }

  /// - Parameter found: values that differ from the group's when the first pass began.
  func suspect(_ found: [StoreIndex.Observation], areFromFeed: Bool) async throws {
    var uncertain: [(StrayKeyspace.Kind, StoreRecord)] = []
    for observation in found {
      if !areFromFeed, let bytes = index.audit?.suspectBytes, bytes < Self.maximumSuspectBytes {
        index.audit?.suspects.append(observation.record.key)
        index.audit?.suspectBytes += observation.record.key.count + 64
      } else {
        uncertain.append((observation.new == nil ? .delete : .uncertain, observation.record))
      }
    }
    try await save(uncertain)
  }

  /// Saves values with a TTL or a lease that the migration does not move. The group writes none, and it restores its own value when they expire.
  func saveExpiring(_ observations: [StoreIndex.Observation]) async throws {
    let records = observations.compactMap { observation in
      observation.record.expiringValue.map { StoreRecord(key: observation.record.key, content: .value($0)) }
    }
    try await save(records.filter { try $0.value != nil && !strays.holds($0, as: .put) }.map { (.put, $0) })
  }

  /// Saves the suspects that the recorded fingerprint does not explain. Call it after each pass that precedes a round.
  /// - Parameter storeTime: read after the pass.
  func endPass(over store: any ExternalStore, storeTime: KeyDeadline?) async throws {
    if let audit = index.audit {
      var keys = try audit.suspects.filter {
        let deadline = try index.scratch.entry(of: $0)?.deadline
        return !audit.found.agrees(with: audit.recorded, on: $0, deadline: deadline, storeTime: storeTime)
      }[...]
      while !keys.isEmpty {
        // Few at a time, because each value may have 1 MiB.
        let records = try await store.read(Array(keys.prefix(16)))
        try await save(records.filter { $0.value != nil }.map { (.uncertain, $0) })
        keys = keys.dropFirst(16)
      }
      index.audit = nil
    }
    try await announce([])
  }

  /// Records what the store holds, and that these differences are about to be copied to it.
  func announce(_ differences: [DifferencePages.Difference]) async throws {
    var fingerprint = index.fingerprint
    for pair in differences {
      fingerprint.allow(
        replacing: pair.store?.digest, with: pair.group?.digest, for: pair.key,
        deadlines: (pair.store?.deadline, pair.group?.deadline))
    }
    try await journal.record(fingerprint)
  }

  private func save(_ found: [(kind: StrayKeyspace.Kind, record: StoreRecord)]) async throws {
    guard !found.isEmpty else { return }
    progress.report { $0.sawStrays() }
    try await strays.save(found)
    progress.count(.stray, found.count)
  }
}

extension StoreIndex.Observation {
  /// What is saved of a direct write.
  fileprivate var stray: (kind: StrayKeyspace.Kind, record: StoreRecord) {
    guard let digest else { return (.delete, record) }
    guard digest == old?.digest else { return (.put, record) }
    let deadline = record.deadline?.description ?? "never"
    return (.expire, StoreRecord(key: record.key, content: .value(Array(deadline.utf8))))
  }

  /// Whether a key with a TTL or a lease is gone. Its value was saved, and no client deleted the group's.
  fileprivate var hasExpired: Bool {
    new == nil && [UnsupportedReason.ttl, .lease].contains { old == .excluded(reason: "\($0)") }
  }
}
