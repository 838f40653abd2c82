import StreamDiffCore

/// What a pipeline publishes.
struct ReleaseContent: Hashable {
  let id: UInt64
  /// Its `--exec` fails on every machine.
  var isBroken = false
  /// It lacks most files, so the deletion guard keeps it from replacing a whole build.
  var isPartial = false

  var root: Digest { SHA256.digest([UInt8](littleEndian: id)) }

  func passesGuard(over old: ReleaseContent?) -> Bool { !isPartial || old?.isPartial != false }
}

/// One keyspace and its machines. Tags, retention and the status follow the server's own functions.
struct ReleaseServer {
  var keep = 3
  var machines: [HeldReport] = []
  private(set) var versions: [VersionRecord] = []
  private(set) var moves: [VersionTag: [TagMove]] = [:]
  /// Has the forgotten versions too.
  private(set) var contents: [UInt64: ReleaseContent] = [:]
  private var index = LogIndex.zero
  private var restoredAt = LogIndex.zero

  func version(of tag: VersionTag) -> UInt64? { versions.version(.tag(tag))?.number.rawValue }
  func content(of tag: VersionTag) -> ReleaseContent? { version(of: tag).flatMap { contents[$0] } }
  func retains(_ number: UInt64) -> Bool { versions.contains { $0.number.rawValue == number } }
  var marks: [String] { versions.flatMap(\.tags).map(\.description).filter { ChannelMark($0) != nil } }

  func position(of tag: VersionTag) -> ChannelPosition {
    var log = VersionLog()
    log.versions = listed
    log.moves = moves[tag, default: []].reversed().prefix(VersionLimits.movesPerTag).map(VersionLog.Move.init)
    log.index = index
    return ChannelPosition(of: tag, in: log)
  }

  func status(_ query: RolloutQuery = RolloutQuery()) -> RolloutStatus {
    RolloutStatus(machines, versions: listed, query)
  }

  func naming(of channel: VersionTag) -> Lineage.Naming? {
    let renewal = ChannelMark(.renewed, version(of: channel) ?? 1, on: channel).tag
    let latest = [channel, renewal].compactMap { moves[$0]?.last?.index }.max() ?? .zero
    return latest > restoredAt ? Lineage.Naming(index: latest, epoch: nil) : nil
  }

  private var listed: [VersionLog.Version] {
    versions.reversed().map { record in
      var version = VersionLog.Version(number: record.number.rawValue, root: record.root)
      version.tags = record.tags.map(\.description)
      version.formerTags = record.formerTags.map(\.description)
      return version
    }
  }

  // MARK: Changes

  mutating func restore() { restoredAt = index }

  @discardableResult
  mutating func push(_ content: ReleaseContent) -> UInt64 {
    let head = UInt64(contents.count)
    guard contents[head] != content else { return head }
    let note = nextNote()
    let position = KeyspacePosition(root: content.root, entries: 1, bytes: 1)
    versions.append(
      VersionRecord(number: VersionNumber(head + 1), position: position, index: index, note: note))
    contents[head + 1] = content
    expire()
    return head + 1
  }

  mutating func move(
    _ tag: VersionTag, to number: UInt64?, if condition: TagChange.Condition = .any, readAt: LogIndex = .zero,
    isSkipping: Bool = false
  ) throws(VersionRefusal) {
    let note = nextNote(isSkipping: isSkipping)
    let change = TagChange(tag, to: number.map { .number(VersionNumber($0)) }, if: condition, note: note)
    let to = try change.destination(among: versions, after: moves[tag] ?? []).number
    if let refusal = change.leaderRefusal(after: moves[tag] ?? [], readAt: readAt) { throw refusal }
    let from = versions.version(.tag(tag))?.number
    guard from != to else { return }
    guard let moved = versions.moving(tag, to: to) else { throw .tooManyTags }
    versions = moved
    moves[tag, default: []].append(
      TagMove(from: from, to: to, index: index, note: note, isRollback: number == nil))
    expire()
  }

  mutating func tag(_ number: UInt64, as tag: VersionTag) throws(VersionRefusal) {
    guard retains(number) else { throw .unknownVersion(.number(VersionNumber(number))) }
    if let refusal = versions.refusal(toAdd: tag, to: VersionNumber(number)) { throw refusal }
    versions = versions.moving(tag, to: VersionNumber(number))!
  }

  mutating func untag(_ tag: VersionTag) {
    for offset in versions.indices {
      versions[offset].tags.removeAll { $0 == tag }
      versions[offset].formerTags.removeAll { $0 == tag }
    }
    moves[tag] = nil
    expire()
  }

  /// All notes have the same time and writer, which makes moves as hard to tell apart as they can be.
  private mutating func nextNote(isSkipping: Bool = false) -> VersionNote {
    index = index + 1
    let session = SessionID(high: 1, low: index.rawValue)
    return VersionNote(
      session: isSkipping ? TagMove.skippingSession(for: session) : session, time: 0, writer: "test")
  }

  private mutating func expire() {
    let expired = versions.expired(keeping: keep)
    versions.removeAll { expired.contains($0.number) }
  }

  // MARK: Machines

  mutating func addMachines(_ count: Int, on channel: VersionTag) {
    for _ in 0..<count {
      var report = MachineReport(name: "machine-\(machines.count)")
      report.channel = channel.description
      report.follows = true
      report.process = UInt64(machines.count + 1)
      machines.append(HeldReport(report, from: .anonymous, age: .zero))
    }
  }

  /// Lets a machine try its channel's version. It goes back from a broken one, if it has anything to go back to.
  mutating func deploy(on offset: Int) {
    var report = machines[offset].report
    guard let record = versions.version(.tag(VersionTag(report.channel)!)) else { return }
    let content = MachineReport.Content(version: record.number.rawValue, root: record.root)
    let isBroken = contents[content.version]!.isBroken
    let hasGoodTree = report.running.map { !contents[$0.version]!.isBroken } ?? false
    report.failure = isBroken ? .init(.exec, at: content, message: "") : nil
    if !isBroken || !hasGoodTree { report.running = content }
    machines[offset].report = report
  }

  mutating func settle() { for offset in machines.indices { deploy(on: offset) } }

  func mostRun(_ version: UInt64, on channel: VersionTag) -> Bool {
    let reports = machines.map(\.report).filter { $0.channel == channel.description }
    return 2 * reports.count { $0.running?.root == contents[version]?.root } > reports.count
  }
}
