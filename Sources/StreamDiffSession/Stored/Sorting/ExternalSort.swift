import Glibc
import HeapModule
import StreamDiffCore

/// The memory that sorting a file of entries takes. Tests make it small.
package struct SortBounds: Sendable {
  /// Keys and values that all sorters of one file hold before they sort and write them: large enough that runs are few,
  /// and no more on a machine with many cores.
  package var heldBytes = 64 << 20
  /// A block of lines, and the longest line: a value of 1 MiB in which every byte is a `\u` escape fits.
  package var blockBytes = 8 << 20
  /// Where the rest is written; `nil` for `TMPDIR`.
  package var directory: String?

  package init() {}
}

/// Collects entries in any order and writes them out as sorted runs. A run has only the last entry of each key.
///
/// Memory stays at `arenaBytes`, half as much for references into them, and one entry. Not thread-safe.
package struct RunSorter {
  /// The most sorters of one file: with more, each would hold too little.
  package static let maximumSorters = 4

  private struct Reference {
    /// Eight bytes of the key, big-endian, after the bytes that all keys share: they decide most comparisons.
    var prefix: UInt64 = 0
    let sequence: UInt64
    let start: Int
    let keyBytes: UInt32
    /// -1 for a deletion.
    let valueBytes: Int32

    func key(in arena: UnsafeRawBufferPointer) -> UnsafeRawBufferPointer {
      UnsafeRawBufferPointer(rebasing: arena[start..<start + Int(keyBytes)])
    }

    func value(in arena: UnsafeRawBufferPointer) -> UnsafeRawBufferPointer? {
      let first = start + Int(keyBytes)
      return valueBytes < 0 ? nil : UnsafeRawBufferPointer(rebasing: arena[first..<first + Int(valueBytes)])
    }
  }

  package private(set) var runs: [Run] = []
  /// Where the runs are written; `nil` for `TMPDIR`.
  package var directory: String?
  private var arena: [UInt8] = []
  private var references: [Reference] = []
  private let arenaBytes: Int
  /// References take at most half the memory of the entries.
  private var maximumReferences: Int { arenaBytes / 64 }

  /// - Parameter sorters: the number of sorters that share `bounds.heldBytes`.
  package init(_ bounds: SortBounds, sharedBy sorters: Int = 2) {
    arenaBytes = bounds.heldBytes / sorters
    directory = bounds.directory
  }

  /// - Parameters:
  ///   - sequence: greater than that of every entry with the same key added before.
  ///   - write: appends the key, then the value, and returns their lengths; nil as the length of a deletion's value.
  ///     Returns nil to leave the entry out.
  package mutating func add<Failure: Error>(
    sequence: UInt64, _ write: (inout [UInt8]) throws(Failure) -> (keyBytes: Int, valueBytes: Int?)?
  ) throws(Failure) {
    if arena.isEmpty {
      // Reserves everything at once: an array that grows copies its bytes, and holds both copies meanwhile.
      arena.reserveCapacity(arenaBytes + Limits.keyBytes + Limits.valueBytes)
      references.reserveCapacity(maximumReferences)
    }
    let start = arena.count
    guard let (keyBytes, valueBytes) = try write(&arena) else {
      arena.removeSubrange(start...)
      return
    }
    references.append(
      Reference(
        sequence: sequence, start: start, keyBytes: UInt32(keyBytes),
        valueBytes: valueBytes.map { Int32($0) } ?? -1))
  }

  package var isFull: Bool { arena.count >= arenaBytes || references.count >= maximumReferences }

  /// Sorts the held entries and writes them as a run. Does nothing when there are none.
  package mutating func spill() throws(FileError) {
    guard !references.isEmpty else { return }
    var writer = SpillWriter(try SpillFile(in: directory))
    let result = arena.withUnsafeBytes { arena -> Result<Void, FileError> in
      Self.sort(&references, in: arena)
      do throws(FileError) {
        return .success(try Self.write(references, in: arena, to: &writer))
      } catch {
        return .failure(error)
      }
    }
    try result.get()
    runs.append(Run(spill: writer.spill, byteCount: writer.offset))
    arena.removeAll(keepingCapacity: true)
    references.removeAll(keepingCapacity: true)
  }

  private static func sort(_ references: inout [Reference], in arena: UnsafeRawBufferPointer) {
    let shared = sharedPrefixBytes(of: references, in: arena)
    for index in references.indices {
      let key = references[index].key(in: arena)
      references[index].prefix = (shared..<shared + 8).reduce(0) {
        $0 << 8 | ($1 < key.count ? UInt64(key[$1]) : 0)
      }
    }
    references.sort { lhs, rhs in
      if lhs.prefix != rhs.prefix { return lhs.prefix < rhs.prefix }
      let order = KeyOrder.compare(lhs.key(in: arena), rhs.key(in: arena))
      return order == 0 ? lhs.sequence < rhs.sequence : order < 0
    }
  }

  /// Counts the bytes with which all keys begin.
  private static func sharedPrefixBytes(of references: [Reference], in arena: UnsafeRawBufferPointer) -> Int {
    let first = references[0].key(in: arena)
    var shared = first.count
    for reference in references.dropFirst() {
      let key = reference.key(in: arena)
      shared = min(shared, key.count)
      while shared > 0, memcmp(first.baseAddress!, key.baseAddress!, shared) != 0 { shared -= 1 }
    }
    return shared
  }

  private static func write(
    _ references: [Reference], in arena: UnsafeRawBufferPointer, to writer: inout SpillWriter
  ) throws(FileError) {
    var hash = SHA256()
    for (index, reference) in references.enumerated() {
      let key = reference.key(in: arena)
      let isLast =
        index + 1 == references.count || KeyOrder.compare(key, references[index + 1].key(in: arena)) != 0
      guard isLast else { continue }
      let value = reference.value(in: arena)
      let bytes = value ?? UnsafeRawBufferPointer(rebasing: arena[..<0])
      let digest = EntryDigest.of(key: key.bytes, value: bytes.bytes, using: &hash)
      let entry = RunEntry(key: key, value: value, sequence: reference.sequence, digest: digest)
      try writer.append { entry.append(to: &$0) }
    }
    try writer.flush()
  }
}

