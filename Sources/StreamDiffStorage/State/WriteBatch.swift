import CRocksDB
import Synchronization

/// Changes for one atomic write to RocksDB.
final class WriteBatch: EngineBatch {
  let handle: OpaquePointer
  private let spares: SpareBatch?

  /// - Parameter spares: has the memory of an earlier batch, and gets this one's back.
  init(_ spares: SpareBatch? = nil) {
    self.spares = spares
    handle = spares?.take() ?? rocksdb_writebatch_create()
  }

  deinit {
    if spares?.put(handle, bytes: byteCount) != true { rocksdb_writebatch_destroy(handle) }
  }

  var byteCount: Int {
    var size = 0
    _ = rocksdb_writebatch_data(handle, &size)
    return size
  }

  func put(_ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer) {
    rocksdb_writebatch_put(handle, key.characters, key.count, value.characters, value.count)
  }

  func put(_ key: UnsafeRawBufferPointer, _ head: UnsafeRawBufferPointer, _ rest: UnsafeRawBufferPointer) {
    var (keyStart, keySize) = (key.characters, key.count)
    withUnsafeTemporaryAllocation(of: UnsafePointer<CChar>?.self, capacity: 2) { parts in
      withUnsafeTemporaryAllocation(of: Int.self, capacity: 2) { sizes in
        (parts[0], sizes[0]) = (head.characters, head.count)
        (parts[1], sizes[1]) = (rest.characters, rest.count)
        rocksdb_writebatch_putv(handle, 1, &keyStart, &keySize, 2, parts.baseAddress, sizes.baseAddress)
      }
    }
  }

  func delete(_ key: UnsafeRawBufferPointer) {
    rocksdb_writebatch_delete(handle, key.characters, key.count)
  }

  func delete(from lower: [UInt8], below upper: [UInt8]) {
    lower.withBytes { lower in
      upper.withBytes {
        rocksdb_writebatch_delete_range(handle, lower.characters, lower.count, $0.characters, $0.count)
      }
    }
  }
}

/// Keeps one batch that was used, since a new one grows from nothing: with batches of some MiB that takes a tenth of the time of a write.
final class SpareBatch: Sendable {
  /// The size up to which one is kept: four commands of a push.
  private static let maximumBytes = 5 << 20

  /// The batch's address, or 0.
  private let address = Atomic<UInt>(0)

  deinit { if let batch = take() { rocksdb_writebatch_destroy(batch) } }

  func take() -> OpaquePointer? { OpaquePointer(bitPattern: address.exchange(0, ordering: .acquiring)) }

  /// - Returns: whether it is kept.
  func put(_ batch: OpaquePointer, bytes: Int) -> Bool {
    guard bytes <= Self.maximumBytes else { return false }
    // Keeps its memory.
    rocksdb_writebatch_clear(batch)
    return address.compareExchange(expected: 0, desired: UInt(bitPattern: batch), ordering: .releasing)
      .exchanged
  }
}

extension UnsafeRawBufferPointer {
  var characters: UnsafePointer<CChar>? { baseAddress?.assumingMemoryBound(to: CChar.self) }
}
