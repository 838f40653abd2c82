/// Decides which patches between consecutive versions of one keyspace a member keeps after it has forgotten those versions.
/// It follows the log, so all members decide alike, and a replay changes nothing.
///
/// The patches hold old content. Whatever may withdraw a version therefore clears them, and no later patch brings content
/// that was published before.
///
/// Anyone who may read the keyspace can read forgotten content through these patches. They are cleared by `version
/// keep`, `version revert`, `version untag`, `snapshot rollback`, `drop`, a tag's move to an older version, the
/// rollback of a candidate, a push of earlier content, and a repair. They are a cache, which roots, snapshots and
/// backups do not include.
///
/// A mirror's target has patches of its own. To withdraw a secret there, run `version keep` too, or restart its members
/// if the keyspace has no versions.
package struct PatchHistory: Sendable {
  /// The patch from one version to the next, without its bytes.
  package struct Step: Sendable {
    /// A larger footprint is not kept, so that the step serves only receivers that have its exact root.
    private static let footprintBytes: Int = 256 << 10

    /// The log entry that published the newer version.
    package let index: LogIndex
    package let header: RootPatchHeader
    package let byteCount: Int
    package let checksum: CRC32C
    let sample: ChangeSample
    package let footprint: PatchFootprint?

    package static func of(_ patch: RootPatch, at index: LogIndex, footprint: PatchFootprint?) -> Step {
      Step(
        index: index, header: patch.header, byteCount: patch.byteCount, checksum: patch.checksum,
        sample: patch.sample, footprint: footprint.flatMap { $0.memory <= footprintBytes ? $0 : nil })
    }

    package func patch(in file: any RootPatchFile) -> RootPatch {
      RootPatch(header: header, file: file, byteCount: byteCount, checksum: checksum, sample: sample)
    }
  }

  /// The retained versions at one log index.
  package struct Versions: Sendable {
    /// The oldest is first.
    package let records: [VersionRecord]
    let keep: Int
    let index: LogIndex

    package init(_ records: [VersionRecord], keep: Int, at index: LogIndex) {
      self.records = records
      self.keep = keep
      self.index = index
    }

    var digest: Digest {
      let lines = records.map {
        "\($0.number) \($0.index.rawValue) \($0.root) \($0.tags.map(\.description).joined(separator: " "))\n"
      }
      return SHA256.digest(Array("\(keep)\n\(lines.joined())".utf8))
    }
  }

  /// An applied command.
  package struct Change: Sendable {
    let action: VersionCommand.Action
    let outcome: StateMachine.Outcome
    let index: LogIndex

    package init(_ action: VersionCommand.Action, _ outcome: StateMachine.Outcome, at index: LogIndex) {
      self.action = action
      self.outcome = outcome
      self.index = index
    }
  }

  package let keyspace: UInt32
  /// `StateRecord.number`, which a repair raises.
  let stateNumber: UInt64
  /// The log index up to which the history has followed the versions, and their digest there.
  var known: (index: LogIndex, versions: Digest)
  /// Only versions that were published after this entry get a step.
  package internal(set) var clearedAt: LogIndex
  /// The oldest is first.
  package internal(set) var steps: [Step] = []
}

extension PatchHistory {
  package init(keyspace: UInt32, stateNumber: UInt64, startingAt versions: Versions) {
    self.init(
      keyspace: keyspace, stateNumber: stateNumber, known: (versions.index, versions.digest),
      clearedAt: versions.index)
  }

  /// Whether `apply` must see a command.
  package static func follows(_ action: VersionCommand.Action) -> Bool {
    switch action {
    case .publish, .finish, .tag, .untag, .move, .batches, .keep, .revert: true
    case .enable, .begin, .discard, .step, .amend: false
    }
  }

  /// Whether a stored history belongs to the replica that has opened. A repair may have replaced its state, and the file may
  /// have missed the withdrawal of a version.
  /// - Parameter versions: without records if the keyspace is missing. The replay of the log may still create it.
  package func fits(_ versions: Versions, stateNumber: UInt64, lastLogIndex: LogIndex) -> Bool {
    guard stateNumber == self.stateNumber else { return false }
    return isAhead(of: versions.index) ? known.index <= lastLogIndex : versions.digest == known.versions
  }

