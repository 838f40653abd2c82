import StreamDiffCore
import Testing

struct MirrorPlanTests {
  private let group: GroupID = GroupID(high: 0, low: 1)
  private let preview: VersionTag = VersionTag("pr-1") ?? .canary

  private func root(_ number: UInt64) -> Digest { SHA256.digest([UInt8(number)]) }

  /// Each channel names a version whose content depends on its number.
  private func log(_ channels: [String: UInt64]) -> VersionLog {
    var log = VersionLog()
    log.versions = Set(channels.values).sorted(by: >).map { number in
      var version = VersionLog.Version(number: number, root: root(number))
      version.tags = channels.filter { $0.value == number }.keys.sorted()
      return version
    }
    return log
  }

  private func makePlan(
    _ scope: MirrorPlan.Scope, from source: [String: UInt64]?, to target: [String: UInt64]? = nil
  )
    -> MirrorPlan
  {
    var plan = MirrorPlan(scope, isAtomic: false)
    plan.note(source: source.map(log))
    plan.note(target: target.map(log))
    return plan
  }

  @Test("the main subject is what a reader of the source gets")
  func mainSubject() {
    #expect(makePlan(.everything, from: nil).main == .newest(isAtomic: false))
    #expect(makePlan(.everything, from: ["canary": 1]).main == .newest(isAtomic: true))
    #expect(makePlan(.unnamed, from: ["canary": 1]).main == .newest(isAtomic: true))
    #expect(makePlan(.unnamed, from: ["canary": 1]).outdated.isEmpty)
    #expect(makePlan(.unnamed, from: ["canary": 2, "stable": 1]).main == .channel(.stable))
    #expect(makePlan(.newest, from: ["stable": 1]).main.channel == nil)
  }

  @Test("after the removal of stable, the mirror neither removes it nor falls back to the newest version")
  func removedStable() {
    var plan = makePlan(.unnamed, from: ["stable": 1, "canary": 2], to: ["stable": 1, "canary": 2])
    plan.note(source: log(["canary": 2]))
    #expect(plan.main == .channel(.canary) && plan.leftovers.isEmpty)
    plan.note(source: log([:]))
    #expect(plan.main == .channel(.stable) && plan.leftovers == [.canary])
  }

  @Test("every channel gets one round in the order of its version, and later only if it differs")
  func outdatedChannels() {
    let channels: [String: UInt64] = ["stable": 1, "stable+before-v1": 1, "pr-1": 2, "canary": 3]
    var plan = makePlan(.everything, from: channels, to: channels)
    #expect(plan.outdated == [preview, .canary])
    plan.didCopy(preview, root: root(2))
    plan.didCopy(.canary, root: root(3))
    #expect(!plan.hasOtherWork)
    plan.note(target: log(["stable": 1, "pr-1": 2, "canary": 1]))
    #expect(plan.outdated == [.canary])
  }

  @Test("a refused channel waits until it changes, or until another one has made room")
  func refusedChannel() {
    var plan = makePlan(.everything, from: ["stable": 1, "canary": 2], to: ["stable": 1, "pr-1": 5])
    plan.skip(.canary)
    #expect(plan.outdated.isEmpty)
    plan.note(source: log(["stable": 1, "canary": 3]))
    #expect(plan.outdated == [.canary])
    plan.skip(.canary)
    plan.didRemove(preview)
    #expect(plan.outdated == [.canary] && plan.leftovers.isEmpty)
  }

  @Test("a channel is the mirror's only if mirrors of this source have made all of its moves")
  func createdChannels() {
    func hasCreated(_ moves: [(from: Int?, writer: String)]) -> Bool {
      let recorded = moves.map { each in
        var move = VersionLog.Move(from: each.from.map { UInt64($0) }, to: 9)
        move.writer = each.writer
        return move
      }
      return MirrorPlan.hasCreated(channelWith: recorded, from: MirrorIdentity(group: group))
    }
    let mirror = VersionNote.mirrorPrefix + "\(group) <ci>"
    let foreign = VersionNote.mirrorPrefix + "\(GroupID(high: 0, low: 2))"
    let cases: [(moves: [(from: Int?, writer: String)], isOwn: Bool)] = [
      ([(1, mirror), (nil, mirror)], true), ([], false), ([(1, mirror)], false),
      ([(1, mirror), (nil, "ann")], false), ([(1, "ann"), (nil, mirror)], false), ([(nil, foreign)], false),
    ]
    for (moves, isOwn) in cases { #expect(hasCreated(moves) == isOwn, "\(moves)") }
  }
}
