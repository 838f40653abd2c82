import StreamDiffCore

/// The trees of a DEST, and what has happened to them.
struct SimulatedTrees {
  struct Tree {
    let offer: DeploymentMachine.Offer
    /// Someone has written to a file, or changed a mode.
    var isEdited = false
  }

  static let edits = TreeEdits([Array("app.log".utf8)])

  var kept: [String: Tree] = [:]
  /// The tree to switch to. It has a name if it is a kept one.
  var next: (tree: Tree, name: String?, isChecked: Bool)?
  /// Whether `next` is an edited tree that the machine has asked for.
  var allowsEdits = false
  var isFull = false

  /// Edits a file of one tree. Others may have the same file as a hard link.
  mutating func edit(using random: inout SplitMix64) {
    let names = kept.keys.sorted()
    guard let chosen = names.randomElement(using: &random) else { return }
    for name in names where name == chosen || Bool.random(using: &random) { kept[name]?.isEdited = true }
    let isNextEdited = next?.name.map { kept[$0]?.isEdited ?? true } ?? Bool.random(using: &random)
    if isNextEdited { next?.tree.isEdited = true }
  }

  func intactTree(of content: MachineReport.Content) -> String? {
    kept.filter { !$0.value.isEdited && $0.value.offer.content.root == content.root }.keys.max()
  }

  mutating func prune(keeping names: [String?]) { kept = kept.filter { names.contains($0.key) } }
}
