/// Which versions are the way back for the machines on `stable`.
///
/// Beside the versions that tags hold, a keyspace retains `keep` in this order: the two newest, because their jobs may
/// be about to move a channel; those that `stable` has named; and the others. The second rule applies only from
/// `FeatureLevel.ledger` on, so that the replay of an older log forgets the same versions.
extension EntrySource {
  /// The retained versions that `stable` has named. Those from before its recorded moves count too, if moves are missing.
  func released(among versions: [VersionRecord], in history: KeyspaceRecord) throws(StoreError)
    -> Set<VersionNumber>
  {
    guard let current = versions.version(.tag(.stable)) else { return [] }
    let moves: [TagMove] = try moves(of: .stable, in: history)
    var named = Set([current.number] + moves.map(\.to) + moves.compactMap(\.from))
    if moves.count == VersionLimits.movesPerTag, let oldest = named.min() {
      named.formUnion(versions.map(\.number).filter { $0 < oldest })
    }
    return named
  }

  /// Whether a command removes `stable`, lowers `keep`, or removes the tag that alone retains an earlier release. Removing a
  /// channel or a mark does not count.
  package func shortensHistory(_ action: VersionCommand.Action, in history: KeyspaceRecord) throws(StoreError)
    -> Bool
  {
    let keep: Int = try versionState(in: history).keep
    if case .keep(let count) = action { return count < keep }
    guard case .untag(let tag) = action, ChannelMark(tag.description) == nil else { return false }
    if tag == .stable { return true }
    guard try moves(of: tag, in: history).isEmpty else { return false }
    var versions: [VersionRecord] = try versions(in: history)
    guard let index = versions.firstIndex(where: { $0.tags.contains(tag) }) else { return false }
    versions[index].remove(tag)
    let released: Set<VersionNumber> = try released(among: versions, in: history)
    let number: VersionNumber = versions[index].number
    return released.contains(number) && versions.expired(keeping: keep, preferring: released).contains(number)
  }
}