/// A spill file with entries in key order.
package struct Run: Sendable {
  let spill: SpillFile
  let byteCount: UInt64
}

/// An entry of a run.
///
///     key length u32 | value length u32, or 2^32 - 1 for a deletion | sequence u64 | entry digest | key | value
///
/// Integers are little-endian. Of two entries with one key, the one with the greater sequence number is the later one.
package struct RunEntry {
  package static let headBytes = 16 + Digest.byteCount
  static let maximumBytes = headBytes + Limits.keyBytes + Limits.valueBytes
  private static let deletion = UInt32.max

  package let key: UnsafeRawBufferPointer
  /// nil when the key is deleted.
  package let value: UnsafeRawBufferPointer?
  let sequence: UInt64
  let digest: Digest

  init(key: UnsafeRawBufferPointer, value: UnsafeRawBufferPointer?, sequence: UInt64, digest: Digest) {
    (self.key, self.value, self.sequence, self.digest) = (key, value, sequence, digest)
  }

  /// Borrows the entry at the start of `bytes`.
  ///
  /// - Returns: nil when the bytes end within it.
  init?(reading bytes: UnsafeRawBufferPointer) {
    guard bytes.count >= Self.headBytes else { return nil }
    let keyBytes = Int(UInt32(littleEndian: bytes.loadUnaligned(as: UInt32.self)))
    let valueLength = UInt32(littleEndian: bytes.loadUnaligned(fromByteOffset: 4, as: UInt32.self))
    let valueBytes = valueLength == Self.deletion ? 0 : Int(valueLength)
    guard bytes.count >= Self.headBytes + keyBytes + valueBytes else { return nil }
    sequence = UInt64(littleEndian: bytes.loadUnaligned(fromByteOffset: 8, as: UInt64.self))
    digest = Digest(copying: UnsafeRawBufferPointer(rebasing: bytes[16..<Self.headBytes]).bytes)
    key = UnsafeRawBufferPointer(rebasing: bytes[Self.headBytes...].prefix(keyBytes))
    value =
      valueLength == Self.deletion
      ? nil : UnsafeRawBufferPointer(rebasing: bytes[(Self.headBytes + keyBytes)...].prefix(valueBytes))
  }

  var byteCount: Int { Self.headBytes + key.count + (value?.count ?? 0) }

  func append(to bytes: inout [UInt8]) {
    bytes.append(littleEndian: UInt32(key.count))
    bytes.append(littleEndian: value.map { UInt32($0.count) } ?? Self.deletion)
    bytes.append(littleEndian: sequence)
    digest.append(to: &bytes)
    bytes.append(contentsOf: key)
    if let value { bytes.append(contentsOf: value) }
  }
}

