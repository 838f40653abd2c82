import StreamDiffCore
import StreamDiffStorage
import StreamDiffStores
import StreamDiffSync

/// How a store differs from a keyspace, found without writing to either.
struct StoreSurvey: CustomStringConvertible {
  /// It leaves out keys whose deadlines have passed, which a store has dropped rightly.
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
      if plan.movesDeadlines { different += try Self.otherDeadlines(among: new, in: keyspace) }
      try index.adopt(observations)
      next = page.next
    }
    let group = try await keyspace.content()
    try count(DifferencePages(group, index), of: group) { store.scope.contains($0) && plan.contains($0) }
    unsupported = index.scratch.excludedCount
    measured.groupEntries = group.tree.count
    measured.storeEntries = index.count
    measured.groupRoot = group.tree.root
    measured.storeRoot = try index.scratch.refreshedTree().root
    measured.skipped = try index.listExclusions()
    measured.records = [.scanned: index.count + unsupported, .skipped: unsupported]
  }

  private mutating func count(
    _ differences: DifferencePages, of group: ReplicaContent, where isInPlan: ([UInt8]) -> Bool
  ) throws {
    var pages = differences
    let now = KeyDeadline.now
    while let page = try pages.next() {
      for pair in page where isInPlan(pair.key) {
        if pair.store == nil {
          let deadline = try group.publishedView?.deadline(of: pair.key, in: measured.keyspace)
          if deadline.map({ $0 > now }) ?? true { onlyInGroup += 1 }
        } else if pair.group == nil {
          onlyInStore += 1
        } else {
          different += 1
        }
      }
    }
  }

  /// The number of keys that the group has with the same value and another deadline.
  private static func otherDeadlines(
    among observations: [StoreIndex.Observation], in keyspace: MigratingKeyspace
  )
    throws -> Int
  {
    let view = try keyspace.replica.view()
    guard let record = view.keyspace(named: keyspace.name) else { return 0 }
    let known = try view.digests(
      in: record, ranges: observations.map { ($0.record.key, $0.record.key + [0]) })
    let digests = Set(known.map(\.digest))
    return try observations.count {
      guard let digest = $0.digest, digests.contains(digest) else { return false }
      return try view.deadline(of: $0.record.key, in: keyspace.name) != $0.record.deadline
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
