package import StreamDiffCore

/// The warnings of a machine's report, and how long each of them lasts.
package struct DestinationWarnings: Sendable {
  package enum Finding: Sendable {
    case survey([MachineWarning])
    case lowSpace(MachineWarning?)
    /// The files that a version has at shared paths.
    case hidden([[UInt8]], fingerprint: Int, root: Digest?)
    case deleted([[UInt8]])
  }

  /// What the driver has last found in DEST; `nil` before its first look.
  package var found: [MachineWarning]?
  package var lowSpace: MachineWarning?
  var editedTree: MachineWarning?
  private var deletion: MachineWarning?
  private var switchesSinceDeletion: Int = 0
  package private(set) var hiddenFiles: MachineWarning?
  /// What was hidden when the machine last looked, and in which version.
  private var hidden: (fingerprint: Int, root: Digest?)?

  var all: [MachineWarning] {
    (found ?? []) + [deletion, editedTree, hiddenFiles, lowSpace].compactMap(\.self)
  }

  package var knowsHiddenFiles: Bool { hidden != nil }

  mutating func note(_ finding: Finding) {
    switch finding {
    case .survey(let warnings): found = warnings
    case .lowSpace(let warning): lowSpace = warning
    case .hidden(let files, let fingerprint, let root): noteHidden(files, fingerprint: fingerprint, in: root)
    case .deleted(let files): noteDeletion(of: files)
    }
  }

  /// The warning lasts for one version, and returns when another one changes those files. So one publisher sees it.
  package mutating func noteHidden(_ files: [[UInt8]], fingerprint: Int, in root: Digest?) {
    let isKnown = hidden?.fingerprint == fingerprint
    // A tree may be built twice, as after a failed check.
    if isKnown, root != nil, hidden?.root == root { return }
    hiddenFiles = isKnown ? nil : MachineWarning(.hiddenFiles, files: files)
    hidden = (fingerprint, root)
  }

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
