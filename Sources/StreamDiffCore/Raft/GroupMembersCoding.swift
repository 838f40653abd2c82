/// A list of members as bytes, the same in the log and in the state. Integers are little-endian:
///
///     group 16 bytes | number of members u8 | the members by ascending node, each:
///       node u64 | directory 16 bytes | role u8 | newest kind of entry that it reads u8
///       | address, length u8 | bytes
///     | version u64, unless it is 0
extension GroupMembers {
  public func encode() -> [UInt8] {
    var bytes = group.bytes + [UInt8(members.count)]
    for member in members {
      bytes.append(littleEndian: member.node.rawValue)
      bytes += member.directory.bytes
      bytes += [member.role.rawValue, member.newestKind]
      bytes.append(Array(member.address.utf8), prefix: .u8)
    }
    if version > 0 { bytes.append(littleEndian: version) }
    return bytes
  }

  /// - Returns: `nil` unless the bytes are exactly one list in which numbers and directories are unique, and
  ///   somebody votes.
  public init?(decoding bytes: [UInt8]) {
    var reader = LittleEndianReader(bytes)
    guard let group = reader.id(GroupID.self),
      let count = reader.u8(), 1...Self.maximumCount ~= Int(count)
    else { return nil }
    var members: [GroupMember] = []
    for _ in 0..<count {
      guard let member = GroupMember(&reader), member.node > members.last?.node ?? .none,
        !members.contains(where: { $0.directory == member.directory })
      else { return nil }
      members.append(member)
    }
    var version: UInt64 = 0
    if reader.remaining > 0 {
      guard let changes = reader.u64(), changes > 0 else { return nil }
      version = changes
    }
    guard reader.remaining == 0, members.contains(where: { $0.role == .voter || $0.role == .stayingVoter })
    else { return nil }
    self.init(group: group, version: version, members: members)
  }
}

extension GroupMember {
  fileprivate init?(_ reader: inout LittleEndianReader) {
    guard let node = reader.u64(),
      let directory = reader.id(DirectoryID.self),
      let role = reader.u8().flatMap({ Role(rawValue: $0) }), let newestKind = reader.u8(),
      let address = reader.text(.u8)
    else { return nil }
    self.init(node: NodeID(node), directory: directory, address: address, newestKind: newestKind)
    self.role = role
    guard Self.isAddress(self.address) else { return nil }
  }
}
