/// The failures that must survive a restart, and for which the released files have no field.
///
///     "SDFAIL01" | fields | CRC32C of all that, u32
///     field: number u8 | length u32 | value
///     1: content | tree text | reason text, repeated      2: empty, if the machine has last seen a halt
///
/// A reader skips unknown fields, and the unknown end of a value, so a later release needs no further file. A writer drops them.
/// A record without fields is an empty file.
package struct FailureRecord: Hashable, Sendable {
  private enum Field: UInt8 { case rejection = 1, halt }

  private static let magic: [UInt8] = Array("SDFAIL01".utf8)

  /// The rejections beside `DeploymentRecord.rejection`, such as that of the channel's version while a candidate is tried.
  package var rejections: [DeploymentRecord.Rejection] = []
  /// Whether the way back from the live candidate had halted when the server last answered.
  package var hasSeenHalt: Bool = false

  package init() {}

  func rejection(of content: MachineReport.Content?) -> DeploymentRecord.Rejection? {
    rejections.first { $0.content == content }
  }

  package func encode() -> [UInt8] {
    var fields: [(Field, [UInt8])] = rejections.map { (.rejection, $0.encode()) }
    if hasSeenHalt { fields.append((.halt, [])) }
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
      switch Field(rawValue: number) {
      case .rejection:
        var valueReader = LittleEndianReader(value)
        guard let rejection = DeploymentRecord.Rejection(reading: &valueReader) else { return nil }
        rejections.append(rejection)
      case .halt: hasSeenHalt = true
      case nil: break
      }
    }
  }
}
