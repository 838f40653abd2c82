/// The number of a published version of a keyspace. The first is 1, and numbers are never reused.
public struct VersionNumber: Hashable, Comparable, Sendable, CustomStringConvertible {
  public static let first = VersionNumber(1)
  /// The largest number that is accepted from disk or from a peer.
  package static let maximum = VersionNumber(1 << 62)

  public let rawValue: UInt64

  public init(_ rawValue: UInt64) { self.rawValue = rawValue }

  public static func < (left: Self, right: Self) -> Bool { left.rawValue < right.rawValue }

  package var next: VersionNumber { VersionNumber(rawValue + 1) }

  public var description: String { "v\(rawValue)" }
}

/// A name that a user gives to a version. A tag never looks like a version number or a snapshot index.
public struct VersionTag: Hashable, Comparable, Sendable, CustomStringConvertible {
  public static let maximumBytes = 64
  /// The rule that `init` checks, for error messages.
  public static let rule =
    "a tag has 1 to \(maximumBytes) of the characters A-Z a-z 0-9 . _ - + /, starts with a letter or a digit, "
    + "and is neither a number nor a version such as v12"

  /// The channel that machines follow unless they name another.
  public static let stable: VersionTag = VersionTag(checked: "stable")
  /// The channel from which a promotion starts unless it names another.
  public static let canary: VersionTag = VersionTag(checked: "canary")

  public let description: String

  private init(checked text: String) { description = text }

  /// - Returns: `nil` if the text breaks `rule`.
  public init?(_ text: String) {
    let bytes = text.utf8
    guard let first = bytes.first, bytes.count <= Self.maximumBytes, first.isAlphanumeric,
      bytes.allSatisfy({ $0.isAlphanumeric || "._-+/".utf8.contains($0) })
    else { return nil }
    let digits = bytes.dropFirst("vV".utf8.contains(first) ? 1 : 0)
    guard digits.isEmpty || !digits.allSatisfy(\.isDigit) else { return nil }
    description = text
  }

  /// The error message for a text that `init` has rejected.
  package static func fault(of text: String) -> String {
    "\"\(printable(text.utf8.prefix(80)))\" is no tag: \(rule)"
  }

  public static func < (left: Self, right: Self) -> Bool { left.description < right.description }
}

/// Names a version by its number or by a tag.
public enum VersionSelector: Hashable, Sendable, CustomStringConvertible {
  case number(VersionNumber)
  case tag(VersionTag)

  /// - Returns: `nil` unless the text is a version such as `v12`, or a tag.
  public init?(_ text: String) {
    if let tag = VersionTag(text) {
      self = .tag(tag)
      return
    }
    guard text.utf8.first == UInt8(ascii: "v"), text.utf8.dropFirst().allSatisfy(\.isDigit),
      let number = UInt64(text.dropFirst()), 1...VersionNumber.maximum.rawValue ~= number
    else { return nil }
    self = .number(VersionNumber(number))
  }

  /// The error message for a text that `init` has rejected.
  package static func fault(of text: String) -> String {
    let isNumber = UInt64(text).map { $0 > 0 } ?? false
    return "\"\(printable(text.utf8.prefix(80)))\" names no version: "
      + (isNumber ? "write it as v\(text)" : "give one such as v12, or a tag")
  }

  public var description: String {
    switch self {
    case .number(let number): number.description
    case .tag(let tag): tag.description
    }
  }
}
