import StreamDiffCore
import Testing
@testable import CoreSupport
import StreamDiffFiles

@Suite struct BaselineTests {
  private static func version(_ number: Int, content: Int? = nil) -> VersionLog.Version {
    VersionLog.Version(number: UInt64(number), root: numberedRoot(content ?? number))
  }

  @Test("the session judges only while the channel's version is the newest one")
  func deliveries() {
    let (source, live) = (numberedRoot(9), Self.version(1))
    let baseline = Baseline(version: live, isNewest: true, substitutes: [live])
    let direct = PushPlan(source: source, baseline: baseline)
    #expect(direct.delivery == .onTop(of: live) && !direct.comparesFirst)
    for plan in [
      PushPlan(source: source, baseline: baseline, if: .absent),
      PushPlan(source: source, baseline: baseline.overtaken),
    ] {
      #expect(plan.delivery == .approved(donor: live) && plan.comparesFirst)
      #expect(plan.references == [.version(live)])
    }
    #expect(PushPlan.base(after: baseline.overtaken) == live.root)
  }

  @Test("a new channel is judged against stable and then the newest version, and reuses the files of stable")
  func newChannel() {
    let stable = Self.version(1)
    let baseline = Baseline(version: nil, isNewest: false, substitutes: [], stable: stable)
    let plan = PushPlan(source: numberedRoot(9), baseline: baseline)
    #expect(plan.references == [.version(stable), .newest])
    #expect(plan.delivery == .approved(donor: stable) && plan.comparesFirst)
    #expect(PushPlan.base(after: baseline) == stable.root)
    let first = PushPlan(
      source: numberedRoot(9), baseline: Baseline(version: nil, isNewest: false, substitutes: []))
    #expect(first.delivery == .ordinary && !first.comparesFirst)
  }

  @Test("the first finished version with the source's root stands in for the push")
  func substitutes() {
    var versions = [Self.version(1)] + (2...4).map { Self.version($0, content: 9) }
    versions[1].hasUnfinishedPush = true
    let baseline = Baseline(version: versions[0], isNewest: false, substitutes: versions)
    let plan = PushPlan(source: numberedRoot(9), baseline: baseline)
    #expect(plan.delivery == .substitute(versions[2]) && plan.comparesFirst)
    #expect(!PushPlan(source: numberedRoot(1), baseline: baseline).comparesFirst)
  }

  @Test(
    "one file may replace its predecessor, and nothing else",
    arguments: [
      ([], ["app-1"], 1, true), ([], [], 1, true), (["app-1"], [], 1, false), (["config"], [], 2, false),
      (["config"], ["app-1"], 2, false), ([], ["copy"], 2, false), (["lib/"], ["lib/app-1"], 1, false),
    ] as [([String], [String], Int, Bool)])
  func oneFile(removed: [String], succeeded: [String], held: Int, passes: Bool) {
    var plan = ChangePlan(removing: removed, renamed: succeeded)
    plan.heldFiles = held
    plan.isTargetOneFile = true
    #expect(((try? Clearance(judging: plan)) != nil) == passes)
  }

  @Test("a later round may delete the predecessor beside its successor")
  func oneFileInRounds() throws {
    var first = ChangePlan(removing: [], renamed: ["app-1"])
    first.heldFiles = 1
    first.isTargetOneFile = true
    var second = ChangePlan(removing: ["app-1"])
    second.heldFiles = 2
    second.isTargetOneFile = true
    _ = try Clearance(judging: second, after: try Clearance(judging: first))
  }

  /// - Parameter bytes: 0 for a deletion.
  private static func difference(
    _ bytes: [String: Int], renamed: [String: String] = [:], added: Set<String> = []
  )
    -> Restoration.Difference
  {
    var difference = Restoration.Difference()
    for (path, count) in bytes {
      let change: PlannedOperation.Change = count == 0 ? .delete : .put(valueBytes: count)
      difference.add([
        PlannedOperation(
          key: Array(path.utf8) + [0], change: change, expectation: added.contains(path) ? .absent : .any)
      ])
    }
    for (new, old) in renamed { difference.oldNames[Array(new.utf8)] = Array(old.utf8) }
    return difference
  }

  @Test("each file comes from the version that is closer to the source")
  func restoration() throws {
    let large = 1 << 20
    let baseline = Self.difference(
      ["page": 10, "edited": 9000, "staged": large, "moved": large, "old/": 0, "old/name": 0],
      renamed: ["moved": "old/name"])
    let newest = Self.difference([
      "page": 99, "model": large, "edited": large, "staged": 50_000, "moved": large, "extra": 0,
    ])
    let restoration = try #require(Restoration(from: baseline, over: newest))
    #expect(restoration.unchanged == [Array("model".utf8)])
    #expect(restoration.edited == [Array("edited".utf8)])
    #expect(restoration.oldNames == [Array("moved".utf8): Array("old/name".utf8)])
    #expect(restoration.directories == [Array("old/".utf8)])
  }

  @Test("a file whose pieces have all changed comes from the channel only if the newest version lacks it")
  func rewrittenFile() {
    let sizes = ["model": 1 << 20]
    let lacking = Self.difference(sizes, added: ["model"])
    #expect(Restoration(from: Self.difference(sizes), over: lacking)?.edited == [Array("model".utf8)])
    #expect(Restoration(from: Self.difference(sizes), over: Self.difference(sizes)) == nil)
    #expect(Restoration(from: lacking, over: lacking) == nil)
  }

  @Test("nothing is restored for a few bytes, or over content that a new file needs")
  func noRestoration() {
    #expect(Restoration(from: Self.difference([:]), over: Self.difference(["page": 100])) == nil)
    let newest = Self.difference(["model": 50_000, "next": 1 << 20], renamed: ["next": "model"])
    #expect(Restoration(from: Self.difference(["next": 1 << 20]), over: newest) == nil)
  }

  @Test("a push without a local base restores files only from a retained version", arguments: [true, false])
  func restoringRoute(isRetained: Bool) {
    var route = PushRoute(base: .failure(.noKnownBase), isFiltered: false)
    route.step(.foundBaseline)
    route.step(
      .scanned(KeyspacePosition(root: numberedRoot(2), entries: 10, bytes: 1000), hasDeadlines: false))
    #expect(route.action == .call(offersPatch: true))
    var hello = Hello(role: .receiver, keyspace: .default)
    hello.takesPatch = true
    hello.retainsBase = isRetained
    route.step(.greeted(hello))
    #expect(route.action == (isRetained ? .restore : .compare))
    for event: PushRoute.Event in [.answered(isWorthwhile: true), .written, .applied(isSealed: true)] {
      route.step(event)
    }
    #expect(route.action == .compare)
    #expect(route.fallback == .noKnownBase)
  }
}
