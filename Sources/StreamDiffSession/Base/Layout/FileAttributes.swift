import StreamDiffCore

/// What a record of an archive keyspace holds besides mode and content.
///
///     mtime seconds i64 | nanoseconds u32 | owner u32 | group u32 | special type u8 (0: none) | [device u64]
///     | first name, length u16 | bytes | count u16 | count times (name, length u8 | bytes | value, length u32 | bytes)
///
/// Integers are little-endian. Extended attributes are sorted by name.
///
/// Access times and `chattr` flags are not stored. A hard-linked file is stored under every name, so excluding one name
/// leaves the others readable.
package struct FileAttributes: Hashable, Sendable {
  /// A pipe, socket or device. Its record is that of an empty file.
  package struct Special: Hashable, Sendable {
    /// The raw values are bits 12 to 15 of `st_mode`.
    enum Kind: UInt8 {
      case pipe = 1
      case characterDevice = 2
      case blockDevice = 6
      case socket = 12
    }

    let kind: Kind
    package let device: UInt64

    package var isDevice: Bool { kind == .characterDevice || kind == .blockDevice }
  }

  package struct Extended: Hashable, Sendable {
    let name: [UInt8]
    let value: [UInt8]

    /// Attributes outside the `user` namespace can grant access: ACLs, capabilities and security labels.
    package var isPrivileged: Bool { !name.starts(with: "user.".utf8) }
  }

  /// The limit for one file's extended attributes. It leaves enough of a value for the longest list of pages.
  static let maximumExtendedBytes = 256 << 10

  var seconds: Int64
  var nanoseconds: UInt32
  var owner: UInt32
  var group: UInt32
  package var special: Special?
  /// For a hard link, the inode's first path in key order; `nil` for that path itself. Every path also stores the content,
  /// so it stays readable when the first one is excluded, deleted or not yet pushed.
  package var firstName: [UInt8]?
  package var extended: [Extended] = []

  package func append(to bytes: inout [UInt8]) {
    bytes.append(littleEndian: seconds)
    for number in [nanoseconds, owner, group] { bytes.append(littleEndian: number) }
    bytes.append(special?.kind.rawValue ?? 0)
    if let special { bytes.append(littleEndian: special.device) }
    bytes.append(firstName ?? [], prefix: .u16)
    bytes.append(littleEndian: UInt16(extended.count))
    for attribute in extended {
      bytes.append(attribute.name, prefix: .u8)
      bytes.append(attribute.value, prefix: .u32)
    }
  }
}

extension FileAttributes {
  /// - Returns: `nil` for bytes that `append` never writes, and for a hard link that could lead out of the tree.
  package init?(from reader: inout LittleEndianReader) {
    guard let seconds = reader.u64(), let nanoseconds = reader.u32(), nanoseconds < 1_000_000_000,
      let owner = reader.u32(), let group = reader.u32(), owner != .max, group != .max, let type = reader.u8()
    else { return nil }
    self.init(seconds: Int64(bitPattern: seconds), nanoseconds: nanoseconds, owner: owner, group: group)
    if type != 0 {
      guard let kind = Special.Kind(rawValue: type), let device = reader.u64() else { return nil }
      special = Special(kind: kind, device: device)
    }
    guard let path = reader.field(.u16), let count = reader.u16() else { return nil }
    if !path.isEmpty {
      guard (try? DirectoryKey.check(path)) != nil, !DirectoryKey.isDirectory(path) else { return nil }
      firstName = path
    }
    for _ in 0..<count {
      guard let name = reader.field(.u8), !name.contains(0),
        (extended.last?.name ?? []).lexicographicallyPrecedes(name), let value = reader.field(.u32)
      else { return nil }
      extended.append(Extended(name: name, value: value))
    }
  }
}

extension DirectoryRecord {
  /// The size of a file; 0 for other entries.
  package var size: UInt64 {
    if case .file(_, let size, _) = content { size } else { 0 }
  }

  /// The encoded ACL of an archive's entry.
  package var accessList: [UInt8]? {
    attributes?.extended.first { $0.name.elementsEqual(AccessList.attributeName.utf8) }?.value
  }

  /// The mode for a copy that lacks the record's ACL. Only the owner has access if the ACL cannot be decoded.
  var modeWithoutAccessList: UInt16 {
    guard let accessList else { return mode }
    return AccessList(decoding: accessList)?.narrowing(mode) ?? mode & ~0o77
  }

  /// The part of the record that a pull restores. Without privileges that excludes owners, the set-id bits of files, and
  /// privileged attributes, and the mode is `modeWithoutAccessList`.
  package func restorable(withPrivileges: Bool) -> DirectoryRecord {
    if withPrivileges, attributes != nil { return self }
    var record = self
    record.mode = modeWithoutAccessList
    if content != .directory { record.mode &= ~Self.setIDBits }
    record.attributes?.owner = 0
    record.attributes?.group = 0
    record.attributes?.extended.removeAll(where: \.isPrivileged)
    return record
  }
}
