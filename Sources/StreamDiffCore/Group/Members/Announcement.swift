/// The addresses that an operator has announced to clients. The group stores them in one value, each on a line.
package struct Announcement: Hashable, Sendable {
  package enum Refusal: Error, Hashable, Sendable, CustomStringConvertible {
    case notAnnounced(String)
    case beyondLimits

    package var description: String {
      switch self {
      case .notAnnounced(let address):
        "\(address) is not announced: `streamdiff member announce` lists the addresses that are"
      case .beyondLimits:
        "the limit is \(maximumCount) announced addresses, of \(GroupMember.addressBytes) bytes each and \(maximumBytes) in all: "
          + "remove one with --withdraw"
      }
    }
  }

  /// The key in `KeyspaceName.reserved`.
  package static let key: [UInt8] = Array("addresses".utf8)
  package static let maximumCount = 16
  package static let maximumBytes = 1024

  package private(set) var addresses: [String] = []

  /// Skips the lines that `add` would refuse, because an ordinary `put` can store any value.
  package init(value: [UInt8]) {
    let newline = UInt8(ascii: "\n")
    let lines = value.prefix(Self.maximumBytes).split(separator: newline, omittingEmptySubsequences: false)
    for line in lines.dropLast() { _ = insert(String(decoding: line, as: UTF8.self)) }
  }

  package var value: [UInt8] { addresses.flatMap { Array("\($0)\n".utf8) } }

  package mutating func add(_ address: String) throws(Refusal) {
    guard insert(address) else { throw .beyondLimits }
  }

  package mutating func withdraw(_ address: String) throws(Refusal) {
    guard let position = addresses.firstIndex(of: address) else { throw .notAnnounced(address) }
    addresses.remove(at: position)
  }

  /// - Returns: whether the announcement now has the address.
  private mutating func insert(_ address: String) -> Bool {
    if addresses.contains(address) { return true }
    let fits = addresses.count < Self.maximumCount && value.count + address.utf8.count < Self.maximumBytes
    guard fits, GroupMember.isAddress(address) else { return false }
    addresses.append(address)
    return true
  }
}
