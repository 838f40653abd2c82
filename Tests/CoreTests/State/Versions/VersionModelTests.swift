import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite("Versions against a model")
struct VersionModelTests {
  @Test(
    "every retained version reads as published after every entry, and forgetting leaves nothing behind")
  func randomHistories() throws {
    var seen: Set<VersionModel.Event> = []
    for seed in 0..<testSize(60, sample: 12) {
      let model = try VersionModel(seed: seed)
      for _ in 0..<150 { try model.act() }
      try model.cancelRevert()
      try model.checkThatNothingLeaks()
      seen.formUnion(model.seen)
    }
    #expect(seen == Set(VersionModel.Event.allCases))
  }
}

/// Random pushes, abandoned drafts, reverts, discards, tags and steps, beside full copies of all versions.
private final class VersionModel {
  enum Event: CaseIterable { case resumedDraft, discardedDraft, revert, cancelledRevert, mergedLayer }

  private(set) var seen: Set<Event> = []
  private let seed: Int
  private let state: VersionedState
  private var random: SplitMix64
  private let keys: [[UInt8]]
  private var published: [VersionNumber: KeyValues] = [:]
  private var source: KeyValues = [:]
  private var push: VersionedState.Push?
  /// What the stored entries must be when the running revert is published.
  private var revertTarget: KeyValues?

  init(seed: Int) throws {
    self.seed = seed
    state = try VersionedState()
    random = SplitMix64(seed: seed)
    let stem = [UInt8](repeating: 3, count: HistoryKey.stemBytes)
    let longest = [UInt8](repeating: .max, count: Limits.keyBytes - stem.count)
    let long = [Array(stem.dropLast()), stem, stem + [0], stem + longest, stem.dropLast() + [4, 1]]
    keys = (0..<8).map { [$0] } + [[3, 0], [255, 255]] + (seed % 3 == 0 ? long : [])
    try state.push([:])
    published[.first] = [:]
    try state.apply(.keep(1 + seed % 4))
  }

  private func below(_ bound: Int) -> Int { .random(in: 0..<bound, using: &random) }

  func act() throws {
    let versions = try state.versions()
    let version = versions[below(versions.count)].number
    let tag = try #require(VersionTag("tag\(below(3))"))
    switch below(24) {
    case 0...10: try continuePush()
    case 11: if let push = push.take() { try state.leave(push) }
    case 12:
      if case .revert = try state.state()?.job?.goal { seen.insert(.cancelledRevert) }
      try state.apply(.discard(interrupts: true))
      push = nil
    case 13, 14, 15:
      let outcome = try state.apply(.revert(to: .number(version), .any, state.note()))
      if outcome == .none { revertTarget = published[version] }
    case 16: try state.apply(.tag(.number(version), tag, moves: below(2) == 0))
    case 17: try state.apply(below(2) == 0 ? .untag(tag) : .keep(1 + below(5)))
    default: for _ in 0...below(4) { try step() }
    }
    try check()
  }

  private func continuePush() throws {
    guard var running = push else { return try beginPush() }
    let operations = state.operations(toReach: source)
    if operations.isEmpty {
      let outcome = try state.apply(.publish(state.publication(of: running)))
      let number = try #require(outcome.newVersion ?? outcome.existingVersion, "seed \(seed): \(outcome)")
      if outcome.newVersion != nil { published[VersionNumber(number)] = source }
      #expect(published[VersionNumber(number)] == source)
      push = nil
      return
    }
    // A detour changes a key twice, and often back to its published value.
    let detour = below(4) == 0 ? [Operation(key: keys[below(keys.count)], change: .put(value: value()))] : []
    let outcome = try state.write(detour + operations.prefix(1 + below(5)), by: &running)
    #expect(outcome.advance != nil, "seed \(seed): \(outcome)")
    push = running
  }

