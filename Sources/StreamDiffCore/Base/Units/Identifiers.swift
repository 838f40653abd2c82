/// Position of an entry in the replicated log. The first entry is 1; 0 is the empty log.
public struct LogIndex: Hashable, Comparable, Sendable {
  public let rawValue: UInt64
  public init(_ rawValue: UInt64) { self.rawValue = rawValue }
  public static let zero = LogIndex(0)
  /// The largest index that is accepted from disk or from a peer. No log gets there, and sums below it never overflow.
  public static let maximum = LogIndex(1 << 62)
  public static func < (lhs: Self, rhs: Self) -> Bool { lhs.rawValue < rhs.rawValue }
  public static func + (index: Self, count: UInt64) -> Self { Self(index.rawValue + count) }
  public static func - (end: Self, start: Self) -> UInt64 { end.rawValue - start.rawValue }
}

/// A period with at most one leader (Raft §5.1). Terms start at 1; 0 precedes every election.
public struct Term: Hashable, Comparable, Sendable {
  public let rawValue: UInt64
  public init(_ rawValue: UInt64) { self.rawValue = rawValue }
  public static let zero = Term(0)
  /// The largest term that is accepted from disk or from a peer.
  public static let maximum = Term(1 << 62)
  public static func < (lhs: Self, rhs: Self) -> Bool { lhs.rawValue < rhs.rawValue }
  public var next: Term { Term(rawValue + 1) }
}

/// A replica's number within its group: 1 or more; 0 stands for no replica.
public struct NodeID: Hashable, Comparable, Sendable {
  public let rawValue: UInt64
  public init(_ rawValue: UInt64) { self.rawValue = rawValue }
  public static let none = NodeID(0)
  public static func < (lhs: Self, rhs: Self) -> Bool { lhs.rawValue < rhs.rawValue }
}

/// A name of 16 random bytes, drawn once and never again.
public protocol RandomID: Hashable, Sendable, CustomStringConvertible {
  var high: UInt64 { get }
  var low: UInt64 { get }
  init(high: UInt64, low: UInt64)
}

extension RandomID {
  public static var byteCount: Int { 16 }

  public init(using random: inout some RandomNumberGenerator) {
    self.init(high: random.next(), low: random.next())
  }

  /// - Returns: `nil` unless there are exactly 16 bytes.
  public init?(bytes: [UInt8]) {
    guard bytes.count == Self.byteCount else { return nil }
    self.init(
      high: bytes[0..<8].reduce(0) { $0 << 8 | UInt64($1) },
      low: bytes[8..<16].reduce(0) { $0 << 8 | UInt64($1) })
  }

  /// - Returns: `nil` unless the text is 32 hexadecimal digits.
  public init?(_ digits: some StringProtocol) {
    guard digits.utf8.count == 2 * Self.byteCount, digits.allSatisfy(\.isHexDigit),
      let high = UInt64(digits.prefix(16), radix: 16), let low = UInt64(digits.dropFirst(16), radix: 16)
    else { return nil }
    self.init(high: high, low: low)
  }

  /// Big-endian.
  public var bytes: [UInt8] {
    (0..<8).map { UInt8(truncatingIfNeeded: high >> (56 - 8 * $0)) }
      + (0..<8).map { UInt8(truncatingIfNeeded: low >> (56 - 8 * $0)) }
  }

  /// Hexadecimal.
  public var description: String { hexadecimal(bytes) }
}

/// Identifies a sender's session across reconnects. The sender draws it.
public struct SessionID: RandomID {
  public let high: UInt64
  public let low: UInt64
  public init(high: UInt64, low: UInt64) { (self.high, self.low) = (high, low) }
}

/// Identifies a data directory. A directory that was emptied or replaced has another one, so nobody takes it for the
/// replica that made promises.
public struct DirectoryID: RandomID {
  public let high: UInt64
  public let low: UInt64
  public init(high: UInt64, low: UInt64) { (self.high, self.low) = (high, low) }
}

/// Identifies a group. It is drawn when the group forms.
public struct GroupID: RandomID {
  public let high: UInt64
  public let low: UInt64
  public init(high: UInt64, low: UInt64) { (self.high, self.low) = (high, low) }
}

