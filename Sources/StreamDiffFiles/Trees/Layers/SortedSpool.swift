/// Sorts small records by key in temporary files, so that its memory does not grow with their number. A later record of a
/// key replaces an earlier one. Calls block.
package struct SortedSpool: Sendable {
  private static let heldBytes = 8 << 20

  private var sorter: RunSorter
  private var sequence: UInt64 = 0

  package init() {
    var bounds = SortBounds()
    bounds.heldBytes = Self.heldBytes
    sorter = RunSorter(bounds, sharedBy: 1)
  }

  /// - Parameter key: not empty.
  package mutating func add(_ key: [UInt8], _ record: [UInt8]) throws(FileError) {
    sequence += 1
    try sorter.add(key, record, sequence: sequence)
  }

  /// Visits the latest record of each key, in key order.
  package consuming func forEach(_ visit: (_ key: [UInt8], _ record: [UInt8]) throws -> Void) throws {
    try sorter.spill()
    var failure: (any Error)?
    do {
      try RunMerge.forEach(try RunMerge.narrowed(sorter.runs)) { entry throws(FileError) in
        do { try visit(Array(entry.key), entry.value.map { Array($0) } ?? []) } catch {
          failure = error
          throw FileError(.io, "\(error)")
        }
      }
    } catch {
      throw failure ?? error
    }
  }
}

extension RunSorter {
  /// Adds an entry, and writes a run if the memory is full.
  /// - Parameter value: `nil` for a deletion.
  mutating func add<Bytes: Collection<UInt8>>(_ key: Bytes, _ value: Bytes?, sequence: UInt64)
    throws(FileError)
  {
    add(sequence: sequence) { arena throws(Never) -> (keyBytes: Int, valueBytes: Int?)? in
      arena.append(contentsOf: key)
      if let value { arena.append(contentsOf: value) }
      return (key.count, value?.count)
    }
    if isFull { try spill() }
  }
}
