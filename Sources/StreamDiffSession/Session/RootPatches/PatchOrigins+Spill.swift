package import StreamDiffCore
import Synchronization

extension PatchOrigins {
  /// Keeps segments in one unnamed file, which the first of them creates. The calls block.
  package static func store(in space: SpoolSpace) -> HeldPieces.Store {
    let file = SegmentFile(space)
    return { try file.append($0) }
  }
}

private final class SegmentFile: Sendable {
  /// The segments of a file of the largest size take about this much.
  private static let expectedBytes = 320 << 20

  private let space: SpoolSpace
  private let state = Mutex<(spill: SpillFile, room: UInt64, end: UInt64)?>(nil)

  init(_ space: SpoolSpace) { self.space = space }

  func append(_ bytes: [UInt8]) throws -> HeldPieces.Load {
    let (spill, offset) = try state.withLock { state in
      if state == nil {
        let place = space.place(for: Self.expectedBytes, result: 0)
        // The decoded changes need the same disk, and matter more.
        state = (try SpillFile(in: place.directory), place.room / 4, 0)
      }
      guard let (spill, room, end) = state, end + UInt64(bytes.count) <= room else { throw NoSpoolSpace() }
      state?.end += UInt64(bytes.count)
      return (spill, end)
    }
    try spill.file.write(bytes, at: offset, path: spill.path)
    return { [count = bytes.count] in
      try spill.file.bytes(at: offset, count: count, path: spill.path)
    }
  }
}
