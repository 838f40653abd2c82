/// A succession as bytes. Integers are little-endian:
///
///     number of groups u8 | the groups by ascending rank, each:
///       id 16 bytes | version u64 | number of members u8 | each: mark u32 | address, length u8 | bytes
///       | generation u32 | unless that is 0: family 16 bytes | former 16 bytes | survivor u32
///       | version u64 | time u64 | last index u64 | last term u64 | start u64
extension GroupSuccession {
  /// The limit for `text`, which travels in metadata.
  package static let maximumTextBytes: Int = 4096

  package func encode() -> [UInt8] { [UInt8(records.count)] + records.flatMap { $0.encode() } }

  /// - Returns: `nil` unless the bytes are exactly what `encode` writes.
  package init?(decoding bytes: [UInt8]) {
    var reader = LittleEndianReader(bytes)
    guard let records = reader.list(.u8, { Record(reading: &$0) }), records.count <= Self.capacity,
      Set(records.map(\.group)).count == records.count
    else { return nil }
    self.init(records: records)
    guard encode() == bytes else { return nil }
  }

  /// What clients are told and remember, in hexadecimal. It has no addresses, and no members where those would exceed the limit.
  package var text: String {
    var short = withoutAddresses.records
    for index in short.indices where 2 * Self(records: short).encode().count > Self.maximumTextBytes {
      short[index].version = 0
      short[index].members = []
    }
    return hexadecimal(Self(records: short).encode())
  }

  package var withoutAddresses: GroupSuccession {
    var short = records
    for index in short.indices {
      short[index].members = short[index].members.map { Member(mark: $0.mark, address: "") }
    }
    return GroupSuccession(records: short)
  }

  package init?(text: some StringProtocol) {
    guard text.utf8.count <= Self.maximumTextBytes, let bytes = bytesOfHexadecimal(text.utf8) else {
      return nil
    }
    self.init(decoding: bytes)
  }
}

extension GroupStanding {
  /// The group's id, a space, and `GroupSuccession.text`.
  package var text: String { "\(group) \(succession.text)" }

  package init?(text: String) {
    let words = text.split(separator: " ")
    guard words.count == 2, let group = GroupID(words[0]), let succession = GroupSuccession(text: words[1])
    else { return nil }
    self.init(group: group, succession: succession)
  }
}

extension GroupSuccession.Record {
  fileprivate func encode() -> [UInt8] {
    var bytes = group.bytes
    bytes.append(littleEndian: version)
    bytes.append(UInt8(members.count))
    for member in members {
      bytes.append(littleEndian: member.mark)
      bytes.append(Array(member.address.utf8), prefix: .u8)
    }
    bytes.append(littleEndian: rank.generation)
    guard let forcing else { return bytes }
    bytes += forcing.family.bytes + forcing.former.bytes
    bytes.append(littleEndian: forcing.survivor)
    let last = forcing.last
    for number in [forcing.version, forcing.time, last.index.rawValue, last.term.rawValue] {
      bytes.append(littleEndian: number)
    }
    bytes.append(littleEndian: forcing.start.rawValue)
    return bytes
  }

  fileprivate init?(reading reader: inout LittleEndianReader) {
    guard let group = reader.id(GroupID.self), let version = reader.u64(),
      let members = reader.list(.u8, { GroupSuccession.Member(reading: &$0) }),
      members.count <= GroupMembers.maximumCount, let generation = reader.u32()
    else { return nil }
    self.init(group: group, version: version, members: members, forcing: nil)
    guard generation > 0 else { return }
    guard generation < .max, let family = reader.id(GroupID.self), let former = reader.id(GroupID.self),
      let survivor = reader.u32(), let listVersion = reader.u64(), let time = reader.u64(),
      let index = reader.u64(), let term = reader.u64(), let start = reader.u64(),
      max(index, start) <= LogIndex.maximum.rawValue
    else { return nil }
    forcing = GroupSuccession.Forcing(
      family: family, former: former, survivor: survivor, version: listVersion, generation: generation,
      time: time, last: EntryID(LogIndex(index), term: Term(term)), start: LogIndex(start))
  }
}

extension GroupSuccession.Member {
  fileprivate init?(reading reader: inout LittleEndianReader) {
    guard let mark = reader.u32(), let address = reader.text(.u8),
      address.isEmpty || GroupMember.isAddress(address)
    else { return nil }
    self.init(mark: mark, address: address)
  }
}
