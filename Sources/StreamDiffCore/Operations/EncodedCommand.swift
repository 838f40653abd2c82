/// The payload of a log entry (`Command.encode`), in one or two parts. The operations of a large batch stay in their own
/// array, which the command and the entry share: neither encoding nor decoding copies them.
///
/// Two values are equal if their bytes are, wherever they are split.
public struct EncodedCommand: Hashable, Sendable {
  /// Smaller operations are cheaper to copy than to keep apart.
  package static let sharedBytes = 4096

  /// The bytes before `operations`.
  public let head: [UInt8]
  /// The end of a batch's payload; `nil` if `head` is the whole payload.
  public let operations: [UInt8]?
  public let count: Int

  public init(_ bytes: [UInt8]) { (head, operations, count) = (bytes, nil, bytes.count) }

  init(head: [UInt8], operations: [UInt8]) {
    (self.head, self.operations, count) = (head, operations, head.count + operations.count)
  }

  /// Copies a payload, which need not be valid.
  package init(copying bytes: Span<UInt8>) {
    guard bytes.count >= Self.sharedBytes, let start = Command.startOfOperations(in: bytes) else {
      self.init([UInt8](copying: bytes))
      return
    }
    self.init(
      head: [UInt8](copying: bytes.extracting(0..<start)),
      operations: [UInt8](copying: bytes.extracting(start..<bytes.count)))
  }

  /// All bytes in one array: a copy if there are two parts.
  public var joined: [UInt8] { operations.map { head + $0 } ?? head }

  public static func == (lhs: Self, rhs: Self) -> Bool { lhs.count == rhs.count && lhs.joined == rhs.joined }

  public func hash(into hasher: inout Hasher) { hasher.combine(joined) }
}
