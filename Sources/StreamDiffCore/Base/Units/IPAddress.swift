import CInet

/// An IP address. All spellings of an address are equal, and an IPv4-mapped IPv6 address (`::ffff:10.0.0.7`) equals the
/// IPv4 address.
public struct IPAddress: Hashable, Comparable, Sendable, CustomStringConvertible {
  /// The IPv6 address; IPv4 addresses are mapped (RFC 4291 §2.5.5.2).
  private let value: UInt128

  private static let mapped: UInt128 = 0xffff << 32

  /// - Returns: `nil` for host names, addresses with a zone, and malformed text.
  public init?(_ text: some StringProtocol) {
    // C would ignore whatever follows a NUL.
    guard !text.utf8.contains(0) else { return nil }
    let isIPv6: Bool = text.utf8.contains(UInt8(ascii: ":"))
    var bytes = [UInt8](repeating: 0, count: isIPv6 ? 16 : 4)
    let family: Int32 = isIPv6 ? STREAMDIFF_IPV6 : STREAMDIFF_IPV4
    guard unsafe inet_pton(family, String(text), &bytes) == 1 else { return nil }
    let number: UInt128 = bytes.reduce(0) { $0 << 8 | UInt128($1) }
    value = isIPv6 ? number : Self.mapped | number
  }

  public var isIPv4: Bool { value >> 32 == 0xffff }

  /// Whether a connection to this address stays on the machine.
  package var isLocal: Bool { isLoopback || value == 0 || value == Self.mapped }
  package var isLoopback: Bool { value == 1 || isIPv4 && value >> 24 & 0xff == 127 }

  /// - Parameter length: of the prefix, in bits of the network's own family.
  func isIn(network: IPAddress, length: Int) -> Bool {
    let width = network.isIPv4 ? 32 : 128
    return isIPv4 == network.isIPv4 && 0...width ~= length && (value ^ network.value) >> (width - length) == 0
  }

  /// The canonical text (RFC 5952). `inet_ntop` would print some IPv6 addresses with dots.
  public var description: String {
    if isIPv4 {
      return stride(from: 24, through: 0, by: -8).map { "\(value >> $0 & 0xff)" }.joined(separator: ".")
    }
    let groups = stride(from: 112, through: 0, by: -16).map { value >> $0 & 0xffff }
    let runs = groups.indices.map { start in start..<start + groups[start...].prefix { $0 == 0 }.count }
    // The first of the longest runs of zeros is shortened.
    guard let gap = runs.max(by: { $0.count < $1.count }), gap.count > 1 else {
      return Self.text(groups[...])
    }
    return "\(Self.text(groups[..<gap.lowerBound]))::\(Self.text(groups[gap.upperBound...]))"
  }

  private static func text(_ groups: ArraySlice<UInt128>) -> String {
    groups.map { String($0, radix: 16) }.joined(separator: ":")
  }

  public static func < (a: Self, b: Self) -> Bool { a.value < b.value }
}
