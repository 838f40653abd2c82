import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite("The record of a rollout in batches") final class BatchRecordTests {
  private var group: BatchGroup
  private let policy = BatchPolicy(size: .percent(25), bake: .seconds(30), maximumFailures: 1)

  /// The channel has moved from v1 to v2, and v3 is its candidate.
  init() throws {
    group = try BatchGroup()
    try group.move(to: group.push())
    try group.release(group.push(), policy)
  }

  @Test("a repeated request changes nothing, and another rollback is refused")
  func repetition() throws {
    let rollback = group.change(to: nil)
    #expect(try group.apply(.move(rollback)) == nil)
    let returning = group.rollout
    #expect(try group.apply(.move(rollback)) == nil)
    #expect(try group.move(to: nil) == .rolledBack(.stable, from: VersionNumber(3), to: VersionNumber(2)))
    #expect(group.rollout == returning && returning?.phase == .returning)
  }

  @Test("the candidate is retained until its machines have returned")
  func retention() throws {
    _ = try group.push()
    try group.take(.halt(.init(.silent)))
    #expect(group.retains(3))
    try group.take(.finish)
    #expect(!group.retains(3))
  }

  @Test("removing the channel, and a restore, end the rollout")
  func removal() throws {
    var random = SplitMix64(seed: 1)
    let restored = group.state.base.index.afterGap(using: &random)
    let found = try group.state.base.store.rollouts(in: group.state.history!, at: restored)
    #expect(found == [] && group.rollout != nil)
    try group.apply(.untag(.stable))
    #expect(group.rollout == nil)
  }

  @Test("a candidate that the channel cannot name is dropped")
  func fullTable() throws {
    for number in 0..<VersionLimits.tagsPerVersion {
      try group.apply(.tag(.number(VersionNumber(3)), VersionTag("tag-\(number)")!, moves: false))
    }
    try group.take(.finish)
    #expect(group.rollout?.halt?.cause == .tooManyTags && group.named.version == 2)
  }

  @Test("its entries have a kind and a level of their own")
  func level() {
    let change = BatchChange(.release(group.change(to: 3), policy))
    let command = Command.version(VersionCommand(.default, .batches(change)))
    #expect(command.encode().prefix(2) == [2, 22] && command.requiredLevel == .batches)
    #expect(throws: CommandError.self) { try Command(decoding: [2, 21] + command.encode().dropFirst(2)) }
    #expect(!FeatureLevel.batches.isSupported(newestKind: 21))
  }

  @Test(arguments: ["", "0", "0%", "101%", "-1", "1.5", "%", "1%%", "4294967296"])
  func invalidSize(text: String) { #expect(BatchSize(text) == nil) }
}
