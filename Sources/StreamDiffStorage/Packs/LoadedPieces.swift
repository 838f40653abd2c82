import StreamDiffCore

/// Pieces that were read from packs and match their checksums. Adjacent ones take one read, in whatever order they are wanted.
/// What it lends is valid as long as it exists.
final class LoadedPieces {
  private let files: PackFiles
  private let places: [PackPlace]
  private let memory: UnsafeMutableRawBufferPointer
  /// Where each piece begins in `memory`.
  private var starts: [Int]
  private var expanded: [UnsafeMutableRawBufferPointer] = []

  init(_ places: [PackPlace], from files: PackFiles) throws(StorageError) {
    self.files = files
    self.places = places
    memory = .allocate(byteCount: places.reduce(0) { $0 + Int($1.length) }, alignment: 8)
    starts = Array(repeating: 0, count: places.count)
    try readRuns()
    for (index, place) in places.enumerated() where CRC32C(packed(index).bytes) != place.checksum {
      throw damage(at: place, "a piece does not match its checksum")
    }
  }

  deinit {
    memory.deallocate()
    for buffer in expanded { buffer.deallocate() }
  }

  /// A piece as its pack holds it.
  func packed(_ index: Int) -> UnsafeRawBufferPointer { UnsafeRawBufferPointer(bytes(of: index)) }

  /// A piece as the engine would store it. `packed` is invalid for it afterwards.
  func entry(_ index: Int, of record: StoredDigest) throws(StorageError) -> UnsafeRawBufferPointer {
    let entry: UnsafeMutableRawBufferPointer = try expand(index, to: record.entryBytes)
    StoredEntry.withCheck(of: record.digest, entry.copyMemory)
    return UnsafeRawBufferPointer(entry)
  }

  func value(_ index: Int, bytes count: Int) throws(StorageError) -> UnsafeRawBufferPointer {
    let entry: UnsafeMutableRawBufferPointer = try expand(index, to: StoredEntry.checkBytes + count)
    return UnsafeRawBufferPointer(rebasing: entry[StoredEntry.checkBytes...])
  }

  private func bytes(of index: Int) -> UnsafeMutableRawBufferPointer {
    UnsafeMutableRawBufferPointer(rebasing: memory[starts[index]..<starts[index] + Int(places[index].length)])
  }

  private func expand(_ index: Int, to count: Int) throws(StorageError) -> UnsafeMutableRawBufferPointer {
    let packed: UnsafeMutableRawBufferPointer = bytes(of: index)
    guard packed.count < count else { return packed }
    let buffer: UnsafeMutableRawBufferPointer = .allocate(byteCount: count, alignment: 8)
    expanded.append(buffer)
    guard Snappy.decompress(UnsafeRawBufferPointer(packed).bytes, into: buffer) else {
      throw damage(at: places[index], "a piece cannot be decompressed")
    }
    return buffer
  }

  private func readRuns() throws(StorageError) {
    var waiting: ArraySlice<Int> = places.indices.sorted { places[$0].precedes(places[$1]) }[...]
    var filled: Int = 0
    while let first = waiting.first.map({ places[$0] }) {
      let start: Int = filled
      var end: UInt64 = UInt64(first.offset)
      while let index = waiting.first, places[index].pack == first.pack, places[index].offset == end {
        starts[index] = filled
        filled += Int(places[index].length)
        end = places[index].end
        waiting.removeFirst()
      }
      try files.read(
        first.pack, at: UInt64(first.offset),
        into: UnsafeMutableRawBufferPointer(rebasing: memory[start..<filled]))
    }
  }

  private func damage(at place: PackPlace, _ detail: String) -> StorageError {
    var error = files.noteDamage(in: place.pack, at: UInt64(place.offset), detail)
    error.isMismatch = true
    return error
  }
}
