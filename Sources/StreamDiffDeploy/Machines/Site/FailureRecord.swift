package import StreamDiffCore

/// The failures and other facts that must survive a restart, and for which the released files have no field.
///
///     "SDFAIL01" | fields | CRC32C of all that, u32
///     field: number u8 | length u32 | value
///     1: content | tree text | reason text, repeated      2: empty, if the machine has last seen a halt
///     3: content | flags u8, for the good tree: 1 it was unhealthy, 2 it is withdrawn, 4 the machine has tried the rollback
///     4: content, on which the machine holds at a server with another history      5: a `GroupSuccession`
///     6: root | its deploy file, repeated      7: the highest version that the machine has run, u64
///
/// A reader skips unknown fields, and the unknown end of a value, so a later release needs no further file. A writer drops them.
/// A record without fields is an empty file.
package struct FailureRecord: Hashable, Sendable {
  private enum Field: UInt8 {
    case rejection = 1, halt, goodTree, held, succession, deployFile, highestVersion
  }

  /// What speaks against running the content of the good tree again.
  package struct Objections: OptionSet, Hashable, Sendable {
    /// Its service was down when the machine last ran it.
    package static let unhealthy: Self = Self(rawValue: 1)
    package static let withdrawn: Self = Self(rawValue: 2)
    /// Since the withdrawal, the machine has tried the version to which the channel went back, or has found none.
    package static let triedRollback: Self = Self(rawValue: 4)

    package let rawValue: UInt8

    package init(rawValue: UInt8) { self.rawValue = rawValue }
  }

  private struct GoodTree: Hashable, Sendable {
    let content: MachineReport.Content
    let objections: Objections
  }

  private static let magic: [UInt8] = Array("SDFAIL01".utf8)

  /// The rejections beside `DeploymentRecord.rejection`, such as that of the channel's version while a candidate is tried.
  package var rejections: [DeploymentRecord.Rejection] = []
  /// Whether the way back from the live candidate had halted when the server last answered.
  package var hasSeenHalt: Bool = false
  /// What the machine ran when it refused a server's history. It returns to that from a candidate that the server drops.
  package var heldContent: MachineReport.Content?
  /// The groups that have failed for good, and their successors; `nil` if the machine has never heard of a forced group.
  package var succession: GroupSuccession?
  /// The deploy files of the live tree, the good one and the target, by the roots of their versions.
  package var deployFiles: [Digest: [UInt8]] = [:]
  /// Zero on a machine that never migrates.
  package var highestVersion: UInt64 = 0
  private var goodTree: GoodTree?

  package init() {}

  /// The record keeps the objections to one content.
  package subscript(objectionsTo content: MachineReport.Content?) -> Objections {
    get { goodTree.flatMap { $0.content.hasSameRoot(as: content) ? $0.objections : nil } ?? [] }
    set {
      guard let content, content.root != nil, !newValue.isEmpty else { return goodTree = nil }
      goodTree = GoodTree(content: content, objections: newValue)
    }
  }

  func rejection(of content: MachineReport.Content?) -> DeploymentRecord.Rejection? {
    rejections.first { $0.content == content }
  }

  package func encode() -> [UInt8] {
    var fields: [(Field, [UInt8])] = rejections.map { (.rejection, $0.encode()) }
    if hasSeenHalt { fields.append((.halt, [])) }
    if let goodTree { fields.append((.goodTree, goodTree.content.encode() + [goodTree.objections.rawValue])) }
    if let heldContent { fields.append((.held, heldContent.encode())) }
    if let succession { fields.append((.succession, succession.encode())) }
    let files = deployFiles.map { $0.key.bytes + $0.value }.sorted { $0.lexicographicallyPrecedes($1) }
    fields += files.map { (.deployFile, $0) }
    if highestVersion > 0 { fields.append((.highestVersion, [UInt8](littleEndian: highestVersion))) }
    guard !fields.isEmpty else { return [] }
    var bytes = Self.magic
    for (field, value) in fields {
      bytes.append(field.rawValue)
      bytes += [UInt8](littleEndian: UInt32(value.count))
      bytes += value
    }
    return ChecksumPlace.last.adding(to: bytes)
  }

  /// - Returns: `nil` if the bytes are damaged.
  package init?(decoding bytes: [UInt8]) {
    guard !bytes.isEmpty else { return }
    guard var reader = LittleEndianReader(file: bytes, magic: Self.magic) else { return nil }
    while let number = reader.u8() {
      guard let value = reader.field(.u32) else { return nil }
      var valueReader = LittleEndianReader(value)
      switch Field(rawValue: number) {
      case .rejection:
        guard let rejection = DeploymentRecord.Rejection(reading: &valueReader) else { return nil }
        rejections.append(rejection)
      case .halt: hasSeenHalt = true
      case .goodTree:
        guard let content = MachineReport.Content(reading: &valueReader), let flags = valueReader.u8() else {
          return nil
        }
        self[objectionsTo: content] = Objections(rawValue: flags)
      case .held:
        guard let content = MachineReport.Content(reading: &valueReader) else { return nil }
        heldContent = content
      case .succession:
        guard let known = GroupSuccession(decoding: Array(value)) else { return nil }
        succession = known
      case .deployFile:
        guard let root = valueReader.digest() else { return nil }
        deployFiles[root] = Array(value.dropFirst(Digest.byteCount))
      case .highestVersion: highestVersion = valueReader.u64() ?? 0
      case nil: break
      }
    }
  }
}
