/// The addresses at which clients can reach one group: those of its members, and those that an operator has announced.
package struct AddressList: Hashable, Sendable {
  /// Limits the time that a client spends on addresses that do not answer.
  package static let maximumCount = 32
  /// The limit for `text`. HPACK repeats a header field of this size in one byte.
  package static let maximumBytes = 2048
  package static let maximumFileBytes = maximumBytes + 64

  private static let fileHeader = "streamdiff addresses 1"

  package let group: GroupID
  /// Each as `HOST:PORT`, in the order to try them.
  package let addresses: [String]

  /// Lists the voters, the learners and the announced addresses, each once. The last members give way at the limits.
  package init(group: GroupID, members: [GroupMember], announcement: Announcement) {
    let announced = announcement.addresses
    var listed: [String] = []
    for member in members.filter(\.votes) + members.filter({ !$0.votes }) {
      let longer = AddressList(group, listed + [member.address] + announced)
      if longer.isValid { listed.append(member.address) }
    }
    self.init(group, listed + announced)
  }

  /// - Returns: `nil` for text that is malformed or beyond the limits.
  package init?(text: String) {
    let words = text.split(separator: " ")
    guard let group = words.first.flatMap({ GroupID($0) }) else { return nil }
    self.init(group, words.dropFirst().map(String.init))
    guard isValid else { return nil }
  }

  /// - Returns: `nil` for a damaged file, or one of another format.
  package init?(file: [UInt8]) {
    let lines = String(decoding: file, as: UTF8.self).split(separator: "\n")
    guard lines.count == 3, let list = AddressList(text: String(lines[1])), list.file == file else {
      return nil
    }
    self = list
  }

  private init(_ group: GroupID, _ addresses: [String]) {
    self.group = group
    self.addresses = addresses
  }

  /// The group's id and the addresses, with spaces between them. A server sends this.
  package var text: String { ([group.description] + addresses).joined(separator: " ") }

  /// What a client saves: a header line, `text`, and the CRC32C of those two lines in hexadecimal.
  package var file: [UInt8] { "\(Self.fileHeader)\n\(text)\n".addingChecksum(after: "") }

  package func filter(_ isIncluded: (String) -> Bool) -> AddressList {
    AddressList(group, addresses.filter(isIncluded))
  }

  /// Appends the addresses that the list lacks, as far as the limits allow.
  package func adding(_ others: [String]) -> AddressList {
    others.reduce(self) { list, address in
      let longer = AddressList(group, list.addresses + [address])
      return longer.isValid ? longer : list
    }
  }

  /// Whether a client takes this list in place of the one that it knows. Only a token's address can lead it to another group.
  /// - Parameter required: the group that the client required of the sender; `nil` at an address of its token. A single server
  ///   that has grown into a group accepts its former id, and answers with the new one.
  package func replaces(_ known: AddressList?, fromMemberOf required: GroupID?) -> Bool {
    guard let known, let required else { return true }
    return known.group == required || known.group == group
  }

  private var isValid: Bool {
    guard addresses.count <= Self.maximumCount, text.utf8.count <= Self.maximumBytes else { return false }
    return addresses.allSatisfy(GroupMember.isAddress) && Set(addresses).count == addresses.count
  }
}
