/// Lets a sender transfer a piece once although several files gain it. The receiver keeps such pieces in `HeldPieces`.
///
/// A piece is held only if it is known to repeat, so that a transfer without equal content costs the receiver nothing. If the
/// sender learns of the second copy after the first has left, the piece travels twice.
///
/// Keys contain paths, so equal pieces of two files are different entries. Only traffic is saved: servers and
/// repositories store each copy.
package struct RepeatedPieces: Sendable {
  package enum Use: Hashable, Sendable {
    case send
    case sendAndHold
    /// The receiver holds the piece under this number.
    case take(Int)
  }

  /// The distinct pieces among which copies are found: about 3 GiB of content, in 4 MiB of memory. The search then starts anew.
  private static let searchedPieces: Int = 380_000
  /// A sender on a fast link plans only so many operations before it begins to send, which takes about 10 ms.
  private static let quickOperations: Int = 8 << 10
  /// A smaller piece costs little, and a codec usually finds its copies.
  private static let leastPieceBytes: Int = FastCDC.minimum

  private var seen: Set<ContentID> = []
  private var repeated: Set<ContentID> = []
  private var numbers: [Digest: Int] = [:]
  private var operations: Int = 0
  private var repeatedBytes: Int = 0
  private var heldBytes: Int = 0

  package init() {}

  /// Whether copies of this size justify a receiver that holds pieces, or a push that waits for its scan.
  package static func areSignificant(_ repeatedBytes: Int, of totalBytes: Int) -> Bool {
    repeatedBytes >= max(64 << 10, totalBytes / 16)
  }

  package func areSignificant(in totalBytes: Int) -> Bool {
    Self.areSignificant(repeatedBytes, of: totalBytes)
  }

  /// Whether the sender should plan more operations before it sends any.
  package func looksAhead(with effort: DeltaEffort) -> Bool {
    operations < (effort > .renames ? Self.searchedPieces : Self.quickOperations)
  }

  /// Notes an operation of a directory, at any time before it is sent.
  package mutating func expect(_ operation: PlannedOperation) {
    operations += 1
    guard case .put(let bytes) = operation.change, Self.canHold(bytes),
      let id = ContentID(key: operation.key), id.isPiece
    else { return }
    if seen.count == Self.searchedPieces { seen.removeAll(keepingCapacity: true) }
    guard !seen.insert(id).inserted else { return }
    repeatedBytes += bytes
    if repeated.count < HeldPieces.maximumCount { repeated.insert(id) }
  }

  /// Decides for a piece that the receiver's own content lacks. Call it in the order of sending.
  package mutating func use(_ digest: Digest, bytes: Int) -> Use {
    guard Self.canHold(bytes), repeated.contains(ContentID(digest, isPage: false)) else { return .send }
    if let number = numbers[digest] { return .take(number) }
    guard numbers.count < HeldPieces.maximumCount, heldBytes + bytes <= HeldPieces.maximumBytes else {
      return .send
    }
    numbers[digest] = numbers.count
    heldBytes += bytes
    return .sendAndHold
  }

  /// Decides for any put of a directory. Records and pages are always sent.
  mutating func use(key: [UInt8], bytes: Int) -> Use {
    guard !repeated.isEmpty, ContentID(key: key)?.isPiece == true, !ContentID.isShort(key) else {
      return .send
    }
    var reader = LittleEndianReader(key.suffix(Digest.byteCount))
    return reader.digest().map { use($0, bytes: bytes) } ?? .send
  }

  private static func canHold(_ bytes: Int) -> Bool { (leastPieceBytes...FastCDC.maximum).contains(bytes) }
}
