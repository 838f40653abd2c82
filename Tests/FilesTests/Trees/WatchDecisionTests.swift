import StreamDiffCore
import Testing
import StreamDiffFiles

@Suite struct ChangeBacklogTests {
  private func name(_ number: Int) -> [UInt8] { Array("\(number)".utf8) }

  @Test("changes are due after a pause, and a busy tree after the longest delay")
  func settling() {
    var backlog = ChangeBacklog()
    #expect(backlog.dueTime == nil)
    backlog.note(.touched, of: name(0), now: .zero)
    #expect(backlog.dueTime == ChangeBacklog.quietTime)
    for step in 1..<100 { backlog.note(.touched, of: name(0), now: .milliseconds(10 * step)) }
    #expect(backlog.dueTime == ChangeBacklog.longestDelay)
    #expect(backlog.names == [name(0): false])
  }

  @Test("a file that is open for writing holds a round back until it is closed")
  func openFile() {
    var backlog = ChangeBacklog()
    backlog.note(.written, of: name(0), now: .zero)
    #expect(backlog.dueTime == ChangeBacklog.longestDelay)
    backlog.note(.closed, of: name(0), now: .milliseconds(200))
    #expect(backlog.dueTime == .milliseconds(200) + ChangeBacklog.quietTime)
  }

  @Test("a series of removals is awaited to its end, within a limit")
  func removals() {
    var backlog = ChangeBacklog()
    for step in 0..<50 { backlog.note(.removed, of: name(step), now: .milliseconds(10 * step)) }
    #expect(backlog.dueTime == .milliseconds(490) + ChangeBacklog.quietTimeAfterRemovals)
    for step in 50..<5000 { backlog.note(.removed, of: name(step), now: .milliseconds(10 * step)) }
    #expect(backlog.dueTime == ChangeBacklog.longestDelayForRemovals)
  }

  @Test(
    "temporary and replaced files are no removals",
    arguments: [[ChangeBacklog.Event.created, .removed], [.removed, .created]])
  func noRemovals(events: [ChangeBacklog.Event]) {
    var backlog = ChangeBacklog()
    for number in 0..<100 {
      for event in events { backlog.note(event, of: name(number), now: .zero) }
    }
    #expect(backlog.dueTime == ChangeBacklog.quietTime)
    #expect(backlog.names[name(0)] == true)
  }

  @Test("a full scan takes the place of too many names, also after a failed scan")
  func overflow() {
    var backlog = ChangeBacklog()
    for number in 0..<ChangeBacklog.maximumNames { backlog.note(.touched, of: name(number), now: .zero) }
    #expect(!backlog.needsFullScan)
    for number in 1...2 { backlog.note(.touched, of: name(-number), now: .zero) }
    #expect(backlog.hasOverflowed && backlog.needsFullScan && backlog.names.isEmpty)
    var next = ChangeBacklog()
    next.restore(backlog, now: .seconds(1))
    #expect(next.needsFullScan && next.dueTime != nil)
  }
}

@Suite struct RootHistoryTests {
  private func root(at path: String = "/m/tree/", inode: UInt64 = 1, _ mounts: [UInt8: String]) -> TreeRoot {
    TreeRoot(
      path: Array(path.utf8), identity: [inode], mounts: mounts.map { Mount(id: [$0], point: Array($1.utf8)) }
    )
  }

  private func history(_ roots: TreeRoot...) -> RootHistory {
    var history = RootHistory()
    for root in roots { history.observe(root) }
    return history
  }

  @Test("a new directory is a replacement, unless a link was switched to it")
  func replacement() {
    #expect(history(root([:]), root(inode: 2, [:]), root(inode: 2, [:])).isReplaced)
    #expect(!history(root([:]), root(inode: 2, [:]), root(at: "/v2/", inode: 3, [:])).isReplaced)
  }

  @Test("a mount is lost until another one takes its place, and not when it moves")
  func mounts() {
    let (mounted, bare) = (root([1: "/m", 2: "/m/tree/disk"]), root([1: "/m"]))
    #expect(history(mounted, bare, bare).unmountedPaths == [Array("disk/".utf8)])
    #expect(history(mounted, bare).unmountedRoot == nil)
    #expect(history(mounted, bare, root([1: "/m", 3: "/m/tree/disk"])).unmountedPaths.isEmpty)
    #expect(history(mounted, root([1: "/m", 2: "/m/tree/moved"])).unmountedPaths.isEmpty)
    #expect(history(bare, root(inode: 2, [:])).unmountedRoot == Array("/m/".utf8))
  }

  @Test("a mount point is read with its escapes")
  func mountInfo() {
    let line = Array(#"36 35 98:0 / /mnt/my\040disk rw,noatime master:1 - ext3 /dev/root rw"#.utf8)
    #expect(Mount(line: line[...]) == Mount(id: Array("36 98:0".utf8), point: Array("/mnt/my disk/".utf8)))
    #expect(Mount(line: line[..<10]) == nil)
  }
}

@Suite struct EditPolicyTests {
  private let pulled = SHA256.digest([0])

  /// The delays of the rounds that these scans cause, if each follows the round before it at once.
  private func delays(finding roots: [UInt8], writing: Bool = false) -> [Duration] {
    var policy = EditPolicy()
    return roots.compactMap { number in
      policy.roundEnded(leaving: pulled, hasWritten: writing, now: .zero)
      return policy.delayOfRound(finding: SHA256.digest([number]), now: .zero)
    }
  }

  @Test("the pull's own writes cause no round, and each edit causes one at once")
  func edits() {
    #expect(delays(finding: [0, 0]).isEmpty)
    #expect(delays(finding: (0..<40).map { $0 % 2 }) == Array(repeating: .zero, count: 20))
  }

  @Test("a difference that rounds do not remove stops causing them")
  func futileRounds() {
    #expect(delays(finding: Array(repeating: 1, count: 20)).count == 1)
    #expect(delays(finding: Array(repeating: 1, count: 20), writing: true).count == EditPolicy.maximumRepeats)
    #expect(delays(finding: [0] + Array(repeating: 1, count: 20)).count == EditPolicy.maximumRepeats)
  }

  @Test("a destination that never rests gets rounds ever more slowly")
  func restlessDestination() {
    let delays = delays(finding: Array(1...30))
    #expect(delays.count == 30 && delays == delays.sorted())
    #expect(delays.first == .zero && delays.last == EditPolicy.longestDelay)
  }
}