  /// Whether the replica has yet to replay entries that the history has seen.
  package func isAhead(of applied: LogIndex) -> Bool { applied < known.index }

  /// Takes the commands of one batch.
  /// - Returns: the missing steps whose older version the batch has forgotten, or the next publication will forget. Any newer
  ///   step can still be encoded later.
  package mutating func apply(_ changes: [Change], from before: Versions, to after: Versions)
    -> [(old: VersionRecord, new: VersionRecord)]
  {
    let unseen = changes.filter { $0.index > known.index }
    guard let last = unseen.last else { return [] }
    if unseen.count == changes.count, before.digest != known.versions { clear(at: before.index) }
    known = (last.index, after.digest)
    for change in unseen where change.withdraws(from: before, to: after, among: changes) {
      clear(at: change.index)
    }
    let published = after.records.filter { $0.index > before.index }
    // A mirror of a revert, and a push of earlier content, look like any publication.
    for version in published where returns(to: version, after: before.records + published) {
      clear(at: version.index)
    }
    guard !published.isEmpty else { return [] }
    let recent = Array(before.records.suffix(before.keep)) + published
    return zip(recent.dropLast(after.keep - 1), recent.dropFirst()).filter { lacksStep(at: $1.index) }.map {
      ($0, $1)
    }
  }

  private func returns(to version: VersionRecord, after others: [VersionRecord]) -> Bool {
    others.contains { $0.index < version.index && $0.root == version.root }
      || steps.contains { $0.index < version.index && $0.header.from == version.root }
  }

  package mutating func clear(at index: LogIndex) {
    clearedAt = max(clearedAt, index)
    steps.removeAll { $0.index <= index }
  }

  /// Whether `add` would keep the step to the version that this entry has published.
  package func lacksStep(at index: LogIndex) -> Bool {
    index > clearedAt && !steps.contains { $0.index == index }
  }

  package mutating func add(_ step: Step) {
    guard lacksStep(at: step.index) else { return }
    steps = (steps + [step]).sorted { $0.index < $1.index }.suffix(RootPatchPolicy.chainLength)
  }

  /// The steps that lead from a root to the target, or else to the first retained version, from which one patch leads anywhere.
  /// - Returns: `nil` if a step is missing.
  package func route(from root: Digest, to target: Digest, retained: Set<Digest>) -> [Step]? {
    var route: [Step] = []
    var reached = root
    for step in steps where step.header.from == reached && reached != target {
      if retained.contains(reached), step.header.to.root != target { break }
      route.append(step)
      reached = step.header.to.root
    }
    return reached == target || retained.contains(reached) ? route : nil
  }
}

extension PatchHistory.Change {
  /// The tag that the command has set, and its version if the outcome tells that.
  private var tagging: (tag: VersionTag, version: VersionNumber?)? {
    let version: VersionNumber? = if case .published(let record, _) = outcome { record.number } else { nil }
    return switch action {
    case .move(let change): (change.tag, version)
    case .publish(let publication): publication.tag.map { ($0, version) }
    case .tag(_, let tag, _): (tag, nil)
    default: nil
    }
  }

  fileprivate func withdraws(
    from before: PatchHistory.Versions, to after: PatchHistory.Versions, among batch: [Self]
  ) -> Bool {
    if case .refused = outcome { return false }
    switch action {
    case .revert, .keep, .untag: return true
    case .batches(let change): return if case .rollBack = change.kind { true } else { false }
    default:
      guard let (tag, version) = tagging, let target = version ?? after.records.version(.tag(tag))?.number
      else { return false }
      let earlier = batch.filter { $0.index < index }.compactMap(\.tagging).last { $0.tag == tag }?.version
      return (earlier ?? before.records.version(.tag(tag))?.number).map { target < $0 } ?? false
    }
  }
}
