/// A group whose keyspace went to the mirror's source, directly or along a chain, through a mirror that has been detached.
///
///     group 16 | index u64 LE | has root u8 | [root 32]
struct MirrorHandover: Hashable, Sendable {
  /// The most handovers that a history keeps.
  static let capacity = 8

  let group: GroupID
  /// The last index that was copied from the group; zero if it was further up a chain.
  let index: LogIndex
  /// The content that was handed over; `nil` if it is not known.
  let root: Digest?
}

extension MirrorHandover {
  func encode() -> [UInt8] {
    var bytes = group.bytes
    bytes.append(littleEndian: index.rawValue)
    bytes.append(root == nil ? 0 : 1)
    root?.append(to: &bytes)
    return bytes
  }

  init?(reading reader: inout LittleEndianReader) {
    guard let group = reader.id(GroupID.self), let index = reader.u64(), let hasRoot = reader.u8() else {
      return nil
    }
    self.init(group: group, index: LogIndex(index), root: hasRoot == 0 ? nil : reader.digest())
  }
}

extension MirrorOrigin {
  /// The former sources of this source, the latest first.
  var handovers: [MirrorHandover] {
    guard let history else { return [] }
    guard upstream.isEmpty else { return history.handovers }
    let latest = history.sources.map {
      MirrorHandover(
        group: $0, index: $0 == history.source ? history.index : .zero, root: history.detachedRoot)
    }
    return latest + history.handovers
  }
}
