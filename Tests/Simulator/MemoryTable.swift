import Glibc
import StreamDiffCore

/// Records in bytewise order of their keys. A view is a copy: copies share every chunk that neither changed.
struct MemoryTable: Sendable {
  typealias Record = (key: [UInt8], value: [UInt8])
  /// One change of a batch; a `nil` value removes the record.
  typealias Change = (key: [UInt8], value: [UInt8]?)

  /// Points to a record, or to the end.
  struct Position {
    fileprivate var chunk: Int
    fileprivate var record: Int
  }

  /// Grows with the square root of a large table, since a change may copy both a chunk and the list of chunks.
  private var longestChunk: Int { max(64, chunks.count / 8) }

  /// Consecutive records. No chunk is empty, and none grows beyond `longestChunk`: a change copies one of them, and
  /// the list of chunks if a copy of the table shares it.
  private var chunks: [[Record]] = []

  /// Tells apart what replicas of a group have at one index: the entries of all keyspaces, their digests, and the records of the
  /// system. Merkle leaves and copies of records are written when it suits each replica (`StoreKey` in StreamDiffStorage).
  private(set) var content: UInt64 = 0

  var end: Position { Position(chunk: chunks.count, record: 0) }

  /// - Returns: `nil` at the end.
  subscript(position: Position) -> Record? {
    position.chunk < chunks.count ? chunks[position.chunk][position.record] : nil
  }

  /// The first record at or after `key`.
  func position(of key: [UInt8]) -> Position {
    guard !chunks.isEmpty else { return end }
    let found = place(of: key)
    return found.record < chunks[found.chunk].count ? found : Position(chunk: found.chunk + 1, record: 0)
  }

  /// - Parameter position: not the end.
  func position(after position: Position) -> Position {
    position.record + 1 < chunks[position.chunk].count
      ? Position(chunk: position.chunk, record: position.record + 1)
      : Position(chunk: position.chunk + 1, record: 0)
  }

  func value(of key: [UInt8]) -> [UInt8]? {
    guard let record = self[position(of: key)], record.key == key else { return nil }
    return record.value
  }

  /// Applies the changes in order.
  mutating func apply(_ batch: [Change]) {
    for (key, value) in batch {
      if let value { set(key, value) } else { remove(key) }
    }
  }

  /// The sum does not depend on the order of the records, nor on where a piece is stored: a piece counts by its digest
  /// record alone, without the place.
  private static func digest(_ key: [UInt8], _ value: [UInt8]) -> UInt64 {
    guard let area = key.first, area == 1 || area == 2 || area == 4 else { return 0 }
    if area == 1, PackPolicy.packs(key: key.span.bytes, valueBytes: value.count - 8, in: .directory) {
      return 0
    }
    // A pack may also hold a long value of a history. Members may differ in their format.
    if area == 1, value.count - 8 >= 2048, HistoryKey.digest(ofValueAt: Array(key.dropFirst(5))) != nil {
      return 0
    }
    // Only the member that could not read a piece stores its check without the bytes.
    if area == 1, value.count == 8,
      PackPolicy.isPiece(key.span.bytes) || HistoryKey.digest(ofValueAt: Array(key.dropFirst(5))) != nil
    {
      return 0
    }
    if key == [4, 0] { return 0 }
    var digest = RunDigest()
    digest.fold(key)
    digest.fold(
      area == 2 && value.count > PlacedRecord.placeStart ? Array(value[..<PlacedRecord.placeStart]) : value)
    return digest.state
  }

  private mutating func set(_ key: [UInt8], _ value: [UInt8]) {
    content &+= Self.digest(key, value)
    guard !chunks.isEmpty else {
      chunks = [[(key, value)]]
      return
    }
    let place = place(of: key)
    let (chunk, record) = (place.chunk, place.record)
    if record < chunks[chunk].count, chunks[chunk][record].key == key {
      content &-= Self.digest(key, chunks[chunk][record].value)
      chunks[chunk][record].value = value
      return
    }
    chunks[chunk].insert((key, value), at: record)
    guard chunks[chunk].count > longestChunk else { return }
    let second = Array(chunks[chunk][(longestChunk / 2)...])
    chunks[chunk].removeLast(second.count)
    chunks.insert(second, at: chunk + 1)
  }

  private mutating func remove(_ key: [UInt8]) {
    let position = position(of: key)
    guard let found = self[position], found.key == key else { return }
    content &-= Self.digest(key, found.value)
    let chunk = position.chunk
    chunks[chunk].remove(at: position.record)
    // Joined with the next one while both are short, so that a shrinking table does not keep all its chunks.
    if chunks[chunk].isEmpty {
      chunks.remove(at: chunk)
    } else if chunk + 1 < chunks.count, chunks[chunk].count + chunks[chunk + 1].count <= longestChunk / 2 {
      chunks[chunk] += chunks.remove(at: chunk + 1)
    }
  }

  /// The chunk that `key` belongs to, and the number of records before it there. There must be a chunk.
  private func place(of key: [UInt8]) -> Position {
    let chunk = max(0, Self.count(in: chunks) { !Self.precedes(key, $0[0].key) } - 1)
    return Position(chunk: chunk, record: Self.count(in: chunks[chunk]) { Self.precedes($0.key, key) })
  }

  /// The number of elements at the beginning for which `condition` holds. It holds for none after them.
  private static func count<Element>(in elements: [Element], where condition: (Element) -> Bool) -> Int {
    var (low, high) = (0, elements.count)
    while low < high {
      let middle = (low + high) / 2
      if condition(elements[middle]) { low = middle + 1 } else { high = middle }
    }
    return low
  }

  private static func precedes(_ left: [UInt8], _ right: [UInt8]) -> Bool {
    let order = memcmp(left, right, min(left.count, right.count))
    return order == 0 ? left.count < right.count : order < 0
  }
}
