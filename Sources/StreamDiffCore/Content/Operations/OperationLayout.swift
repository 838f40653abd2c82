/// The offsets of one operation's parts within encoded bytes (`OperationEncoding`). Parsing copies nothing but an
/// expected digest.
public struct OperationLayout: Hashable, Sendable {
  public enum Kind: Hashable, Sendable { case put, delete }

  public let kind: Kind
  public let key: Range<Int>
  public let expectation: Expectation
  /// See `Operation.deadline`.
  package let deadline: KeyDeadline?
  /// Empty for a delete.
  public let value: Range<Int>
  /// The offset of the next operation.
  public let end: Int

  /// Parses the operation at `start`, in constant time.
  /// - Returns: `nil` when the operation is incomplete.
  /// - Throws: `OperationError` as soon as the bytes cannot be the beginning of an operation.
  public init?(parsing bytes: Span<UInt8>, at start: Int) throws(OperationError) {
    guard start < bytes.count else { return nil }
    switch bytes[start] {
    case OperationEncoding.put, OperationEncoding.putWithDeadline: kind = .put
    case OperationEncoding.delete, OperationEncoding.deleteAtDeadline: kind = .delete
    case let other: throw OperationError(.malformed, "kind \(other); 1, 2, 4 and 5 are known")
    }

    guard let (keyCount, keyStart) = try Self.length(bytes, at: start + 1, of: "key") else { return nil }
    guard keyCount > 0 else { throw OperationError(.malformed, "the key is empty") }
    guard keyCount <= Limits.keyBytes else { throw .key(of: keyCount) }
    key = keyStart..<keyStart + keyCount

    guard key.upperBound < bytes.count else { return nil }
    var position = key.upperBound + 1
    switch bytes[key.upperBound] {
    case OperationEncoding.expectsAny: expectation = .any
    case OperationEncoding.expectsAbsence: expectation = .absent
    case OperationEncoding.expectsDigest:
      guard position + Digest.byteCount <= bytes.count else { return nil }
      let digest = bytes.extracting(position..<position + Digest.byteCount)
      expectation = .digest(unsafe Digest(copying: digest.bytes))
      position += Digest.byteCount
    case let other: throw OperationError(.malformed, "expectation \(other); 0 to 2 are known")
    }

    if bytes[start] >= OperationEncoding.putWithDeadline {
      guard position + KeyDeadline.byteCount <= bytes.count else { return nil }
      deadline = KeyDeadline(bytes: bytes.extracting(position..<position + KeyDeadline.byteCount))
      guard deadline != nil else { throw OperationError(.malformed, "the deadline is out of range") }
      position += KeyDeadline.byteCount
    } else {
      deadline = nil
    }

    if kind == .put {
      guard let (count, first) = try Self.length(bytes, at: position, of: "value") else { return nil }
      guard count <= Limits.valueBytes else { throw .value(of: count) }
      value = first..<first + count
      guard value.upperBound <= bytes.count else { return nil }
    } else {
      value = position..<position
    }
    end = value.upperBound
  }

  init(_ other: OperationLayout, shiftedBy offset: Int) {
    kind = other.kind
    key = other.key.lowerBound + offset..<other.key.upperBound + offset
    expectation = other.expectation
    deadline = other.deadline
    value = other.value.lowerBound + offset..<other.value.upperBound + offset
    end = other.end + offset
  }

  @inline(__always)
  private static func length(
    _ bytes: Span<UInt8>, at position: Int, of what: StaticString
  ) throws(OperationError) -> (Int, start: Int)? {
    switch Varint.read(bytes, at: position) {
    case .value(let count, let end): return (count, end)
    case .incomplete: return nil
    case .tooLong: throw OperationError(.malformed, "the length of the \(what) takes over five bytes")
    }
  }
}

/// Encoded operations that have been checked: a value of this type is well-formed and complete.
public struct EncodedOperations: Hashable, Sendable {
  public let bytes: [UInt8]
  public let count: Int
  /// Whether an operation has a deadline.
  package let hasDeadlines: Bool
  /// Whether this process has found that the value of each put has the `statedDigest` of its key, if there is one. Later stages
  /// then do not hash those values again. It is neither encoded nor compared, so other members and a replay hash for themselves.
  package var hasVerifiedPieces: Bool = false
  /// Set by `listPieces`. It stays within this process too.
  var table: PieceTable?

