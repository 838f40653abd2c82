/// What a group remembers about the mirrors of one keyspace.
package protocol MirrorPageEntry: Hashable, Sendable {
  /// Sets the names of these pages apart from those of other entries.
  static var pagePrefix: String { get }
  /// Whether a full page forgets this entry before others.
  var isExpendable: Bool { get }
  func encode() -> [UInt8]
  init?(decoding bytes: [UInt8])
}

extension MirrorHistory: MirrorPageEntry {
  package static var pagePrefix: String { "" }
  package var isExpendable: Bool { detachedRoot != nil }
}

extension ChannelReceipts: MirrorPageEntry {
  package static var pagePrefix: String { "channels-" }
  package var isExpendable: Bool { false }
}

package typealias MirrorHistoryPage = MirrorPage<MirrorHistory>

/// The control record that holds the mirror histories, or the receipts of channels, for a range of keyspace ids.
///
/// It is a `DisguisedRecord` of the kind `zones`. Keyspaces share a page, so that detached ones do not fill the control table.
/// Ids are never reused, so a keyspace that is dropped and created again has no history.
///
///     version u8 = 1 | by ascending id: keyspace id u32 LE | length u16 LE | entry
package struct MirrorPage<Entry: MirrorPageEntry>: Hashable, Sendable {
  private static var version: UInt8 { 1 }
  private static var count: UInt32 { 16 }
  private static var consecutiveIDs: UInt32 { 64 }

  private var histories: [UInt32: Entry] = [:]

  package init() {}

  package static func key(of id: UInt32) -> ControlKey {
    ControlKey(
      kind: .zones,
      keyspace: DisguisedRecord.mirrorHistory.name("\(Entry.pagePrefix)\(id / consecutiveIDs % count)"))
  }

  package subscript(id: UInt32) -> Entry? { histories[id] }

  /// Stores a history, and removes those of dropped keyspaces. A full page also forgets its oldest keyspaces, detached ones first.
  /// - Returns: the ids of the existing keyspaces that it forgot.
  package mutating func store(_ history: Entry, for id: UInt32, existing: Set<UInt32>) -> [UInt32] {
    histories = histories.filter { existing.contains($0.key) }
    histories[id] = history
    let others = histories.filter { $0.key != id }.sorted { $0.key < $1.key }
    let detached = others.filter(\.value.isExpendable)
    var forgotten: [UInt32] = []
    for (other, _) in detached + others.filter({ !$0.value.isExpendable }) {
      guard encode().count > ControlTable.valueBytes else { break }
      histories[other] = nil
      forgotten.append(other)
    }
    return forgotten
  }

  package func encode() -> [UInt8] {
    var bytes = [Self.version]
    for (id, history) in histories.sorted(by: { $0.key < $1.key }) {
      bytes.append(littleEndian: id)
      bytes.append(history.encode(), prefix: .u16)
    }
    return bytes
  }

  package init?(decoding bytes: [UInt8]) {
    var reader = LittleEndianReader(bytes)
    guard reader.u8() == Self.version else { return nil }
    while reader.remaining > 0 {
      guard let id = reader.u32(), let encoded = reader.field(.u16),
        let history = Entry(decoding: encoded)
      else { return nil }
      histories[id] = history
    }
  }
}

extension ControlTable {
  package func mirrorHistory(of keyspace: KeyspaceRecord?) -> MirrorHistory? { entry(of: keyspace) }

  package func channelReceipts(of keyspace: KeyspaceRecord?) -> ChannelReceipts? { entry(of: keyspace) }

  private func entry<Entry: MirrorPageEntry>(of keyspace: KeyspaceRecord?) -> Entry? {
    guard let id = keyspace?.id, let bytes = self[MirrorPage<Entry>.key(of: id)] else { return nil }
    return MirrorPage<Entry>(decoding: bytes)?[id]
  }
}
