/// A pack, and how much of it digest records name.
package struct PackUsage: Hashable, Sendable {
  package let number: UInt32
  package let bytes: UInt64
  package let liveBytes: UInt64

  package init(number: UInt32, bytes: UInt64, liveBytes: UInt64) {
    self.number = number
    self.bytes = bytes
    self.liveBytes = min(liveBytes, bytes)
  }

  package var garbage: UInt64 { bytes - liveBytes }
}

/// Decides which values go to packs, and which packs are worth rewriting.
package struct PackPolicy: Hashable, Sendable {
  /// Smaller values compress and scan better together, in the blocks of a table.
  package static let minimumValueBytes: Int = 2048
  /// Restarts, snapshots and surveys each end a pack early. More small packs than this are merged.
  private static let smallPacks: Int = 64
  /// A step keeps the keys of its pieces in memory.
  private static let maximumStepBytes: UInt64 = 1 << 30

  /// Whether a key ends like that of a piece: `path | 0 | tag | SHA-256`.
  package static func isPiece(_ key: RawSpan) -> Bool {
    let tag: Int = key.byteCount - Digest.byteCount - 1
    return unsafe tag > 0 && key.unsafeLoad(fromByteOffset: tag, as: UInt8.self) == ContentID.pieceTag
  }

  package static func packs(key: RawSpan, valueBytes: Int, in kind: KeyspaceKind) -> Bool {
    kind == .directory && valueBytes >= minimumValueBytes && isPiece(key)
  }

  /// The pieces that a pack takes from the operations on a directory.
  package static func packed(in operations: EncodedOperations) -> [PieceTable.Piece] {
    let pieces: [PieceTable.Piece] = operations.pieces
    func isPacked(_ piece: PieceTable.Piece) -> Bool { piece.put.value.count >= minimumValueBytes }
    return pieces.allSatisfy(isPacked) ? pieces : pieces.filter(isPacked)
  }

  /// The bytes of one batch that repay the sync of a pack, and the padding before the next append.
  package static func minimumAppend(packBytes: UInt64) -> Int { Int(min(128 << 10, packBytes / 4)) }

  /// Whether enough was appended to look for garbage that no deletion has announced, as that of overwritten pieces.
  package static func isSurveyDue(appended: UInt64, total: UInt64, packBytes: UInt64) -> Bool {
    appended >= max(total / 4, 4 * packBytes)
  }

  private let isThorough: Bool
  private let hasRoom: Bool
  private let packBytes: UInt64
  private let stepBytes: UInt64

  /// - Parameters:
  ///   - isThorough: disk space is short, or an operator asked for a compaction.
  ///   - spareBytes: the disk space that is free for new packs.
  ///   - hasRoom: the disk could hold the state once more.
  package init(isThorough: Bool, packBytes: UInt64, spareBytes: UInt64, hasRoom: Bool = false) {
    self.hasRoom = hasRoom
    self.isThorough = isThorough
    self.packBytes = packBytes
    stepBytes = min(spareBytes / 2, Self.maximumStepBytes)
  }

  /// The packs to rewrite, the emptiest first. A step writes its output before it removes its input.
  package func steps(for packs: [PackUsage]) -> [[PackUsage]] {
    var steps: [[PackUsage]] = []
    var room: UInt64 = 0
    for pack in select(from: packs) {
      if steps.isEmpty || pack.liveBytes > room {
        steps.append([])
        room = stepBytes
      }
      steps[steps.count - 1].append(pack)
      room -= min(room, pack.liveBytes)
    }
    return steps
  }

  /// Garbage may reach a quarter of the live bytes, and is then cut to an eighth. A thorough collection leaves no pack with more
  /// than a sixteenth, which is above what padding can take.
  ///
  /// Those bounds cost several written bytes for each one that they free. So a disk with room keeps each pack until half of it is
  /// garbage: a collection then writes no more than it frees, and garbage may reach the size of the live bytes.
  private func select(from packs: [PackUsage]) -> [PackUsage] {
    let emptiestFirst: [PackUsage] = packs.sorted {
      Double($0.liveBytes) * Double($1.bytes) < Double($1.liveBytes) * Double($0.bytes)
    }
    let live: UInt64 = packs.reduce(0) { $0 + $1.liveBytes }
    var garbage: UInt64 = packs.reduce(0) { $0 + $1.garbage }
    let isExceeded: Bool = garbage > max(live / 4, CompactionPolicy(isBelowFloor: false).minimumGarbage)
    let mergesSmall: Bool = packs.count(where: isSmall) > Self.smallPacks
    return emptiestFirst.filter { pack in
      let pays: Bool = !hasRoom || pack.garbage >= pack.liveBytes
      let isWasteful: Bool =
        isThorough ? pack.garbage > pack.bytes / 16 : isExceeded && garbage > live / 8 && pays
      guard isWasteful || mergesSmall && isSmall(pack) else { return false }
      garbage -= pack.garbage
      return true
    }
  }

  private func isSmall(_ pack: PackUsage) -> Bool { pack.bytes < packBytes / 16 }
}
