import StreamDiffCore
import Testing

/// Two groups that release, roll back, remove channels, restart, detach and mirror each other, against a model that knows
/// which moves each channel has seen.
@Suite struct ChannelFailoverTests {
  private static let channels = [VersionTag.stable, .canary]

  private struct Site {
    let identity: MirrorIdentity
    var index = LogIndex(1)
    var writers: [KeyspaceName: KeyspaceWriter] = [:]
    var versions: [VersionRecord] = []
    var named: [VersionTag: VersionRecord] = [:]
    var moves: [VersionTag: TagMove] = [:]
    var record: MirrorRecord?
    var history: MirrorHistory?
    var receipts: ChannelReceipts?
    /// The model: the last move of each channel, those before it, and the channels that a mirror has carried.
    var last: [VersionTag: UInt64] = [:]
    var seen: [VersionTag: Set<UInt64>] = [:]
    var shared: Set<VersionTag> = []

    init(_ number: UInt64) {
      identity = MirrorIdentity(group: GroupID(high: 0, low: number))
      restart()
    }

    var root: Digest { versions.last?.root ?? KeyspacePosition.empty.root }

    mutating func restart() {
      index = index + 1
      let previous = Term(UInt64(writers.count))
      let epoch = EpochID(high: 1, low: identity.group.low << 32 + index.rawValue)
      guard case .openSession(let opening) = Epoch.opening(epoch, term: previous.next, after: previous),
        let request = opening.writes
      else { preconditionFailure("an epoch opens a writing session") }
      writers[request.keyspace] = KeyspaceWriter(session: opening.id, fence: index, name: request.writer)
    }

    func note(byMirror: Bool) -> VersionNote {
      VersionNote(
        session: SessionID(high: 0, low: index.rawValue), time: 0,
        writer: byMirror ? VersionNote.mirrorPrefix : "user", message: "")
    }

    mutating func publish(_ root: Digest) -> VersionRecord {
      index = index + 1
      let version = VersionRecord(
        number: VersionNumber(UInt64(versions.count + 1)),
        position: KeyspacePosition(root: root, entries: 1, bytes: 1), index: index,
        note: note(byMirror: false))
      versions.append(version)
      return version
    }

    /// - Parameter version: `nil` removes the channel.
    mutating func move(_ channel: VersionTag, to version: VersionRecord?, byMirror: Bool = false) {
      index = index + 1
      moves[channel] = version.map {
        TagMove(
          from: named[channel]?.number, to: $0.number, index: index, note: note(byMirror: byMirror),
          isRollback: false)
      }
      named[channel] = version
      guard !byMirror else { return }
      last[channel] = index.rawValue * 2 + identity.group.low
      seen[channel, default: []].insert(index.rawValue * 2 + identity.group.low)
    }

    func channel(_ name: VersionTag) -> MirrorTargetChannel {
      MirrorTargetChannel(name, naming: named[name], after: moves[name], receipts)
    }

    func log(of name: VersionTag) -> VersionLog {
      var log = VersionLog()
      log.versions = versions.reversed().map { VersionLog.Version(number: $0.number.rawValue, root: $0.root) }
      log.moves = moves[name].map { [VersionLog.Move($0)] } ?? []
      return log
    }

    func origin(of name: VersionTag?) -> MirrorOrigin {
      var origin = MirrorOrigin(identity, keyspaceID: 1, kind: .directory, index: index)
      origin.upstream = record.map { [$0.source] } ?? []
      origin.epoch = EpochHistory(writers).epoch(at: index)
      origin.past = MirrorPast(EpochHistory(writers), term: Term(UInt64(writers.count)))
      origin.history = MirrorHistory.current(history, record: record)
      origin.channel = name
      origin.root = name.flatMap { named[$0]?.root } ?? root
      if let name, let stamp = channel(name).stamp {
        origin.provenance = ChannelProvenance(
          decoding: ChannelProvenance(of: name, at: stamp, in: log(of: name), receipts, history).encode())
      }
      return origin
    }

    func state(for name: VersionTag?) -> MirrorTargetState {
      var state = MirrorTargetState(
        identity, epochs: EpochHistory(writers), record: record, history: history, root: root)
      state.channel = versions.isEmpty ? nil : name.map(channel)
      return state
    }

    mutating func changeReceipts(_ change: (inout ChannelReceipts, [MirrorTargetChannel]) -> Void) {
      var changed = receipts ?? ChannelReceipts()
      change(&changed, named.keys.sorted().map(channel))
      receipts = ChannelReceipts(decoding: changed.encode())
      #expect(receipts == changed)
    }

