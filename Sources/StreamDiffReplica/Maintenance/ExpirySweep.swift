import StreamDiffCore
import StreamDiffStorage

/// Finds the due keys that the group expires while a store owns the rest of their keyspace.
///
/// The store's keys stay at the head of the queue until the migration copies their expiry, which a suspension delays
/// without limit. So each search continues behind the previous one, and the sweep starts again after the last due key.
struct ExpirySweep {
  /// The most entries that one search reads.
  private static let examinedKeys = 4096

  private var position: [UInt8]?

  /// - Parameter floor: the queue has no entry below this key.
  mutating func next(
    in index: DeadlineIndex, of view: StateView, from floor: [UInt8], at time: KeyDeadline, limit: Int,
    under migration: MigrationRecord
  ) throws -> ArraySlice<(key: [UInt8], deadline: KeyDeadline)> {
    let due = try view.expiries(
      in: index, from: position ?? floor, before: time + .milliseconds(1), limit: Self.examinedKeys)
    let found = due.filter { migration.expires($0.key) }.prefix(limit)
    let last = found.count == limit ? found.last : due.count == Self.examinedKeys ? due.last : nil
    position = last.map { DeadlineIndex.expiry(of: $0.key, at: $0.deadline).key + [0] }
    return found
  }
}
