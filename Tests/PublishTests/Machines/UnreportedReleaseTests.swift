import StreamDiffCore
import Testing
import StreamDiffPublish

/// A store like a repository: a channel knows only its previous version, and no machine reports.
private struct TagStore {
  var versions: [VersionLog.Version] = []
  var moves: [VersionTag: VersionLog.Move] = [:]

  func position(of channel: VersionTag) -> ChannelPosition {
    var log = VersionLog()
    log.versions = versions.reversed().map { version in
      var tagged = version
      tagged.tags = moves.filter { $0.value.to == version.number }.map(\.key.description)
      return tagged
    }
    if let move = moves[channel], move.from != nil { log.moves = [move] }
    return ChannelPosition(of: channel, in: log)
  }

  mutating func push(_ root: Digest, against baseline: Baseline) -> VersionLog.Version {
    if case .substitute(let version) = PushPlan(source: root, baseline: baseline).delivery { return version }
    let version = VersionLog.Version(number: UInt64(versions.count + 1), root: root)
    versions.append(version)
    return version
  }

  @discardableResult
  mutating func run(_ goal: ReleaseMachine.Goal, _ content: UInt8 = 0, on channel: VersionTag = .stable)
    -> ReleaseMachine.Outcome
  {
    var machine = ReleaseMachine(goal, on: channel, hasReports: false)
    while true {
      switch machine.action {
      case .read(let channels, _): machine.step(.read(channels.map(position), reports: nil))
      case .push(let baseline): machine.step(.pushed(push(SHA256.digest([content]), against: baseline)))
      case .compare: machine.step(.done)
      case .move(let move):
        moves[move.channel] = VersionLog.Move(from: moves[move.channel]?.to, to: move.version)
        machine.step(.moved(position(of: move.channel)))
      case .wait(_, .connected): machine.step(.waited(nil, hasChannelMoved: false))
      case .finish(let outcome): return outcome
      default:
        Issue.record("\(machine.action) needs a server")
        return .failed
      }
    }
  }
}

@Suite struct UnreportedReleaseTests {
  @Test("in every history of five jobs, a rollback leads to the previous version, and never forward")
  func histories() {
    func explore(_ store: TagStore, jobs: Int) {
      guard jobs > 0 else { return }
      let last = store.moves[.stable]
      var next = [TagStore](repeating: store, count: 5)
      #expect(next[0].run(.publish(via: nil), 0) == .done)
      #expect(next[0].position(of: .stable).current?.root == SHA256.digest([0]))
      #expect(next[1].run(.publish(via: nil), UInt8(jobs)) == .done)
      #expect(next[2].run(.publish(via: nil), UInt8(jobs), on: .canary) == .done)
      #expect(next[2].moves[.stable] == last)

      let isPromoted = next[3].run(.promote(from: .canary, approved: nil)) == .done
      #expect(next[3].moves[.stable]?.to == store.moves[isPromoted ? .canary : .stable]?.to)

      let canGoBack = last?.from != nil && last?.withdraws == false
      let outcome = next[4].run(.rollback(to: nil, condition: .any))
      #expect((outcome == .done) == canGoBack)
      #expect(next[4].moves[.stable]?.to == (canGoBack ? last?.from : last?.to))
      for store in next { explore(store, jobs: jobs - 1) }
    }
    explore(TagStore(), jobs: 5)
  }

  @Test func theSameContentReplacesOnlyAnUnusableVersion() {
    var store = TagStore()
    store.run(.publish(via: nil))
    store.run(.publish(via: nil))
    #expect(store.moves[.stable]?.to == 1)
    store.versions[0].isUnusable = true
    store.run(.publish(via: nil))
    #expect(store.moves[.stable]?.to == 2)
  }
}
