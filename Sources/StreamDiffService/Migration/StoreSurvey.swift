import StreamDiffCore
import StreamDiffStorage
import StreamDiffStores
import StreamDiffFiles

/// How a store differs from a keyspace, found without writing to either.
struct StoreSurvey: CustomStringConvertible {
  private(set) var onlyInGroup = 0
  private(set) var onlyInStore = 0
  /// Keys that have another value or another deadline.
  private(set) var different = 0
  private(set) var census = KeyCensus()
  private var unsupported = 0
  private var measured: MigrationStatus

  /// - Parameter store: if its scope lacks the plan's patterns, the census also counts the excluded keys.
  init(of store: any ExternalStore, _ keyspace: MigratingKeyspace, _ plan: MigrationPlan) async throws {
    measured = MigrationStatus(of: keyspace.name)
    measured.plan = plan
    var survey = self
    try await ReadPool.onOwnThread { try await survey.read(store, keyspace) }
    self = survey
  }

  private mutating func read(_ store: any ExternalStore, _ keyspace: MigratingKeyspace) async throws {
    let plan = measured.plan
    let index = try StoreIndex(in: keyspace.environment.scratchDirectory)
    var next: StoreCursor? = .start
    while let cursor = next {
      let page = try await store.scan(from: cursor)
      var records: [StoreRecord] = []
      for record in page.records {
        if plan.contains(record.key) { records.append(record) } else { census.add(record, isExcluded: true) }
      }
      let observations = try index.compare(records)
      // A scan may return a key twice.
      let new = observations.filter { $0.old == nil }
      for observation in new { census.add(observation.record, isExcluded: false) }
      try index.adopt(observations)
      next = page.next
    }
    let group = try await keyspace.content()
    let storeTime = try await plan.movesDeadlines ? store.clock().latest : nil
    try count(DifferencePages(group, index), storeTime: storeTime) {
      store.scope.contains($0) && plan.contains($0)
    }
    unsupported = index.scratch.excludedCount
    measured.groupEntries = group.tree.count
    measured.storeEntries = index.count
    measured.groupRoot = group.tree.root
    measured.storeRoot = try index.scratch.refreshedTree().root
    measured.skipped = try index.listExclusions()
    measured.records = [.scanned: index.count + unsupported, .skipped: unsupported]
  }

  /// A key that is due counts as absent: the store may have dropped it, and the group may have expired the store's copy.
  private mutating func count(
    _ differences: DifferencePages, storeTime: KeyDeadline?, where isInPlan: ([UInt8]) -> Bool
  ) throws {
    var pages = differences
    let eitherTime = storeTime.map { max($0, .now) }
    while let page = try pages.next() {
      for pair in page where isInPlan(pair.key) {
        let isInGroup = pair.group.map { !$0.deadline.isDue(at: storeTime) } ?? false
        let isInStore = pair.store.map { !$0.deadline.isDue(at: isInGroup ? storeTime : eitherTime) } ?? false
        switch (isInGroup, isInStore) {
        case (true, true): different += 1
        case (true, false): onlyInGroup += 1
        case (false, true): onlyInStore += 1
        case (false, false): break
        }
      }
    }
  }

  /// The result of a dry run.
  func status(of record: MigrationRecord?) -> MigrationStatus {
    var status = measured
    status.owner = record?.owner ?? status.plan.origin
    status.phase = record?.phase ?? .copy
    status.keyCounts = census.counts
    return status
  }

  var description: String {
    "\(onlyInStore) keys are only in the store, \(onlyInGroup) only in the group, \(different) differ, "
      + "and \(unsupported) cannot be carried over"
  }
}
