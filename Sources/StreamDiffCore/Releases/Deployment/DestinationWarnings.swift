/// The warnings of a machine's report, and how long each of them lasts.
package struct DestinationWarnings: Sendable {
  /// What the driver has last found in DEST; `nil` before its first look.
  package var found: [MachineWarning]?
  var editedTree: MachineWarning?
  private var deletion: MachineWarning?
  private var switchesSinceDeletion: Int = 0

  var all: [MachineWarning] { (found ?? []) + [deletion, editedTree].compactMap(\.self) }

  package mutating func noteDeletion(of files: [[UInt8]]) {
    guard let warning = MachineWarning(.deleted, files: files) else { return }
    deletion = warning
    switchesSinceDeletion = 0
  }

  /// A deletion usually comes after its publisher has stopped waiting, so the next publisher must still see it.
  mutating func noteSwitch() {
    editedTree = nil
    switchesSinceDeletion += 1
    if switchesSinceDeletion > 1 { deletion = nil }
  }
}
