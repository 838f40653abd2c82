/// Identifies a public key by the first 16 bytes of its SHA-256. Names cannot do that, because different keys may share one.
package struct KeyID: RandomID {
  package let high: UInt64
  package let low: UInt64

  package init(high: UInt64, low: UInt64) {
    self.high = high
    self.low = low
  }

  /// - Parameter publicKey: the `subjectPublicKey` of a certificate.
  package init(publicKey: [UInt8]) {
    self.init(bytes: Array(SHA256.digest(publicKey).bytes.prefix(Self.byteCount)))!
  }
}

/// Which data directories have presented which keys.
///
/// Each member keeps one such list of the keys that it has seen. The group replicates another one, the record. A key in the
/// record is barred unless a present member has presented it too, so the entry that adds a member also lifts its bar.
///
///     for each entry, oldest first:  directory 16 bytes | key 16 bytes
package struct MemberKeys: Hashable, Sendable {
  package struct Entry: Hashable, Sendable {
    package let directory: DirectoryID
    package let key: KeyID

    package init(directory: DirectoryID, key: KeyID) {
      self.directory = directory
      self.key = key
    }
  }

  package static let recordKey: ControlKey = ControlKey(kind: .memberKeys)
  /// The key in `KeyspaceName.reserved` that has the record's barred entries. Backups hold that copy, and not the record.
  package static let copyKey: [UInt8] = Array("barred-keys".utf8)
  package static let maximumFileBytes: Int = maximumSeen * entryBytes

  private static let entryBytes: Int = DirectoryID.byteCount + KeyID.byteCount
  private static let maximumRecorded: Int = ControlTable.valueBytes / entryBytes
  private static let maximumSeen: Int = 1000
  /// A member's current key, and those from before its latest renewals.
  private static let keysPerDirectory: Int = 4

  private var entries: [Entry] = []

  package init() {}

  package init?(decoding bytes: [UInt8]) {
    var reader = LittleEndianReader(bytes)
    while reader.remaining > 0 {
      guard let directory = reader.id(DirectoryID.self), let key = reader.id(KeyID.self) else { return nil }
      entries.append(Entry(directory: directory, key: key))
    }
  }

  package func encode() -> [UInt8] { entries.flatMap { $0.directory.bytes + $0.key.bytes } }

  package var isEmpty: Bool { entries.isEmpty }

  package func keys(of directory: DirectoryID) -> Set<KeyID> {
    Set(entries.filter { $0.directory == directory }.map(\.key))
  }

  // MARK: What a member has seen

  package mutating func note(_ entry: Entry) {
    guard !entries.contains(entry) else { return }
    let earlier = entries.indices.filter { entries[$0].directory == entry.directory }
    if earlier.count >= Self.keysPerDirectory { entries.remove(at: earlier[0]) }
    entries = entries.suffix(Self.maximumSeen - 1) + [entry]
  }

  package mutating func note(_ others: MemberKeys) {
    for entry in others.entries { note(entry) }
  }

  // MARK: The record

  /// The keys that present members have presented, according to this record or to `seen`.
  package func keys(heldIn group: GroupMembers, seen: MemberKeys) -> Set<KeyID> {
    let present = Set(group.members.map(\.directory))
    return Set((entries + seen.entries).filter { present.contains($0.directory) }.map(\.key))
  }

  package var allKeys: Set<KeyID> { Set(entries.map(\.key)) }

  package func keys(barredIn group: GroupMembers, seen: MemberKeys) -> Set<KeyID> {
    barred(in: group, seen: seen).allKeys
  }

  package func barred(in group: GroupMembers, seen: MemberKeys) -> MemberKeys {
    let held = keys(heldIn: group, seen: seen)
    var barred = self
    barred.entries.removeAll { held.contains($0.key) }
    return barred
  }

  /// This record with the keys that only former members have presented, as far as it has room.
  ///
  /// It gains none while a present member's key is unknown, because that member may share one of them.
  package func barringFormerMembers(of group: GroupMembers, seen: MemberKeys) -> MemberKeys {
    let known = Set(seen.entries.map(\.directory))
    guard group.members.allSatisfy({ known.contains($0.directory) }) else { return self }
    var settled = keys(heldIn: group, seen: seen).union(entries.map(\.key))
    var next = self
    for entry in seen.entries.reversed() where next.entries.count < Self.maximumRecorded {
      if settled.insert(entry.key).inserted { next.entries.append(entry) }
    }
    return next
  }

  /// This record with new members as the holders of their keys, if it has those. Each key stays barred until they are added.
  package func admitting(_ newcomers: [Entry], to group: GroupMembers) -> MemberKeys {
    let recorded = allKeys
    let holders = newcomers.filter { recorded.contains($0.key) }
    var next = self
    next.entries.removeAll { entry in
      let isReplaced = group[entry.directory] == nil && holders.contains { $0.key == entry.key }
      return isReplaced || holders.contains(entry)
    }
    next.entries += holders
    return next
  }
}

/// The keys that a member refuses.
package struct KeyBars: Hashable, Sendable {
  package let keys: Set<KeyID>
  /// The members in the state from which `keys` come.
  private let basis: GroupMembers?

  package init(keys: Set<KeyID> = [], basis: GroupMembers? = nil) {
    self.keys = keys
    self.basis = basis
  }

  /// Why the sender of a hello gets no link; `nil` if its key is no obstacle.
  ///
  /// A member that lags may still bar a key that the group has admitted again. It must accept that peer, which may lead.
  /// - Parameters:
  ///   - group: this member's list.
  ///   - others: the lists of the connected members.
  package func refusal(
    of hello: PeerHello, presenting key: KeyID, group: GroupMembers?, others: [GroupMembers]
  ) -> PeerRefusal? {
    guard keys.contains(key), let group else { return nil }
    let newer = ([group] + others).filter { $0.version > basis?.version ?? 0 }
    let isAdded = basis?[hello.directory] == nil && newer.contains { $0[hello.directory] != nil }
    if isAdded { return nil }
    do throws(PeerRefusal) { _ = try group.recognizes(hello) } catch { return error }
    let node = hello.node.rawValue
    return PeerRefusal(
      .foreign,
      "member \(node) presents the barred key of a former member of group \(group.group): give it a new key, or admit "
        + "this one with `streamdiff member add \(node)=\(group[hello.node]?.address ?? "HOST:PORT")`")
  }
}

extension PeerHello {
  /// This hello for a caller whose key is barred. It names no other member, and still shows a removed one that it must stop.
  package func concealingGroup(from caller: PeerHello) -> PeerHello {
    // A listed caller would take a list without itself for its removal. One without a group would adopt a list that has it.
    let isListed = caller.group != nil && group?[caller.directory] != nil
    let named: [DirectoryID] = isListed ? [directory, caller.directory] : [directory]
    let shown = group.map { group in
      let members = group.members.filter { named.contains($0.directory) }
      return GroupMembers(group: group.group, version: group.version, members: members)
    }
    // A listed caller checks `held` against this member's promises.
    return PeerHello(
      node: node, directory: directory, process: process, group: shown, peers: [],
      held: isListed ? held : .none)
  }
}
