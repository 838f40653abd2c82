import StreamDiffCore

/// Where a layer keeps a value, and what the value must hash to. An empty value has no place.
struct StoredValue: Hashable, Sendable {
  /// The SHA-256 of the value alone.
  var digest: Digest
  var bytes: Int
  var block = 0
  var offset = 0

  var range: Range<Int> { offset..<offset + bytes }

  fileprivate func follows(_ previous: StoredValue?) -> Bool {
    previous?.block == block && previous?.range.upperBound == offset
  }
}

/// A decoded page of a layer's index: puts and deletions in key order.
///
///     for each entry: bytes shared with the previous key | rest of the key | flags | [SHA-256] | [size] | [block | offset]
///
/// A deletion has no flags set, and ends there.
package final class IndexPage: Sendable {
  fileprivate enum Flag {
    static let put = 1
    /// The key ends with the value's SHA-256, as that of a file's piece does.
    static let hashInKey = 2
    /// The value starts where the page's previous one ends.
    static let follows = 4
  }

  /// The limit on a page's keys once their shared prefixes are expanded.
  fileprivate static let expandedBytes = 1 << 20

  private let keys: UnsafeKeys
  /// Where each key ends in `keys`, after a leading zero.
  private let ends: [Int32]
  /// `nil` for a deletion.
  let values: [StoredValue?]

  /// Keys at a fixed address, so that a merge can compare those of several pages without copying them. Never changed.
  private struct UnsafeKeys: @unchecked Sendable { let buffer: UnsafeMutableRawBufferPointer }

  package init(decoding bytes: [UInt8]) throws(RepositoryError) {
    var reader = FieldReader(bytes[...], of: "a layer's index")
    var (keys, key, ends, values) = ([UInt8](), [UInt8](), [Int32(0)], [StoredValue?]())
    var previous: StoredValue?
    repeat {
      let shared = try reader.number("shared length of a key", atMost: key.count)
      let rest = try reader.counted("length of a key", atMost: Limits.keyBytes - shared)
      guard let first = rest.first, shared == key.count || key[shared] < first else {
        throw reader.malformed("its keys are not in order")
      }
      key.removeSubrange(shared...)
      key += rest
      keys += key
      guard keys.count <= Self.expandedBytes + Limits.keyBytes else {
        throw reader.malformed("a page is too large")
      }
      ends.append(Int32(keys.count))
      let value = try Self.value(of: key, after: previous, from: &reader)
      if let value, value.bytes > 0 { previous = value }
      values.append(value)
    } while !reader.isAtEnd
    let buffer = UnsafeMutableRawBufferPointer.allocate(byteCount: keys.count, alignment: 8)
    keys.withUnsafeBytes { buffer.copyMemory(from: $0) }
    (self.keys, self.ends, self.values) = (UnsafeKeys(buffer: buffer), ends, values)
  }

  deinit { keys.buffer.deallocate() }

  private static func value(of key: [UInt8], after previous: StoredValue?, from reader: inout FieldReader)
    throws(RepositoryError) -> StoredValue?
  {
    let flags = try reader.number("set of flags", atMost: Flag.put | Flag.hashInKey | Flag.follows)
    guard flags != 0 else { return nil }
    guard flags & Flag.put != 0, flags & Flag.hashInKey == 0 || key.count >= Digest.byteCount else {
      throw reader.malformed("an entry has invalid flags")
    }
    let digest =
      flags & Flag.hashInKey == 0
      ? try reader.digest() : key.suffix(Digest.byteCount).withUnsafeBytes { Digest(copying: $0.bytes) }
    var value = StoredValue(
      digest: digest, bytes: try reader.number("size of a value", atMost: Limits.valueBytes))
    if flags & Flag.follows != 0 {
      guard let previous, value.bytes > 0 else { throw reader.malformed("a value follows no other") }
      (value.block, value.offset) = (previous.block, previous.range.upperBound)
    } else if value.bytes > 0 {
      value.block = try reader.number("number of a block")
      value.offset = try reader.number("offset of a value", atMost: RepositoryLimits.largestBlockBytes)
    }
    return value
  }

  package var count: Int { values.count }

  var memoryBytes: Int { keys.buffer.count + count * (MemoryLayout<StoredValue?>.stride + 4) }

  /// The key is valid as long as the page.
  func key(at position: Int) -> UnsafeRawBufferPointer {
    UnsafeRawBufferPointer(rebasing: keys.buffer[Int(ends[position])..<Int(ends[position + 1])])
  }

  /// The position of the first key that is not below `key`.
  func position(from key: [UInt8]) -> Int {
    key.withUnsafeBytes { key in
      (0..<count).partitioningIndex { !KeyOrder.precedes(self.key(at: $0), key) }
    }
  }

  /// Refuses a page whose keys or values lie outside what the table allows it.
  package func check(asPage number: Int, of table: LayerTable) throws(RepositoryError) {
    let next = table.firstKeys.dropFirst(number + 1).first
    let fits = values.allSatisfy { value in
      guard let value, value.bytes > 0 else { return true }
      return value.block < table.values.blockCount
        && value.range.upperBound <= table.values[value.block].plainBytes
    }
    guard fits, table.firstKeys.indices.contains(number), key(at: 0).elementsEqual(table.firstKeys[number]),
      next.map({ position(from: $0) == count }) ?? true
    else {
      throw RepositoryError(.damaged, "page \(number) of a layer's index contradicts the layer's table")
    }
  }
}

/// Encodes one page of an index.
struct IndexPageWriter {
  private var writer = FieldWriter()
  private(set) var firstKey: [UInt8]?
  private var lastKey: [UInt8] = []
  private var previous: StoredValue?
  private var expandedBytes = 0

  var bytes: [UInt8] { writer.bytes }
  var isFull: Bool {
    writer.bytes.count >= RepositoryLimits.pageBytes || expandedBytes >= IndexPage.expandedBytes
  }

  /// - Parameters:
  ///   - key: above all earlier ones.
  ///   - value: `nil` for a deletion.
  mutating func append(_ key: [UInt8], _ value: StoredValue?) {
    precondition(KeyOrder.precedes(lastKey, key), "the keys of an index must rise")
    var shared = 0
    while shared < lastKey.count, key[shared] == lastKey[shared] { shared += 1 }
    writer.number(shared)
    writer.counted(key[shared...])
    (firstKey, lastKey) = (firstKey ?? key, key)
    expandedBytes += key.count
    guard let value else { return writer.number(0) }

    let isInKey =
      key.count >= Digest.byteCount
      && key.suffix(Digest.byteCount).withUnsafeBytes { Digest(copying: $0.bytes) } == value.digest
    let follows = value.bytes > 0 && value.follows(previous)
    writer.number(
      IndexPage.Flag.put | (isInKey ? IndexPage.Flag.hashInKey : 0) | (follows ? IndexPage.Flag.follows : 0))
    if !isInKey { writer.digest(value.digest) }
    writer.number(value.bytes)
    guard value.bytes > 0 else { return }
    if !follows {
      writer.number(value.block)
      writer.number(value.offset)
    }
    previous = value
  }
}
