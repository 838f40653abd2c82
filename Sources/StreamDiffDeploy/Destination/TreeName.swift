import StreamDiffCore

/// The name of a deployed tree, such as `000007-v12-3fa4b2c1d0e9`: a serial number, the version if the keyspace has
/// versions, and the start of the root.
///
/// The serial number gives the order in which the trees were built; see `TreeOrder`. It also keeps a path from naming two different trees over time, which
/// would mislead programs that cache files by path.
struct TreeName: Hashable, Sendable, CustomStringConvertible {
  private static let serialDigits = 6
  private static let rootDigits = 12

  let serial: UInt32
  let description: String

  init(serial: UInt32, version: UInt64?, root: Digest) {
    self.serial = serial
    let padding = String(repeating: "0", count: max(0, Self.serialDigits - "\(serial)".count))
    description =
      "\(padding)\(serial)-\(version.map { "v\($0)-" } ?? "")\(root.description.prefix(Self.rootDigits))"
  }

  /// - Returns: `nil` for a name that no deployment has made.
  init?(_ name: some Collection<UInt8>) {
    let text = String(decoding: name, as: UTF8.self)
    let words = text.split(separator: "-", omittingEmptySubsequences: false)
    guard 2...3 ~= words.count, words[0].count >= Self.serialDigits, let serial = UInt32(words[0]),
      words.count == 2 || words[1].hasPrefix("v") && UInt64(words[1].dropFirst()) != nil,
      let root = words.last, root.count == Self.rootDigits, root.allSatisfy(\.isHexDigit)
    else { return nil }
    self.serial = serial
    description = text
  }

  /// `nil` for a keyspace without versions.
  var version: UInt64? {
    description.split(separator: "-").first { $0.hasPrefix("v") }.flatMap { UInt64($0.dropFirst()) }
  }

  /// Names the files that describe the tree.
  var digest: Digest { SHA256.digest(Array(description.utf8)) }

  func matches(_ root: Digest) -> Bool { description.hasSuffix(root.description.prefix(Self.rootDigits)) }
}
