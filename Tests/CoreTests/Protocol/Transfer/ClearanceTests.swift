import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite struct ClearanceTests {
  private static func names(_ numbers: Range<Int>) -> [String] { numbers.map { "file\($0)" } }

  private static func refusal(of plan: ChangePlan, after earlier: Clearance? = nil) -> String? {
    do { _ = try Clearance(judging: plan, after: earlier) } catch {
      return error.message(source: "the source")
    }
    return nil
  }

  @Test("a plan may remove half of the files, and renamed ones do not count")
  func half() {
    #expect(Self.refusal(of: ChangePlan(removing: Self.names(0..<5), renamed: Self.names(5..<10))) == nil)
    #expect(
      Self.refusal(of: ChangePlan(removing: Self.names(0..<6)))
        == "this would delete 6 of the 10 files there, more than half; nothing has been changed")
  }

  @Test("one large file weighs what it holds")
  func records() {
    var plan = ChangePlan(removing: ["model"])
    plan.remove(parts: 40, of: pathBytes("model"))
    #expect(Self.refusal(of: plan) == nil)
    plan.remove(parts: 1, of: pathBytes("model"))
    #expect(
      Self.refusal(of: plan)?.contains("1 of the 10 files there, which by size is more than half") == true)
    plan.excuse(pathBytes("model"))
    #expect(Self.refusal(of: plan) == nil)
  }

  @Test("directories count as records, unless some file has moved")
  func directories() {
    let removed = Self.names(0..<5) + ["gone/"]
    #expect(Self.refusal(of: ChangePlan(removing: removed))?.contains("which by size is more") == true)
    #expect(Self.refusal(of: ChangePlan(removing: removed, renamed: ["moved"])) == nil)
  }

  @Test("an empty source deletes nothing")
  func emptySource() {
    var plan = ChangePlan(removing: ["file"])
    plan.isTargetEmpty = true
    #expect(
      Self.refusal(of: plan)?.hasPrefix("the source is empty: this would delete 1 of the 10 files") == true)
  }

  @Test("any rounds into which a passed change is divided pass too", arguments: 0..<testSize(500, sample: 50))
  func rounds(seed: Int) throws {
    var random = SplitMix64(seed: UInt64(seed))
    let names = Self.names(0..<10).shuffled(using: &random)
    let deleted = Int.random(in: 0...5, using: &random)
    var clearance = try Clearance(
      judging: ChangePlan(removing: Array(names[..<deleted]), renamed: Array(names[deleted...])))
    var rest = names.shuffled(using: &random)[...]
    while !rest.isEmpty {
      // The round shows no new name, and the receiver has shrunk.
      var round = ChangePlan(removing: Array(rest.prefix(.random(in: 1...10, using: &random))))
      round.heldFiles = rest.count
      round.heldRecords = 10 * rest.count
      #expect(!clearance.isExceeded(by: round))
      clearance = try Clearance(judging: round, after: clearance)
      rest = rest.dropFirst(round.removedFiles)
    }
    #expect(names.allSatisfy { clearance.covers(pathBytes($0)) } && !clearance.covers(pathBytes("other")))
  }

  @Test("removals outside the clearance add to those that it has counted")
  func outside() throws {
    let clearance = try Clearance(judging: ChangePlan(removing: Self.names(0..<4), renamed: ["old"]))
    var round = ChangePlan(removing: ["old", "other"])
    round.heldFiles = 6
    round.heldRecords = 60
    #expect(clearance.isExceeded(by: round) && Self.refusal(of: round, after: clearance) == nil)
    round.remove(pathBytes("one more"))
    #expect(
      Self.refusal(of: round, after: clearance)
        == "this would delete 6 of the 10 files there, more than half; 4 have been deleted before")
  }

  @Test("a source that has changed may lack the new names, so the old ones count again")
  func anotherTarget() throws {
    let names = Self.names(0..<8)
    let clearance = try Clearance(judging: ChangePlan(removing: ["deleted"], renamed: names))
    #expect(Self.refusal(of: ChangePlan(removing: names), after: clearance) == nil)
    #expect(Self.refusal(of: ChangePlan(removing: names, towards: 2), after: clearance) != nil)
    let rest = clearance.towards(ChangePlan.Target(numberedRoot(2)))
    #expect(rest.covers(pathBytes("deleted")) && !rest.covers(pathBytes("file0")))
    #expect(Clearance.unlimited.towards(ChangePlan.Target(numberedRoot(2))).covers(pathBytes("file0")))
  }

  @Test("a part of a version is the same target as that version")
  func part() {
    let (part, whole) = (
      ChangePlan.Target(numberedRoot(1), within: numberedRoot(2)),
      ChangePlan.Target(numberedRoot(2), within: numberedRoot(2))
    )
    #expect(part.matches(whole) && whole.matches(part))
    #expect(!ChangePlan.Target(numberedRoot(1)).matches(ChangePlan.Target(numberedRoot(2))))
  }

  @Test("trust covers one version")
  func trust() {
    let plan = ChangePlan(removing: Self.names(0..<10))
    let trusted = Clearance(trusting: plan)
    #expect(trusted.isTrusted && !trusted.isExceeded(by: plan))
    let rest = trusted.towards(ChangePlan.Target(numberedRoot(2)))
    #expect(!rest.isTrusted && rest.isExceeded(by: plan))
  }
}
