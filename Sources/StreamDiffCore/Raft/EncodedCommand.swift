/// The payload of a log entry (`Command.encode`), in one or two parts. The operations of a large batch stay in their own
/// array, which the command and the entry share: neither encoding nor decoding copies them.
///
/// Two values are equal if their bytes are, wherever they are split.
public struct EncodedCommand: Hashable, Sendable {
  /// Smaller operations are cheaper to copy than to keep apart.
  package static let sharedBytes = 4096

  /// Takes one word, since the log keeps many small entries in memory.
  @usableFromInline
  enum Parts: Sendable {
    case whole([UInt8])
    indirect case split(head: [UInt8], operations: [UInt8], attachment: (any AnyObject & Sendable)?)
  }

  @usableFromInline let parts: Parts

  public init(_ bytes: [UInt8]) { parts = .whole(bytes) }

  package init(head: [UInt8], operations: [UInt8], attachment: (any AnyObject & Sendable)? = nil) {
    parts = .split(head: head, operations: operations, attachment: attachment)
  }

  /// An object of the application that stays with the payload within one process. Raft neither reads nor sends it.
  var attachment: (any AnyObject & Sendable)? {
    if case .split(_, _, let attachment) = parts { attachment } else { nil }
  }

  /// The bytes before `operations`.
  @inlinable public var head: [UInt8] {
    switch parts {
    case .whole(let head), .split(let head, _, _): head
    }
  }

  /// The end of a batch's payload; `nil` if `head` is the whole payload.
  @inlinable public var operations: [UInt8]? {
    if case .split(_, let operations, _) = parts { operations } else { nil }
  }

  @inlinable public var count: Int {
    switch parts {
    case .whole(let bytes): bytes.count
    case .split(let head, let operations, _): head.count + operations.count
    }
  }

  /// All bytes in one array: a copy if there are two parts.
  public var joined: [UInt8] { operations.map { head + $0 } ?? head }

  public static func == (lhs: Self, rhs: Self) -> Bool { lhs.count == rhs.count && lhs.joined == rhs.joined }

  public func hash(into hasher: inout Hasher) { hasher.combine(joined) }
}
