/// Consecutive operations, written in terms of what the receiver has. The format is in streamdiff.proto.
///
/// A group exists on the wire only: the receiver rebuilds ordinary operations from it (`DeltaDecoder`).
///
/// If a rebuilt group has the wrong SHA-256, the session ends with DATA_LOSS, and the client compares again with a new
/// salt. After a second such failure, the rest travels whole. Resuming in the ordinary way keeps the operations in
/// order, without a second protocol for resending single values.
package struct DeltaGroup: Hashable, Sendable {
  /// The first byte of a group in the operation stream. It follows the kinds of `OperationEncoding`.
  static let kind: UInt8 = 3

  enum Action: Int {
    case delete
    /// The receiver completes the key from its content.
    case deleteShortKey
    case put
    /// The receiver completes the key with the SHA-256 of the value.
    case putContent
  }

  enum Expects: Int {
    case anything
    case absence
    case digest
    /// The entry that the receiver had in the comparison.
    case compared
  }

  enum Opcode: Int {
    case end
    case literal
    case blocks
    case storedValue
    case storedItem
    case groupItem
    case fineBlocks
    /// With a count of 0 the receiver holds the value, and with 1 it takes a held one.
    case held
  }

  /// The number of operations.
  package let count: Int
  package let body: [UInt8]

  package init(count: Int, body: [UInt8]) {
    self.count = count
    self.body = body
  }

  /// Whether the group's literals are compressed already.
  package var isPacked: Bool { body.dropFirst(Digest.byteCount).first == 0 }

  /// Parses the header of the group at `start` in the operation stream.
  /// - Returns: `nil` while the group is incomplete.
  static func layout(
    in bytes: Span<UInt8>, at start: Int
  ) throws(OperationError) -> (count: Int, body: Range<Int>)? {
    var position = start + 1
    var numbers: [Int] = []
    for limit in [DeltaLimits.operations, DeltaLimits.groupBytes] {
      switch Varint.read(bytes, at: position) {
      case .incomplete: return nil
      case .value(let number, let end) where 1...limit ~= number:
        numbers.append(number)
        position = end
      default: throw OperationError(.tooLarge, "a size of a delta group is not between 1 and \(limit)")
      }
    }
    return position + numbers[1] <= bytes.count ? (numbers[0], position..<position + numbers[1]) : nil
  }
}

/// One step of building a value.
enum DeltaInstruction: Sendable {
  /// These bytes of the value travel.
  case literal(Range<Int>)
  /// A run of signed blocks, which stands for these bytes of the value.
  case blocks(Range<Int>, bytes: Range<Int>, isFine: Bool)
  /// The value that the receiver has under this short key.
  case storedValue([UInt8])
  /// The value with this number in `HeldPieces`.
  case heldValue(Int)
  /// These bytes of the value list a piece or page. They travel unless the group or the receiver has that entry.
  case item(Range<Int>, shortKey: [UInt8]?)

  /// About how many bytes it takes in a group.
  var cost: Int {
    switch self {
    case .literal(let range): range.count + 3
    case .item(let range, nil): range.count
    case .blocks, .storedValue, .heldValue, .item: 8
    }
  }

}

/// An operation before it is written into a group.
struct DeltaOperation {
  var action: DeltaGroup.Action
  var key: [UInt8]
  var expectation: Expectation
  /// Empty for a value that the receiver copies.
  var value: [UInt8] = []
  var instructions: [DeltaInstruction] = []
  /// Whether the receiver adds the value to its `HeldPieces`.
  var isHeld: Bool = false

  var cost: Int { instructions.reduce(16) { $0 + $1.cost } }

  /// The bytes of the value that signed blocks stand for.
  var matchedBytes: Int {
    instructions.reduce(0) { if case .blocks(_, let bytes, _) = $1 { $0 + bytes.count } else { $0 } }
  }
}

/// The SHA-256 by which a receiver verifies a group. It covers the key of every put, and every value that is neither all
/// literal nor named by the digest in its key. A packed group has no such literals, since they depend on the blocks.
struct GroupDigest: ~Copyable {
  private var sha = SHA256()

  mutating func add(_ bytes: ArraySlice<UInt8>) {
    sha.update([UInt8](littleEndian: UInt32(bytes.count)))
    unsafe sha.update(bytes.span.bytes)
  }

  mutating func finish() -> Digest { sha.finish() }
}
