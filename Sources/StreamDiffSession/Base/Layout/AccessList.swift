import StreamDiffCore

/// A POSIX access ACL, as Linux stores it in an extended attribute (include/uapi/linux/posix_acl_xattr.h):
///
///     version u32 = 2 | (tag u16 | rights u16 | id u32) for each entry
///
/// Integers are little-endian. If a file has an ACL, the group bits of its mode are the ACL's mask, which is an upper
/// limit for the owning group and for named users and groups (acl(5)).
package struct AccessList: Hashable, Sendable {
  static let attributeName = "system.posix_acl_access"
  private static let version: UInt32 = 2

  private enum Tag: UInt16 {
    case owner = 0x01
    case namedUser = 0x02
    case owningGroup = 0x04
    case namedGroup = 0x08
    case mask = 0x10
    case others = 0x20
  }

  private struct Entry: Hashable {
    let tag: Tag
    var rights: UInt16
    let id: UInt32
  }

  private var entries: [Entry] = []

  /// - Returns: `nil` for another version or an invalid entry.
  package init?(decoding bytes: [UInt8]) {
    var reader = LittleEndianReader(bytes)
    guard reader.u32() == Self.version else { return nil }
    while reader.remaining > 0 {
      guard let tag = reader.u16().flatMap(Tag.init), let rights = reader.u16(), rights <= 7,
        let id = reader.u32()
      else { return nil }
      entries.append(Entry(tag: tag, rights: rights, id: id))
    }
  }

  /// Encodes the list as chmod(2) with `mode` would leave it.
  package func encoded(mode: UInt16) -> [UInt8] {
    let groupBits: Tag = entries.contains { $0.tag == .mask } ? .mask : .owningGroup
    var bytes = [UInt8](littleEndian: Self.version)
    for var entry in entries {
      if entry.tag == .owner { entry.rights = (mode >> 6) & 7 }
      if entry.tag == groupBits { entry.rights = (mode >> 3) & 7 }
      if entry.tag == .others { entry.rights = mode & 7 }
      bytes.append(littleEndian: entry.tag.rawValue)
      bytes.append(littleEndian: entry.rights)
      bytes.append(littleEndian: entry.id)
    }
    return bytes
  }

  /// The mode for a copy without this list. It grants no user a right that the list denies them: a named user may
  /// belong to the owning group, and named users and groups become "others".
  package func narrowing(_ mode: UInt16) -> UInt16 {
    let mask = (mode >> 3) & 7
    var group = mask
    var others = mode & 7
    for entry in entries {
      if entry.tag == .owningGroup || entry.tag == .namedUser { group &= entry.rights }
      if entry.tag == .namedUser || entry.tag == .namedGroup { others &= entry.rights & mask }
    }
    return (mode & ~0o77) | (group << 3) | others
  }
}
