package import StreamDiffCore

/// The part of a `DeploymentMachine` that must survive a reboot. The driver saves it in DEST before it acts.
///
///     "SDDEPL01" | fields, each after its number u8 | CRC32C of all that, u32
///     1: trail   2: head   3: content | message   4: content | tree | message   5: tree, repeated
///
/// Integers are little-endian, and texts follow their length as u16.
package struct DeploymentRecord: Hashable, Sendable {
  package typealias Hold = SourceGuard.Hold

  /// A version whose `--exec` has failed, and from which the machine goes back.
  package struct Rejection: Hashable, Sendable {
    package let content: MachineReport.Content
    package let tree: String
    package let reason: String

    package init(content: MachineReport.Content, tree: String, reason: String) {
      self.content = content
      self.tree = tree
      self.reason = reason
    }
  }

  private static let magic: [UInt8] = Array("SDDEPL01".utf8)

  package var trail: HistoryTrail?
  /// The latest head of the followed repository, which only its reader understands.
  package var head: String?
  package var hold: Hold?
  package var rejection: Rejection?
  /// The trees that ran when the server lost its history. Each may be the only copy of its version, so no pull removes it.
  package var preserved: [String] = []
  /// Has its own encoding.
  package var attempts: AttemptRecord = AttemptRecord()
  /// Has its own encoding.
  package var trial: TrialRecord?
  /// Has its own encoding.
  package var failures: FailureRecord = FailureRecord()
  /// Has its own encoding.
  package var runs: RunRecord = RunRecord()

  package init() {}

  /// Stands in for a record that cannot be read, which may have had a hold.
  package init(unreadableAt path: String) {
    hold = Hold(content: nil, message: "\(path) is damaged or unreadable, so the followed history is unknown")
  }

  package func encode() -> [UInt8] {
    var fields: [[UInt8]] = [Self.magic]
    if let trail { fields += [[1], trail.encode()] }
    if let head { fields += [[2], head.encodedText] }
    if let hold {
      fields += [[3], (hold.content ?? .init(version: 0, root: nil)).encode(), hold.message.encodedText]
    }
    if let rejection { fields += [[4], rejection.encode()] }
    for tree in preserved { fields += [[5], tree.encodedText] }
    return ChecksumPlace.last.adding(to: Array(fields.joined()))
  }

  /// - Returns: `nil` unless `encode` produces exactly these bytes.
  package init?(decoding bytes: [UInt8]) {
    guard var reader = LittleEndianReader(file: bytes, magic: Self.magic) else { return nil }
    while let field = reader.u8() {
      switch field {
      case 1: trail = HistoryTrail(reading: &reader)
      case 2: head = reader.text(.u16)
      case 3:
        guard let content = MachineReport.Content(reading: &reader), let message = reader.text(.u16) else {
          return nil
        }
        hold = Hold(content: content.root == nil ? nil : content, message: message)
      case 4: rejection = Rejection(reading: &reader)
      case 5: preserved.append(reader.text(.u16) ?? "")
      default: return nil
      }
    }
    guard encode() == bytes else { return nil }
  }
}

extension DeploymentRecord.Rejection {
  func encode() -> [UInt8] { content.encode() + tree.encodedText + reason.encodedText }

  init?(reading reader: inout LittleEndianReader) {
    guard let content = MachineReport.Content(reading: &reader), let tree = reader.text(.u16),
      let reason = reader.text(.u16)
    else { return nil }
    self.init(content: content, tree: tree, reason: reason)
  }
}
