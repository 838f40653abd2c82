import StreamDiffCore
import Testing
import StreamDiffPublish

@Suite struct RestorePlanTests {
  /// A version whose content is named by a number. By default that is its own.
  private struct Entry {
    let number: UInt64
    let tags: [String]
    var content: UInt64?
    var formerTags: [String] = []
    var writer: String = "publisher"

    var root: Digest { SHA256.digest([UInt8](littleEndian: content ?? number)) }
  }

  private func backup(_ entries: [Entry]) throws -> TaggedHistory {
    let records: [VersionRecord] = entries.map { entry in
      VersionRecord(
        number: VersionNumber(entry.number),
        position: KeyspacePosition(root: entry.root, entries: 1, bytes: 2),
        index: .zero,
        note: VersionNote(session: SessionID(high: 0, low: 1), time: 5000, writer: entry.writer),
        tags: entry.tags.compactMap { VersionTag($0) })
    }
    return try #require(TaggedHistory(of: records, keep: 10))
  }

  private func log(_ entries: [Entry]) -> VersionLog {
    var log = VersionLog()
    log.versions = entries.reversed().map { entry in
      var version = VersionLog.Version(number: entry.number, root: entry.root)
      version.created = 5
      version.writer = entry.writer
      version.tags = entry.tags
      version.formerTags = entry.formerTags
      return version
    }
    return log
  }

  private func previews(_ numbers: ClosedRange<UInt64>) -> [Entry] {
    numbers.map { Entry(number: $0, tags: ["pr-\($0)"]) }
  }

  private func names(_ plan: RestorePlan) -> [String] { plan.channels.map(\.name.description) }

  @Test("stable comes first, then the channels with its content, then the others by age, and no mark")
  func order() throws {
    let saved = try backup(
      previews(1...2) + [Entry(number: 3, tags: ["beta", "stable", "stable+before-v3"])] + previews(4...4))
    let plan = RestorePlan(of: saved, .standing, over: VersionLog())
    #expect(names(plan) == ["stable", "beta", "pr-1", "pr-2", "pr-4"])
  }

  @Test("a removed channel comes back only on request, and stable always")
  func removedChannels() throws {
    let saved = try backup(previews(1...2) + [Entry(number: 3, tags: ["stable"])])
    let live = log([Entry(number: 1, tags: []), Entry(number: 9, tags: ["pr-2"])])
    let plan = RestorePlan(of: saved, .standing, over: live)
    #expect(names(plan) == ["stable", "pr-2"])
    #expect(plan.removed.map(\.description) == ["pr-1"])
    #expect(names(RestorePlan(of: saved, .all, over: live)) == ["stable", "pr-1", "pr-2"])
    let one = try #require(VersionTag("pr-1"))
    #expect(names(RestorePlan(of: saved, .channel(one), over: live)) == ["pr-1"])
  }

  @Test("after a drop every channel comes back, wherever an earlier restore has stopped", arguments: 0...3)
  func repeatedAfterDrop(published: Int) throws {
    let saved = try backup([Entry(number: 1, tags: ["stable"])] + previews(2...3))
    // The last version has arrived, but its channel has not moved.
    let restored: [Entry] = [
      Entry(number: 1, tags: ["stable"], writer: "restore"),
      Entry(number: 2, tags: ["pr-2"], writer: "restore"),
      Entry(number: 3, tags: [], writer: "restore"),
    ]
    let plan = RestorePlan(of: saved, .standing, over: log(Array(restored.prefix(published))))
    #expect(names(plan) == ["stable", "pr-2", "pr-3"])
  }

  @Test("a restore fits while channels hold at most 99 versions", arguments: [(57, true), (58, false)])
  func heldVersions(others: UInt64, fits: Bool) throws {
    let saved = try backup(previews(1...40) + [Entry(number: 41, tags: ["stable"])])
    let live = log(previews(101...100 + others) + [Entry(number: 200, tags: ["stable"])])
    #expect(RestorePlan(of: saved, .all, over: live).exceededLimit == (fits ? nil : .heldVersions))
    #expect(RestorePlan(of: saved, .standing, over: live).exceededLimit == nil)
  }

  @Test("a restore leaves room for the next release to stable", arguments: [(57, true), (58, false)])
  func nextRelease(others: UInt64, fits: Bool) throws {
    let stable = Entry(number: 41, tags: ["stable"])
    let live = log([stable] + previews(101...100 + others))
    let plan = RestorePlan(of: try backup(previews(1...40) + [stable]), .all, over: live)
    #expect(plan.exceededLimit == (fits ? nil : .heldVersions))
  }

  @Test("a dropped keyspace gets back as many channels as it had")
  func fullBackup() throws {
    let saved = try backup(previews(1...98) + [Entry(number: 99, tags: ["stable"])])
    #expect(RestorePlan(of: saved, .standing, over: VersionLog()).exceededLimit == nil)
  }

  @Test("channels that would share one version count against its tags")
  func tagsOfOneVersion() throws {
    let saved = try backup((1...17).map { Entry(number: $0, tags: ["pr-\($0)"], content: 1) })
    #expect(RestorePlan(of: saved, .all, over: VersionLog()).exceededLimit == .tags(of: 1))
  }

  @Test("the server reverts to retained content that is not the newest")
  func revertTarget() {
    let entries: [Entry] = previews(1...3)
    let live = log(entries)
    #expect(entries.map { live.revertTarget(for: $0.root)?.number } == [1, 2, nil])
    #expect(live.revertTarget(for: Entry(number: 9, tags: []).root) == nil)
  }
}
