package import StreamDiffCore

/// The changes between two views of a mirror's source that concern deadlines. The target equals the earlier view. Calls block.
package struct MirrorChanges: Sendable {
  private let old: any SyncSource
  private let new: any SyncSource
  private let known: [PlannedOperation]?

  /// - Parameter known: the changes of values, if the caller has listed them.
  package init(from old: any SyncSource, to new: any SyncSource, known: [PlannedOperation]?) {
    (self.old, self.new, self.known) = (old, new, known)
  }

  /// How many keys were deleted without a deadline that has passed.
  package func deletions(at now: KeyDeadline) throws -> Int {
    var count = 0
    var page: [[UInt8]] = []
    func countPage() throws {
      count += page.count - (try old.countDue(among: page, at: now))
      page = []
    }
    func add(_ key: [UInt8]) throws {
      page.append(key)
      if page.count == SyncLimits.recordsPerRead { try countPage() }
    }
    if let known {
      for operation in known where operation.change == .delete { try add(operation.key) }
    } else {
      try Self.forEachDifference(from: old, to: new) { key, record in if record == nil { try add(key) } }
    }
    try countPage()
    return count
  }

  /// The operations on `NAME@deadlines` for the keys whose values have not changed.
  /// - Returns: `nil` if the changes of values are unknown, or the keys take more than `memory` bytes.
  package func deadlineOperations(memory: Int = 16 << 20) throws -> [PlannedOperation]? {
    struct TooMany: Error {}
    guard let known else { return nil }
    let rewritten = Set(known.map(\.key))
    var operations: [PlannedOperation] = []
    var bytes = 0
    do {
      try Self.forEachDifference(from: old.deadlines ?? DeadlineTable(), to: new.deadlines ?? DeadlineTable())
      {
        key, record in
        guard !rewritten.contains(key) else { return }
        bytes += key.count + MemoryLayout<PlannedOperation>.stride
        guard bytes <= memory else { throw TooMany() }
        let change: PlannedOperation.Change = record.map { .put(valueBytes: $0.valueBytes) } ?? .delete
        operations.append(PlannedOperation(key: key, change: change, expectation: .any))
      }
    } catch is TooMany { return nil }
    return operations
  }

  /// Reads only the leaves that differ.
  private static func forEachDifference(
    from old: any SyncSource, to new: any SyncSource,
    _ visit: (_ key: [UInt8], _ new: DigestRecord?) throws -> Void
  ) throws {
    try RootPatchContent(source: new).forEachDifference(
      from: RootPatchContent(source: old), in: new.tree.ranges(differingFrom: old.tree)
    ) { key, _, record in try visit(key, record) }
  }
}
