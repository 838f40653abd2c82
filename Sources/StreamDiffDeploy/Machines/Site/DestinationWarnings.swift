package import StreamDiffCore

/// The warnings of a machine's report, and how long each of them lasts.
package struct DestinationWarnings: Sendable {
  package enum Finding: Sendable {
    case excludedDatabases([[UInt8]])
    /// The application's paths in the live tree, and those that the latest switch could not carry.
    case carried([[UInt8]], leaving: [[UInt8]])
    /// The files that a version has at shared paths.
    case hidden([[UInt8]], fingerprint: Int, root: Digest?)
    case deleted([[UInt8]])
  }

  package private(set) var excludedDatabases: MachineWarning?
  package private(set) var leftBehind: MachineWarning?
  private var applicationFiles: MachineWarning?
  /// Whether the driver has listed the application's paths since it started.
  package private(set) var knowsApplicationFiles: Bool = false
  var editedTree: MachineWarning?
  private var deletion: MachineWarning?
  private var switchesSinceDeletion: Int = 0
  package private(set) var hiddenFiles: MachineWarning?
  /// What was hidden when the machine last looked, and in which version.
  private var hidden: (fingerprint: Int, root: Digest?)?

  var all: [MachineWarning] {
    [leftBehind, excludedDatabases, deletion, editedTree, hiddenFiles, applicationFiles].compactMap(\.self)
  }

  package var knowsHiddenFiles: Bool { hidden != nil }

  mutating func note(_ finding: Finding) {
    switch finding {
    case .excludedDatabases(let files): excludedDatabases = MachineWarning(.excludedDatabase, files: files)
    case .carried(let carried, let left):
      applicationFiles = MachineWarning(.applicationFiles, files: carried)
      leftBehind = MachineWarning(.leftBehind, files: left)
      knowsApplicationFiles = true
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

  /// A deletion comes before the end of the switch that has asked for it, so its warning outlasts one switch.
  mutating func noteSwitch() {
    editedTree = nil
    switchesSinceDeletion += 1
    if switchesSinceDeletion > 1 { deletion = nil }
  }
}
