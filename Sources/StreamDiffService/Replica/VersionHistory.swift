import StreamDiffCore
import StreamDiffStorage
import StreamDiffWire

/// The versions of a keyspace in one view, with the errors that clients get for what is missing.
struct VersionHistory: Sendable {
  let keyspace: KeyspaceRecord
  let state: VersionState
  /// The oldest first.
  let records: [VersionRecord]
  private let layerBytes: [VersionNumber: Int]
  let index: LogIndex
  private let controls: ControlTable
  private let epochs: EpochHistory
  /// The latest moves of the tag that `init` was given, the oldest first.
  let moves: [TagMove]
  /// Those of all channels.
  let rollouts: [BatchRollout]
  let ledger: ReleaseLedger
  private let tag: VersionTag?
  /// That tag and its renewal, or else those of the newest version, with the indexes of their last moves.
  private let tags: [(name: VersionTag, moved: LogIndex?)]

  /// Blocks.
  init(of name: KeyspaceName, in view: StateView, tag: VersionTag? = nil) throws {
    guard let keyspace = view.stored.keyspace(named: name) else {
      throw GRPCStatus(missing: name)
    }
    guard let state = try view.versionState(of: name), let records = try view.versions(of: name) else {
      throw GRPCStatus(.notVersioned, of: name)
    }
    self.keyspace = keyspace
    self.state = state
    self.records = records
    layerBytes = try view.layerBytes(of: name)
    moves = try tag.map { try view.moves(of: $0, in: name) } ?? []
    rollouts = try view.rollouts(of: name)
    ledger = try view.ledger(of: name)
    self.tag = tag
    var names = tag.map { [$0] } ?? records.last?.tags ?? []
    if let tag, let version = records.version(.tag(tag)) {
      let renewal = ChannelMark(.renewed, version.number.rawValue, on: tag).tag
      if version.tags.contains(renewal) { names.append(renewal) }
    }
    tags = try names.map {
      ($0, try view.moves(of: $0, in: name).last?.index)
    }
    index = view.index
    controls = view.controls
    epochs = view.epochs
  }

  /// The rollout of the tag that `init` was given.
  var rollout: BatchRollout? { rollouts.first { $0.channel == tag } }
  var channel: StoredChannel { StoredChannel(versions: records, moves: moves, rollout: rollout) }

  /// Whether the tag that `init` was given, or else a tag of the newest version, has a recorded move.
  var hasMovedTag: Bool { tags.contains { $0.moved != nil } }

  func version(named name: String) throws(GRPCStatus) -> VersionRecord {
    let selector = try VersionSelector(requested: name)
    guard let record = records.version(selector) else {
      throw GRPCStatus(.unknownVersion(selector), of: keyspace.name)
    }
    return record
  }

  /// - Parameter writer: the session that is writing the keyspace now.
  func log(writer: KeyspaceWriter? = nil) -> VersionLog {
    var log = VersionLog()
    log.versions = records.reversed().map(describe)
    log.kind = keyspace.kind
    log.keep = state.keep
    log.index = index
    log.moves = moves.reversed().map(VersionLog.Move.init)
    log.rollout = rollout
    log.wasStableRemoved = ledger.wasStableRemoved
    log.ownNumbers = ownNumbers
    if state.hasUnpublishedChanges {
      log.draft = VersionLog.Draft(
        writer: writer.flatMap { $0.session == state.draft?.session ? $0.name : nil },
        retainedBytes: state.head.flatMap { layerBytes[$0] } ?? 0)
    }
    switch state.job?.goal {
    case .adopt(let note):
      log.job = "publishing the existing content as \(LastVersion.number(adoptedWith: note))"
    case .discard: log.job = "discarding a draft"
    case .revert(let target, _): log.job = "reverting to \(target)"
    case nil where state.forgotten.isEmpty: break
    case nil: log.job = "forgetting \(state.forgotten.map(\.description).joined(separator: ", "))"
    }
    return log
  }

  /// The histories of as many of these tags as fit an answer. Blocks.
  func histories(of names: [String], in view: StateView) throws -> [VersionLog.TagHistory] {
    var histories: [VersionLog.TagHistory] = []
    var bytes: Int = 0
    for tag in names.map({ VersionTag($0) }) where bytes < 1 << 20 {
      let moves: [TagMove] = try tag.map { try view.moves(of: $0, in: keyspace.name) } ?? []
      histories.append(
        .init(
          moves: moves.reversed().map(VersionLog.Move.init), rollout: rollouts.first { $0.channel == tag }))
      bytes += moves.reduce(0) { $0 + 64 + $1.note.writer.utf8.count + $1.note.message.utf8.count }
    }
    return histories
  }

  /// - Parameter version: the one with the tag that `init` was given, or else the newest.
  func lineage(of version: VersionRecord?) -> Lineage {
    let restore = RestoreRecord(in: controls)
    var lineage = Lineage(epochs, restore: restore)
    if let version {
      lineage.naming = (tags.filter { version.tags.contains($0.name) }.map(Optional.some) + [nil])
        .compactMap { Lineage.Naming(of: version, in: keyspace.name, tag: $0, epochs, restore: restore) }
        .max { $0.index < $1.index }
    }
    lineage.candidate = rollout.map { Lineage.Naming(index: $0.id, epoch: epochs.epoch(at: $0.id)?.low) }
    if controls.mirror(of: keyspace.name) == nil, let mirrored = controls.mirrorHistory(of: keyspace) {
      lineage.descend(from: mirrored)
    }
    return lineage
  }

  private var ownNumbers: String? {
    let name: KeyspaceName = keyspace.name
    if controls.mirror(of: name) != nil || records.contains(where: \.note.isByMirror) {
      return "keyspace \(name) is a mirror's copy, so its version numbers are not those of the source"
    }
    guard let last = RestoredVersions(in: controls)[name], let oldest = state.retained.first,
      !last.isContinued(by: oldest)
    else { return nil }
    return "keyspace \(name) was restored from a backup and its version numbers began again at v1, "
      + "so they are not those of the former group"
  }

  func describe(_ record: VersionRecord) -> VersionLog.Version {
    var version = VersionLog.Version(number: record.number.rawValue, root: record.root)
    version.entries = record.position.entries
    version.bytes = record.position.bytes
    version.created = record.note.time / 1000
    version.writer = record.note.writer
    version.message = record.note.message
    if version.message.isEmpty, let target = record.reverted { version.message = "revert to \(target)" }
    version.tags = record.tags.map(\.description)
    version.formerTags = record.formerTags.map(\.description)
    version.hasUnfinishedPush = record.hasUnfinishedPush
    version.isAdopted = record.isAdopted
    // The head's layer belongs to the draft.
    version.retainedBytes = record.number == state.head ? 0 : layerBytes[record.number] ?? 0
    return version
  }
}

extension VersionSelector {
  init(requested name: String) throws(GRPCStatus) {
    guard let selector = VersionSelector(name) else {
      throw GRPCStatus(.invalidArgument, Self.fault(of: name))
    }
    self = selector
  }
}

extension GRPCStatus {
  init(_ refusal: VersionRefusal, of keyspace: KeyspaceName) {
    let code: GRPCStatusCode =
      switch refusal {
      case .unknownVersion: .notFound
      case .keepOutOfRange: .invalidArgument
      default: .failedPrecondition
      }
    self.init(
      code, refusal.description(for: keyspace), reason: refusal == .notVersioned ? .notVersioned : nil)
  }
}
