package import StreamDiffCore

/// What a machine remembers of its commands. It has a file of its own, beside the `DeploymentRecord`.
///
///     "SDTRYS01" | fields, each after its number u8 | CRC32C of all that, u32
///     1 (check), 2 (exec): content | starts u8   3: tree   4: content | is used u8
package struct AttemptRecord: Hashable, Sendable {
  package enum Command: UInt8, CaseIterable, Sendable { case check = 1, exec }

  /// The starts of a command that have had no result, because the process or the machine went down.
  package struct Starts: Hashable, Sendable {
    package let content: MachineReport.Content
    package var count: UInt8
  }

  /// A rejected version may run once more if `--exec` has also failed on the good tree.
  package struct SecondChance: Hashable, Sendable {
    package let content: MachineReport.Content
    package var isUsed: Bool
  }

  /// This many starts without a result are a failure.
  package static let startLimit: UInt8 = 3
  private static let magic: [UInt8] = Array("SDTRYS01".utf8)

  package private(set) var starts: [Command: Starts] = [:]
  /// The activated tree, if another has been live since. It then needs `--exec` again when `current` returns to it.
  package var displacedTree: String?
  package var secondChance: SecondChance?

  package init() {}

  /// Counts a start.
  /// - Returns: `false` if the command must not run. The start after such a refusal is again the last one.
  mutating func start(_ command: Command, for content: MachineReport.Content) -> Bool {
    let earlier = starts[command].flatMap { $0.content == content ? $0.count : nil } ?? 0
    let isAllowed = earlier < Self.startLimit
    starts[command] = Starts(content: content, count: isAllowed ? earlier + 1 : Self.startLimit - 1)
    return isAllowed
  }

  /// Notes a result of the command.
  mutating func end(_ command: Command) { starts[command] = nil }

  /// Takes the latest start back.
  mutating func cancel(_ command: Command) {
    guard let count = starts[command]?.count, count > 1 else { return end(command) }
    starts[command]?.count = count - 1
  }

  package func encode() -> [UInt8] {
    var bytes = Self.magic
    for command in Command.allCases {
      guard let starts = starts[command] else { continue }
      bytes += [[command.rawValue], starts.content.encode(), [starts.count]].joined()
    }
    if let displacedTree { bytes += [3] + displacedTree.encodedText }
    if let secondChance {
      bytes += [[4], secondChance.content.encode(), [secondChance.isUsed ? 1 : 0]].joined()
    }
    return ChecksumPlace.last.adding(to: bytes)
  }

  /// - Returns: `nil` unless `encode` produces exactly these bytes.
  package init?(decoding bytes: [UInt8]) {
    guard var reader = LittleEndianReader(file: bytes, magic: Self.magic) else { return nil }
    while let field = reader.u8() {
      if field == 3 {
        displacedTree = reader.text(.u16)
        continue
      }
      guard let content = MachineReport.Content(reading: &reader), let number = reader.u8() else {
        return nil
      }
      if let command = Command(rawValue: field) {
        starts[command] = Starts(content: content, count: number)
      } else {
        secondChance = SecondChance(content: content, isUsed: number != 0)
      }
    }
    guard encode() == bytes else { return nil }
  }
}
