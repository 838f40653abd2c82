import Synchronization

/// A digest record with its store key, and the place in it.
struct PlacedDigest: Sendable {
  let key: [UInt8]
  let record: StoredDigest
  let place: PackPlace
}

/// The packs that a collection is emptying, each with the records that commits have pointed into it since the collection began.
/// The collection's scan may have missed those.
final class EmptyingPacks: Sendable {
  private let late: Mutex<[UInt32: [PlacedDigest]]> = Mutex([:])

  /// Call it before the scan for the packs' records.
  func begin(_ packs: [UInt32]) {
    late.withLock { $0 = Dictionary(uniqueKeysWithValues: packs.map { ($0, []) }) }
  }

  func end() { late.withLock { $0 = [:] } }

  /// Call it under the lock of commits, with the shared places that the commit has written.
  func note(_ records: [PlacedDigest]) {
    guard !records.isEmpty else { return }
    late.withLock { for record in records { $0[record.place.pack]?.append(record) } }
  }

  /// The records that were noted since the last call. Call it under the lock of commits.
  func take(_ pack: UInt32) -> [PlacedDigest] { late.withLock { $0.updateValue([], forKey: pack) ?? [] } }
}
