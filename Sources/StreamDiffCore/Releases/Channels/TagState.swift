/// What a source says about a tag while a round deploys the version that the tag had named.
package struct TagState: Hashable, Sendable {
  /// `nil` if the tag is missing.
  package let named: MachineReport.Content?
  private let moves: [VersionLog.Move]
  private let hasAllMoves: Bool

  /// - Parameters:
  ///   - moves: the latest ones, the newest first.
  ///   - hasAllMoves: whether they reach back to the creation of the tag.
  package init(naming named: MachineReport.Content?, moves: [VersionLog.Move] = [], hasAllMoves: Bool = false)
  {
    self.named = named
    self.moves = moves
    self.hasAllMoves = hasAllMoves
  }

  package var isRolledBack: Bool { moves.first?.withdraws ?? false }

  /// Whether the tag was removed, or has moved below the version, since it last named it.
  ///
  /// A move forward lets the round finish, so that frequent releases cannot keep a slow machine at its old version.
  package func hasWithdrawn(_ content: MachineReport.Content) -> Bool {
    guard let named, named.version >= content.version else { return true }
    // A keyspace that was dropped and created again gives the number to other content.
    if named.version == content.version { return named.root != nil && named.root != content.root }
    for move in moves {
      guard let from = move.from, from >= content.version else { return true }
      if from == content.version { return false }
    }
    // Removing a tag also removes its moves.
    return hasAllMoves
  }
}

extension TagTarget {
  package var content: MachineReport.Content? {
    if case .version(let number, let root) = self { .init(version: number, root: root) } else { nil }
  }
}

extension VersionLog {
  /// Whether this whole history shows that it has not given this number to this content.
  package func neverHad(_ content: MachineReport.Content) -> Bool {
    guard let version = versions.first(where: { $0.number == content.version }) else {
      return versions.allSatisfy { $0.number < content.version }
    }
    return content.root.map { $0 != version.root } ?? false
  }
}