  public static let none = EncodedOperations(checked: [], count: 0)

  /// - Throws: `OperationError` unless the bytes are a sequence of complete operations.
  public init(_ bytes: [UInt8]) throws(OperationError) {
    let span = bytes.span
    var count = 0
    var position = 0
    var hasDeadlines = false
    while position < span.count {
      guard let operation = try OperationLayout(parsing: span, at: position) else {
        throw OperationError(.malformed, "operation \(count + 1) ends early, at byte \(span.count)")
      }
      position = operation.end
      count += 1
      if operation.deadline != nil { hasDeadlines = true }
    }
    self.init(checked: bytes, count: count, hasDeadlines: hasDeadlines)
  }

  public init(_ operations: [Operation]) throws(OperationError) {
    var bytes: [UInt8] = []
    for operation in operations { bytes += try operation.encode() }
    self.init(
      checked: bytes, count: operations.count, hasDeadlines: operations.contains { $0.deadline != nil })
  }

  /// The operations of all of them, in order.
  public init(joining parts: [EncodedOperations]) {
    if parts.count == 1 {
      self = parts[0]
      return
    }
    var bytes: [UInt8] = []
    bytes.reserveCapacity(parts.reduce(0) { $0 + $1.bytes.count })
    for part in parts { bytes += part.bytes }
    self.init(
      checked: bytes, count: parts.reduce(0) { $0 + $1.count },
      hasDeadlines: parts.contains(where: \.hasDeadlines))
    hasVerifiedPieces = parts.allSatisfy(\.hasVerifiedPieces)
    table = PieceTable(joining: parts)
  }

  /// Skips the check: the caller has parsed and counted the operations.
  init(checked bytes: [UInt8], count: Int, hasDeadlines: Bool = false) {
    self.bytes = bytes
    self.count = count
    self.hasDeadlines = hasDeadlines
  }

  /// The SHA-256 that the key of a piece states for its value: `path | 0 | 2 | SHA-256`. It is `nil` for other keys.
  static func statedDigest(in key: Span<UInt8>) -> Digest? {
    let start = key.count - Digest.byteCount
    guard start >= 2, key[start - 2] == 0, key[start - 1] == 2 else { return nil }
    let digest = key.extracting(start..<key.count)
    return unsafe Digest(copying: digest.bytes)
  }

  public static func == (lhs: Self, rhs: Self) -> Bool { lhs.bytes == rhs.bytes }

  public func hash(into hasher: inout Hasher) { hasher.combine(bytes) }

  /// Copies of all operations.
  public var operations: [Operation] { map { Operation($0, in: bytes.span) } }
}

/// Iterates over the layouts of the operations in `bytes`, in order.
extension EncodedOperations: Sequence {
  public struct Iterator: IteratorProtocol {
    fileprivate let bytes: [UInt8]
    private let pieces: [PieceTable.Piece]
    private var position = 0
    private var nextPiece = 0

    fileprivate init(_ operations: EncodedOperations) {
      bytes = operations.bytes
      pieces = operations.table?.pieces ?? []
    }

    @inline(__always)
    public mutating func next() -> OperationLayout? {
      guard position < bytes.count else { return nil }
      if nextPiece < pieces.count, pieces[nextPiece].start == position {
        let put = pieces[nextPiece].put
        (position, nextPiece) = (put.end, nextPiece + 1)
        return put
      }
      guard let operation = try? OperationLayout(parsing: bytes.span, at: position) else {
        preconditionFailure("checked operations are damaged at byte \(position) of \(bytes.count)")
      }
      position = operation.end
      return operation
    }
  }

  public func makeIterator() -> Iterator { Iterator(self) }
}

extension Operation {
  /// Copies the operation at `layout` from `bytes`.
  public init(_ layout: OperationLayout, in bytes: Span<UInt8>) {
    let value = [UInt8](copying: bytes.extracting(layout.value))
    self.init(
      key: [UInt8](copying: bytes.extracting(layout.key)), expectation: layout.expectation,
      change: layout.kind == .put ? .put(value: value) : .delete)
    deadline = layout.deadline
  }
}