/// The number of an operation within its session. The first is 1; 0 means none yet.
public struct Ordinal: Hashable, Comparable, Sendable {
  public let rawValue: UInt64
  public init(_ rawValue: UInt64) { self.rawValue = rawValue }
  public static let zero = Ordinal(0)
  /// The largest ordinal that is accepted from a peer. No session has so many operations, and sums below it never
  /// overflow.
  public static let maximum = Ordinal(1 << 62)
  public static func < (lhs: Self, rhs: Self) -> Bool { lhs.rawValue < rhs.rawValue }
  public static func + (ordinal: Self, count: UInt64) -> Self { Self(ordinal.rawValue + count) }
  public static func - (end: Self, start: Self) -> UInt64 { end.rawValue - start.rawValue }
}

/// The kind of content that a keyspace holds. It is chosen at creation and never changes.
public enum KeyspaceKind: UInt8, Hashable, Sendable {
  /// Keys and values of the application.
  case plain = 1
  /// Files, stored as records and pieces. Only sync sessions write them.
  case directory = 2
}

/// A keyspace's name: 1 to 128 of `A-Z a-z 0-9 . _ -`.
public struct KeyspaceName: Hashable, Comparable, Sendable, CustomStringConvertible {
  public static let maximumBytes = 128
  public static let `default` = KeyspaceName(checked: "default")
  /// Holds the group's grants, revocations and announced addresses. It is an ordinary keyspace, which listings skip.
  package static let reserved: KeyspaceName = KeyspaceName(checked: "_streamdiff.access")
  public let description: String

  private init(checked: String) { description = checked }

  /// - Parameter text: "" stands for "default", as in all messages.
  /// - Returns: `nil` for a name that is too long or has other characters.
  public init?(_ text: String) {
    guard !text.isEmpty else {
      self = .default
      return
    }
    guard text.utf8.count <= Self.maximumBytes else { return nil }
    for byte in text.utf8 where !byte.isAlphanumeric {
      guard "._-".utf8.contains(byte) else { return nil }
    }
    description = text
  }

  public static func < (lhs: Self, rhs: Self) -> Bool { lhs.description < rhs.description }
}

/// A keyspace keeps its history and its deadlines in hidden keyspaces, whose names `init(_:)` rejects.
extension KeyspaceName {
  private static let historySuffix = "@versions"
  private static let deadlinesSuffix = "@deadlines"
  private static let expiriesSuffix = "@expiries"

  /// The name of this keyspace's history.
  package var history: KeyspaceName { KeyspaceName(checked: description + Self.historySuffix) }
  /// The name of `DeadlineIndex.deadlines`.
  package var deadlines: KeyspaceName { KeyspaceName(checked: description + Self.deadlinesSuffix) }
  /// The name of `DeadlineIndex.expiries`.
  package var expiries: KeyspaceName { KeyspaceName(checked: description + Self.expiriesSuffix) }

  package var isHidden: Bool { description.utf8.contains(UInt8(ascii: "@")) }

  /// The keyspace whose history this one is; `nil` for all other names.
  package var historyOwner: KeyspaceName? { owner(before: Self.historySuffix) }

  /// The keyspace whose `deadlines` this one is; `nil` for all other names.
  package var deadlinesOwner: KeyspaceName? { owner(before: Self.deadlinesSuffix) }

  private func owner(before suffix: String) -> KeyspaceName? {
    guard isHidden, description.hasSuffix(suffix) else { return nil }
    return KeyspaceName(checked: String(description.dropLast(suffix.count)))
  }

  /// Accepts hidden names too. Whoever takes such a name from a client must decide what it may do there.
  package init?(stored text: String) {
    guard
      let suffix = [Self.historySuffix, Self.deadlinesSuffix, Self.expiriesSuffix].first(
        where: text.hasSuffix)
    else {
      self.init(text)
      return
    }
    let owner = String(text.dropLast(suffix.count))
    guard !owner.isEmpty, KeyspaceName(owner) != nil else { return nil }
    self.init(checked: text)
  }
}