    mutating func receive(from source: inout Site, _ name: VersionTag?) {
      let origin = source.origin(of: name)
      if state(for: name).hasOwnWriters(before: origin) { changeReceipts { $0.guardMoves(of: $1) } }
      history = MirrorHistory.current(history, record: record)
      index = index + 1
      let session = SessionID(high: 1, low: index.rawValue)
      let attached = MirrorRecord(
        of: origin, client: session, session: session, position: MirrorPosition(index: origin.index, time: 0))
      history = MirrorHistory.receiving(origin, by: attached, stored: history)
      record = attached
      guard let name, let wanted = origin.root else {
        if root != source.root { _ = publish(source.root) }
        return
      }
      if named[name]?.root != wanted {
        move(name, to: versions.last { $0.root == wanted } ?? publish(wanted), byMirror: true)
      }
      if let stamp = channel(name).stamp {
        changeReceipts { [identity] receipts, _ in receipts.receive(origin, at: stamp, in: identity) }
      }
      last[name] = source.last[name]
      seen[name, default: []].formUnion(source.seen[name] ?? [])
      shared.insert(name)
      source.shared.insert(name)
    }

    mutating func detach() {
      guard record != nil, var detached = MirrorHistory.current(history, record: record) else { return }
      index = index + 1
      detached.detach(with: root, at: index)
      changeReceipts { $0.guardMoves(of: $1, detaching: detached) }
      (history, record) = (detached, nil)
    }
  }

  private static func content(_ number: UInt64) -> Digest { SHA256.digest(Array("\(number)".utf8)) }

  private static func mirroredPair() -> (east: Site, west: Site) {
    var (east, west) = (Site(1), Site(2))
    let first = east.publish(content(0))
    east.move(.stable, to: first)
    west.receive(from: &east, .stable)
    return (east, west)
  }

  @Test("no site loses a move, and no mirror that loses nothing is refused") func failovers() {
    var outcomes: Set<String> = []
    for seed in 0..<UInt64(2000) {
      var random = SplitMix64(seed: seed)
      let pair = Self.mirroredPair()
      var sites = [pair.east, pair.west]
      for _ in 0..<30 {
        let side = Int(random.next() % 2)
        var (site, other) = (sites[side], sites[1 - side])
        defer { (sites[side], sites[1 - side]) = (site, other) }
        let name = Self.channels[Int(random.next() % 2)]
        switch (random.next() % 12, site.record == nil) {
        // Few contents, so that both sites often publish the same.
        case (0...1, true):
          let version = site.publish(Self.content(random.next() % 6))
          site.move(name, to: version)
        case (2, true):
          guard let from = site.moves[name]?.from else { continue }
          site.move(name, to: site.versions[Int(from.rawValue) - 1])
        case (3, true) where site.named[name] != nil: site.move(name, to: nil)
        case (4, _): site.restart()
        case (5...6, _): site.detach()
        case (7, _) where other.record == nil:
          if site.state(for: nil).loss(copying: other.origin(of: nil)) == nil {
            site.receive(from: &other, nil)
          }
        case (8..., _) where other.record == nil && other.named[name] != nil:
          let isUnknown = site.last[name].map { other.seen[name]?.contains($0) != true } ?? false
          let loses = isUnknown && site.named[name]?.root != other.named[name]?.root
          let refusal = site.state(for: name).loss(copying: other.origin(of: name))
          // A channel that came and went on one site alone leaves no trace.
          if site.named[name] != nil || site.shared.contains(name) || !loses {
            #expect((refusal != nil) == loses, "seed \(seed): \(refusal ?? "accepted")")
          }
          let role = site.record != nil ? "attached" : site.history == nil ? "former source" : "detached"
          outcomes.insert(
            "\(role) \(refusal == nil ? "accepts" : site.named[name] == nil ? "keeps a removal" : "keeps a move")"
          )
          if refusal == nil { site.receive(from: &other, name) }
        default: break
        }
      }
    }
    #expect(outcomes.count == 9, "\(outcomes.sorted())")
  }

  @Test("an older peer or record causes a refusal only after a detach, and only for other content")
  func older() {
    var (east, west) = Self.mirroredPair()
    func loss(at target: Site, from source: Site) -> String? {
      var origin = source.origin(of: .stable)
      origin.provenance = nil
      return target.state(for: .stable).loss(copying: origin)
    }
    west.receipts = nil
    let release = east.publish(Self.content(1))
    east.move(.stable, to: release)
    #expect(loss(at: west, from: east) == nil)
    west.receive(from: &east, .stable)
    west.detach()
    west.receipts = nil
    #expect(loss(at: east, from: west) == nil && loss(at: west, from: east) == nil)
    let hotfix = west.publish(Self.content(2))
    west.move(.stable, to: hotfix)
    #expect(loss(at: east, from: west)?.contains("may have moved channel stable") == true)
    #expect(loss(at: west, from: east)?.contains("has moved channel stable") == true)
    west.move(.stable, to: nil)
    #expect(loss(at: west, from: east)?.contains("may have removed channel stable") == true)
  }

