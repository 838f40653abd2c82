/// The comment in `roles.conf` that says which grants the file has already taken in. The file alone decides about those, so
/// removing a line ends its rights.
///
///     # streamdiff setup 9c2f61d07be3a845 serial 12
///     # streamdiff setup 9c2f61d07be3a845 serial 12 pending 5f0c29ab 7d11e0c4
///
/// A member obeys a replicated grant only if it has the stamp's id and a higher serial, so an empty file admits no
/// token. `certs init` writes serial 0, so that a read-only copy of its file takes all later grants from the group. A
/// token is pending if `invite` had no quorum; the next `invite` with one replicates it.
package struct RolesStamp: Hashable, Sendable, CustomStringConvertible {
  private static let prefix: String = "# streamdiff setup "
  private static let maximumPending: Int = 1000

  /// A new setup takes a random id from these.
  package static let setups: ClosedRange<UInt64> = 1 << 60 ... .max

  package let setup: UInt64
  package internal(set) var serial: UInt64
  /// The suffixes of tokens that were issued without a quorum, and so have no serial yet.
  private var pending: [String] = []

  package init(setup: UInt64, serial: UInt64) {
    self.setup = setup
    self.serial = serial
  }

  /// - Returns: `nil` for any other line.
  init?(_ line: String) {
    guard line.hasPrefix(Self.prefix) else { return nil }
    let words = line.dropFirst(Self.prefix.count).split(whereSeparator: \.isWhitespace)
    guard words.count >= 3, words[1] == "serial", let setup = UInt64(words[0], radix: 16),
      let serial = UInt32(words[2])
    else { return nil }
    self.init(setup: setup, serial: UInt64(serial))
    pending = words.dropFirst(4).suffix(Self.maximumPending).map { String($0) }
  }

  package var description: String {
    let start = "\(Self.prefix)\(String(setup, radix: 16)) serial \(serial)"
    return pending.isEmpty ? start : "\(start) pending \(pending.joined(separator: " "))"
  }

  /// Whether a grant is from this setup, and newer than the file.
  package func precedes(_ grant: TokenRecord) -> Bool {
    grant.setup == setup && grant.serial > serial && !pending.contains(grant.rule.name.suffix)
  }

  mutating func addPending(_ name: TokenName) {
    pending = pending.suffix(Self.maximumPending - 1) + [name.suffix]
  }
}
