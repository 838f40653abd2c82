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
  func packed(_ index: Int) -> UnsafeRawBufferPointer {
    UnsafeRawBufferPointer(rebasing: memory[starts[index]..<starts[index] + Int(places[index].length)])
  }

  /// A piece as the engine would store it, in `count` bytes.
  func entry(_ index: Int, bytes count: Int) throws(StorageError) -> UnsafeRawBufferPointer {
    let packed: UnsafeRawBufferPointer = packed(index)
    guard packed.count < count else { return packed }
    let buffer: UnsafeMutableRawBufferPointer = .allocate(byteCount: count, alignment: 8)
    expanded.append(buffer)
    guard Snappy.decompress(packed.bytes, into: buffer) else {
      throw damage(at: places[index], "a piece cannot be decompressed")
    }
    return UnsafeRawBufferPointer(buffer)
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
    files.noteDamage(in: place.pack, at: UInt64(place.offset), "\(detail); restore it from another copy")
  }
}