/// Merges runs into one order. Of several entries with one key the latest wins.
package enum RunMerge {
  /// The most runs that are read at a time: each takes a buffer of 256 KiB, or slightly over 1 MiB with large values.
  static let maximumWidth = 64

  /// Visits the latest entry of each key in key order, deletions included.
  ///
  /// - Parameter runs: at most `maximumWidth`.
  package static func forEach(
    _ runs: [Run], _ visit: (RunEntry) throws(FileError) -> Void
  ) throws(FileError) {
    var heap = Heap<RunCursor>()
    for run in runs {
      let cursor = try RunCursor(run)
      if cursor.entry != nil { heap.insert(cursor) }
    }
    var last: [UInt8] = []
    while let cursor = heap.min, let entry = cursor.entry {
      // The older entries of a key follow its latest one.
      if last.isEmpty || last.withUnsafeBytes({ KeyOrder.compare($0, entry.key) != 0 }) {
        try visit(entry)
        last.removeAll(keepingCapacity: true)
        last.append(contentsOf: entry.key)
      }
      try cursor.advance()
      if cursor.entry == nil { heap.removeMin() } else { heap.replaceMin(with: cursor) }
    }
  }

  /// Merges until at most `maximumWidth` runs are left.
  package static func narrowed(_ runs: [Run], in directory: String? = nil) throws(FileError) -> [Run] {
    var runs = runs
    while runs.count > maximumWidth {
      var writer = SpillWriter(try SpillFile(in: directory))
      try forEach(Array(runs.prefix(maximumWidth))) { entry throws(FileError) in
        try writer.append { entry.append(to: &$0) }
      }
      try writer.flush()
      runs = Array(runs.dropFirst(maximumWidth)) + [Run(spill: writer.spill, byteCount: writer.offset)]
    }
    return runs
  }
}

/// Reads a run from front to back. Cursors are ordered by their entries: by key, the latest entry of a key first.
private final class RunCursor: Comparable {
  private static let stepBytes = 256 << 10

  private let run: Run
  private var buffer: UnsafeMutableRawBufferPointer
  /// The bytes of `buffer` that are read and not yet passed.
  private var held: Range<Int> = 0..<0
  private var offset: UInt64 = 0

  /// The current entry, valid until the next `advance`; nil after the last one.
  private(set) var entry: RunEntry?

  init(_ run: Run) throws(FileError) {
    self.run = run
    buffer = .allocate(byteCount: Self.stepBytes, alignment: 16)
    try load()
  }

  deinit { buffer.deallocate() }

  static func < (lhs: RunCursor, rhs: RunCursor) -> Bool { lhs.order(before: rhs) < 0 }
  static func == (lhs: RunCursor, rhs: RunCursor) -> Bool { lhs.order(before: rhs) == 0 }

  private func order(before other: RunCursor) -> Int {
    guard let entry, let next = other.entry else { preconditionFailure("a cursor in a merge has an entry") }
    let order = KeyOrder.compare(entry.key, next.key)
    if order != 0 || entry.sequence == next.sequence { return order }
    return entry.sequence > next.sequence ? -1 : 1
  }

  func advance() throws(FileError) {
    guard let entry else { return }
    held = held.lowerBound + entry.byteCount..<held.upperBound
    try load()
  }

  private func load() throws(FileError) {
    while true {
      entry = RunEntry(reading: UnsafeRawBufferPointer(rebasing: buffer[held]))
      if entry != nil || (offset == run.byteCount && held.isEmpty) { return }
      guard offset < run.byteCount else {
        throw FileError(.changed, path: run.spill.path, "a sort file ends within an entry")
      }
      if held.count == buffer.count {
        // The entry is larger than the buffer.
        let larger = UnsafeMutableRawBufferPointer.allocate(
          byteCount: Self.stepBytes + RunEntry.maximumBytes, alignment: 16)
        larger.copyMemory(from: UnsafeRawBufferPointer(rebasing: buffer[held]))
        buffer.deallocate()
        buffer = larger
      } else {
        buffer.copyMemory(from: UnsafeRawBufferPointer(rebasing: buffer[held]))
      }
      held = 0..<held.count
      let room = UnsafeMutableRawBufferPointer(
        rebasing: buffer[held.upperBound...].prefix(Int(clamping: run.byteCount - offset)))
      let count = try run.spill.file.read(into: room, at: offset, path: run.spill.path)
      offset += UInt64(count)
      guard count == room.count else {
        throw FileError(.changed, path: run.spill.path, "a sort file was cut short")
      }
      held = 0..<held.count + count
    }
  }
}
