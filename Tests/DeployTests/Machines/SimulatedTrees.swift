import StreamDiffCore
import StreamDiffDeploy

/// The trees of a DEST, what has happened to them, and how a driver works on them.
struct SimulatedTrees {
  typealias Event = DeploymentMachine.Event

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

  /// A kept tree that needs no new one. Those of even versions stand for trees with added files.
  private func provenTree(of content: MachineReport.Content, in site: SiteState) -> String? {
    guard site.current != nil, !content.version.isMultiple(of: 2) else { return nil }
    return keptTrees(of: content, in: site).last { !$0.value.isEdited }?.key
  }

  mutating func prune(keeping names: [String?]) { kept = kept.filter { names.contains($0.key) } }

  mutating func removeGoodTree(of site: SiteState) {
    guard let good = site.activated?.name, good != site.current?.name, next?.name != good else { return }
    kept[good] = nil
  }

  /// The former trees that have this content.
  func keptTrees(of content: MachineReport.Content?, in site: SiteState) -> [(key: String, value: Tree)] {
    let found = kept.filter { $0.key != site.current?.name && $0.value.offer.content.root == content?.root }
    return found.sorted { $0.key < $1.key }
  }

  mutating func build(_ content: MachineReport.Content, in site: inout SiteState) -> Event {
    let isRunning = content.hasSameRoot(as: site.current?.offer.content)
    if isFull, !isRunning { return .failed(.diskFull, "full", freeBytes: 0) }
    next = isRunning ? nil : (.init(offer: .init(content)), provenTree(of: content, in: site), false)
    if isRunning { site.current?.offer.content = content }
    if site.current?.name == site.activated?.name { site.activated = site.current }
    return .built(isNew: !isRunning)
  }

  mutating func reuse(_ content: MachineReport.Content?, allowsEdits: Bool, in site: SiteState) -> Event {
    let found = keptTrees(of: content, in: site)
    guard let content, !found.isEmpty else { return .treeUnusable }
    guard let (name, tree) = found.first(where: { allowsEdits || !$0.value.isEdited }) else {
      return .treeEdited(Self.edits)
    }
    next = (.init(offer: .init(content), isEdited: tree.isEdited), name, false)
    self.allowsEdits = allowsEdits
    return .built(isNew: true)
  }

  mutating func switchToNext(named newName: String, in site: inout SiteState) -> Event {
    guard let next = next.take() else { preconditionFailure("there is no tree to switch to") }
    guard !next.tree.isEdited || allowsEdits else { return .treeEdited(Self.edits) }
    let name = next.name ?? newName
    kept[name] = next.tree
    site.current = .init(name, next.tree.offer)
    if name == site.activated?.name { site.activated = site.current }
    return .switched(to: name)
  }

  mutating func goBack(
    _ way: WayBack, named newName: String, isAtSource: Bool, in site: inout SiteState
  ) -> Event {
    guard let good = site.activated else { return .treeUnusable }
    var name = newName
    if way == .fetch {
      guard !isFull, isAtSource else { return .failed(.missing, "not pulled", freeBytes: 0) }
    } else {
      guard let tree = kept[good.name] else { return .treeUnusable }
      if tree.isEdited, way != .editedTree { return .treeEdited(Self.edits) }
      if way == .link, isFull { return .failed(.diskFull, "full", freeBytes: 0) }
      if way != .link || provenTree(of: good.offer.content, in: site) != nil { name = good.name }
    }
    if name != good.name { kept[name] = .init(offer: good.offer) }
    site.current = .init(name, good.offer)
    return .switched(to: name)
  }
}

extension DeploymentRecord {
  /// What another process reads from the files of this record.
  var saved: DeploymentRecord {
    var read = DeploymentRecord(decoding: encode()) ?? .init(unreadableAt: "")
    read.attempts = AttemptRecord(decoding: attempts.encode()) ?? AttemptRecord()
    read.trial = trial.flatMap { TrialRecord(decoding: $0.encode()) }
    read.failures = FailureRecord(decoding: failures.encode()) ?? FailureRecord()
    read.runs = RunRecord(decoding: runs.encode()) ?? RunRecord()
    return read
  }
}
