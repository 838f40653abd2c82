/// Names members that fail together, such as those in one data centre.
public struct ZoneName: Hashable, Comparable, Sendable, LosslessStringConvertible {
  package static let rule = "1 to 63 of A-Z a-z 0-9 . _ -"

  public let description: String

  /// - Returns: `nil` unless the text is 1 to 63 of A-Z a-z 0-9 . _ -
  public init?(_ text: String) {
    guard 1...63 ~= text.utf8.count, KeyspaceName(text) != nil else { return nil }
    description = text
  }

  public static func < (left: Self, right: Self) -> Bool { left.description < right.description }
}

/// The zones that an operator has drained. Its control record is `version u8 = 1 | sorted names, separated by commas`.
package struct DrainedZones: Hashable, Sendable {
  package static let key = ControlKey(kind: .zones)
  private static let version: UInt8 = 1

  package var zones: Set<ZoneName> = []

  /// - Returns: `nil` for a record that this release did not write.
  package init?(record: [UInt8]?) {
    guard let record else { return }
    let names = record.dropFirst().split(separator: UInt8(ascii: ","))
    zones = Set(names.compactMap { ZoneName(String(decoding: $0, as: UTF8.self)) })
    guard self.record == record else { return nil }
  }

  /// `nil` while no zone is drained.
  package var record: [UInt8]? {
    guard !zones.isEmpty else { return nil }
    return [Self.version] + Array(zones.sorted().map(\.description).joined(separator: ",").utf8)
  }
}