  @Test("a standby that an earlier release has detached shows what it received by its moves") func upgraded()
  {
    var (east, west) = Self.mirroredPair()
    let mirrored = west.log(of: .stable).moves
    west.detach()
    let hotfix = west.publish(Self.content(1))
    west.move(.stable, to: hotfix)
    var log = west.log(of: .stable)
    log.moves += mirrored
    var origin = west.origin(of: .stable)
    let stamp = ChannelStamp(version: 2, move: west.index)
    origin.provenance = ChannelProvenance(
      of: .stable, at: stamp, in: log, nil, west.history)
    #expect(east.state(for: .stable).loss(copying: origin) == nil)
    for version in [east.publish(Self.content(2)), east.versions[0]] {
      east.move(.stable, to: version)
      #expect(east.state(for: .stable).loss(copying: origin) != nil)
    }
  }

  @Test("a failback through a third site knows the first site's move") func thirdSite() {
    var (east, west) = Self.mirroredPair()
    var north = Site(3)
    west.detach()
    let hotfix = west.publish(Self.content(1))
    west.move(.stable, to: hotfix)
    north.receive(from: &west, .stable)
    north.detach()
    #expect(
      north.state(for: .stable).loss(copying: east.origin(of: .stable))?.contains("third group") == true)
    #expect(east.state(for: .stable).loss(copying: north.origin(of: .stable)) == nil)
    let release = east.publish(Self.content(2))
    east.move(.stable, to: release)
    #expect(east.state(for: .stable).loss(copying: north.origin(of: .stable))?.contains("has moved") == true)
  }

  @Test("the end of a chain may mirror the first site directly") func shortcut() {
    var (east, west) = Self.mirroredPair()
    var north = Site(3)
    north.receive(from: &west, .stable)
    north.detach()
    let release = east.publish(Self.content(1))
    east.move(.stable, to: release)
    #expect(north.state(for: .stable).loss(copying: east.origin(of: .stable)) == nil)
  }

  @Test("the receipts of release 0.9.0 stay readable") func fixture() {
    var (_, west) = Self.mirroredPair()
    west.detach()
    let stamps: [UInt8] = [1, 5].flatMap { [UInt8](littleEndian: UInt64($0)) }
    var stored: [UInt8] = [1, 6, 0, 0, 0, 0, 0, 0, 0, 6, 0] + Array("stable".utf8) + [0] + stamps + [1]
    stored += GroupID(high: 0, low: 1).bytes + [1, 4].flatMap { [UInt8](littleEndian: UInt64($0)) } + [1]
    #expect(west.receipts != nil && ChannelReceipts(decoding: stored) == west.receipts)
    #expect(
      MirrorPage<ChannelReceipts>.key(of: 65)
        == ControlKey(kind: .zones, keyspace: KeyspaceName(".mirror-history.channels-1")))
  }

  @Test("a detached mirror counts as a restore of its source") func holds() {
    var (east, west) = Self.mirroredPair()
    func position(_ site: Site, named index: LogIndex) -> HistoryTrail.Position {
      let epochs = EpochHistory(site.writers)
      var lineage = Lineage(epochs, restore: nil)
      lineage.naming = .init(index: index, epoch: epochs.epoch(at: index)?.low)
      if site.record == nil, let history = site.history { lineage.descend(from: history) }
      return .init(
        HistoryID(group: site.identity.group, epoch: epochs.epoch(at: site.index)), index: site.index,
        lineage: lineage)
    }
    east.restart()
    let trail = HistoryTrail(position(east, named: east.index))
    let mirrored = west.index
    #expect(trail.verdict(on: position(west, named: mirrored), offersRunningRoot: true) == .unrelated)
    west.detach()
    #expect(trail.verdict(on: position(west, named: mirrored), offersRunningRoot: true) == .follow)
    #expect(trail.verdict(on: position(west, named: mirrored), offersRunningRoot: false) == .restored)
    var watched = position(west, named: mirrored).lineage
    watched.note(watched: .init(index: mirrored, epoch: nil))
    #expect(watched.naming == nil)
    west.index = west.index + 1
    #expect(trail.verdict(on: position(west, named: west.index), offersRunningRoot: false) == .follow)
  }
}