  private func beginPush() throws {
    let current = try #require(try state.state())
    guard current.acceptsDraft else { return try step() }
    if current.draft == nil || below(2) == 0 {
      for _ in 0...below(5) { source[keys[below(keys.count)]] = below(4) == 0 ? nil : value() }
    }
    let opening = state.opening(source)
    if let draft = current.draft, draft.identity != opening.identity {
      #expect(try state.apply(.begin(opening)).versionRefusal == .abandonedDraft)
      #expect(try state.apply(.discard(interrupts: false)) == .none)
      seen.insert(.discardedDraft)
      return
    }
    if current.draft != nil { seen.insert(.resumedDraft) }
    push = try state.begin(opening)
  }

  /// There are few values, so that keys often return to an earlier one.
  private func value() -> [UInt8] {
    let sizes = [0, 1, UndoRecord.inlineBytes, UndoRecord.inlineBytes + 1]
    return [UInt8](repeating: UInt8(below(2)), count: sizes[below(sizes.count)])
  }

  private func step() throws {
    let before = try #require(try state.state())
    if before.pendingWork == .forget, before.job == nil, before.forgotten[0] > before.retained[0] {
      seen.insert(.mergedLayer)
    }
    let outcome = try state.step(.init(records: UInt16(1 + below(6)), bytes: UInt32(1 + below(4000))))
    if case .revert = before.job?.goal, before.job?.cursor == nil {
      let number = try #require(outcome?.newVersion, "seed \(seed): a revert gave another root")
      published[VersionNumber(number)] = revertTarget
      seen.insert(.revert)
    }
    try check()
  }

  private func check() throws {
    let current = try #require(try state.state())
    let versions = try state.versions()
    try #require(versions.map(\.number) == current.retained, "seed \(seed)")
    for version in versions {
      let entries = try state.read(version.number, pageSize: 1 + below(8))
      let isIntact = entries == published[version.number]
      try #require(isIntact, "seed \(seed): \(version.number) has changed")
    }
    let isHead = state.stored == current.head.flatMap { published[$0] }
    try #require(isHead || current.hasUnpublishedChanges, "seed \(seed): a draft remains")
    let newest = published.keys.sorted().suffix(1)
    try #require(current.retained.suffix(1) == newest, "seed \(seed)")
  }

  /// Cancels a revert after its first step, which random actions seldom do.
  func cancelRevert() throws {
    try state.apply(.discard(interrupts: true))
    try state.finishWork()
    try state.apply(.keep(2))
    var numbers: [VersionNumber] = []
    for value: UInt8 in [1, 2] {
      let entries: KeyValues = [[9, 1]: [value], [9, 2]: [value]]
      let number = VersionNumber(try #require(try state.push(entries).newVersion))
      published[number] = entries
      numbers.append(number)
    }
    try state.apply(.revert(to: .number(numbers[0]), .any, state.note()))
    _ = try state.step(.init(records: 1))
    try #require(state.stored == [[9, 1]: [1], [9, 2]: [2]])
    try state.apply(.discard(interrupts: true))
    try state.finishWork()
    try check()
    seen.insert(.cancelledRevert)
  }

  func checkThatNothingLeaks() throws {
    try state.apply(.discard(interrupts: true))
    try state.finishWork()
    let history = try #require(state.history)
    for version in try state.versions() {
      let records = try state.records(of: [version.number])
      let bytes = records.reduce(0) { $0 + $1.key.count + ($1.record.valueBytes ?? 0) }
      #expect(try state.base.store.replacedBytes(of: version.number, in: history) == UInt64(bytes))
      for tag in version.tags { try state.apply(.untag(tag)) }
    }
    let last = try #require(try state.push([[9, 9]: []]).newVersion)
    try state.apply(.keep(1))
    try state.finishWork()
    let left = Set(state.historyEntries.keys)
    #expect(left == [HistoryKey.state, HistoryKey.version(VersionNumber(last))], "seed \(seed)")
  }
}
