import StreamDiffCore
import Testing
import StreamDiffPublish

@Suite("What a release refuses, guards and offers to undo")
struct WithdrawnContentTests {
  private let preview = VersionTag("pr-1")!

  private func root(_ id: UInt64) -> Digest { ReleaseContent(id: id).root }

  private func baseline(
    of machine: ReleaseMachine, reading positions: [ChannelPosition]
  ) throws -> Baseline {
    var machine = machine
    machine.step(.read(positions, reports: nil))
    if case .survey = machine.action { machine.step(.surveyed(nil)) }
    let found: Baseline? = if case .push(let baseline) = machine.action { baseline } else { nil }
    return try #require(found)
  }

  @Test("the ledger refuses forgotten content on each channel that the job moves, unless the user allows it")
  func recorded() throws {
    var log = VersionLog()
    log.ledger.add(.init(of: root(1), from: .stable, by: VersionLog.Move(from: 2, to: 1)))
    log.ledger.add(.init(of: root(2), from: .canary, by: VersionLog.Move(from: 3, to: 1)))
    let positions = [.stable, .canary, preview].map { ChannelPosition(of: $0, in: log) }
    let rows: [(ReleaseMachine, Set<Digest>)] = [
      (ReleaseMachine(.publish(via: nil), on: .stable), [root(1)]),
      (ReleaseMachine(.publish(via: .canary), on: .stable), [root(1), root(2)]),
      (ReleaseMachine(.publish(via: nil), on: preview), []),
      (ReleaseMachine(.publish(via: nil), on: .stable, allowsWithdrawn: true), []),
    ]
    for (machine, expected) in rows {
      #expect(try Set(baseline(of: machine, reading: positions).withdrawals.keys) == expected)
    }
  }

  @Test("without a ledger, the channel's moves refuse retained content")
  func moves() throws {
    var server = ReleaseServer()
    for id: UInt64 in 1...2 { try server.move(.stable, to: server.push(ReleaseContent(id: id))) }
    try server.move(.stable, to: nil)
    let found = try baseline(
      of: ReleaseMachine(.publish(via: nil), on: .stable), reading: [server.position(of: .stable)])
    #expect(Array(found.withdrawals.keys) == [root(2)])
  }

  @Test("the deletion guard spares only a new preview in a keyspace that has versions and no stable")
  func deletionGuard() throws {
    var server = ReleaseServer()
    func isSpared(_ channel: VersionTag) throws -> Bool {
      let machine = ReleaseMachine(.publish(via: nil), on: channel)
      return try baseline(of: machine, reading: [server.position(of: channel)]).losesNoFile
    }
    #expect(try !isSpared(preview))
    try server.move(.canary, to: server.push(ReleaseContent(id: 1)))
    #expect(try isSpared(preview) && !isSpared(.canary) && !isSpared(.stable))
    try server.move(.stable, to: 1)
    #expect(try !isSpared(preview))
  }

  @Test("a rollback passes content that only the ledger knows as withdrawn")
  func wayBack() {
    var log = VersionLog()
    log.versions = [3, 2, 1].map { VersionLog.Version(number: $0, root: root($0)) }
    log.versions[0].tags = ["stable"]
    log.moves = [VersionLog.Move(from: 2, to: 3), VersionLog.Move(from: 1, to: 2)]
    log.ledger.add(.init(of: root(2), from: .stable, by: log.moves[0]))
    var machine = ReleaseMachine(.rollback(to: nil, condition: .any), on: .stable)
    machine.step(.read([ChannelPosition(of: .stable, in: log)], reports: nil))
    let target: UInt64? = if case .move(let move) = machine.action { move.version } else { nil }
    #expect(target == 1)
  }

  @Test("a withdrawal during the upload stops the job, even if the moves do not show it")
  func withdrawnMeanwhile() {
    var log = VersionLog()
    var machine = ReleaseMachine(.publish(via: nil), on: .stable, hasReports: false)
    machine.step(.read([ChannelPosition(of: .stable, in: log)], reports: nil))
    log.versions = [VersionLog.Version(number: 4, root: root(1))]
    machine.step(.pushed(log.head))
    log.ledger.add(.init(of: root(1), from: .stable, by: VersionLog.Move(from: 2, to: 1)))
    machine.step(.read([ChannelPosition(of: .stable, in: log)], reports: nil))
    let rollback = log.ledger.withdrawal(of: root(1), from: .stable)
    #expect(machine.action == .finish(.refused(.rolledBackMeanwhile(.stable, version: 4, by: rollback))))
  }

  @Test("a move to another number for the same content offers no undo")
  func undo() throws {
    var server = ReleaseServer()
    server.keep = 10
    for id: UInt64 in 1...2 { try server.move(.stable, to: server.push(ReleaseContent(id: id))) }
    for id: UInt64 in [3, 2] { server.push(ReleaseContent(id: id)) }
    var job = ReleaseJob(.rollback(to: .number(VersionNumber(4)), condition: .any))
    job.run(on: &server)
    #expect(job.outcome == .done && job.stage?.change == .moved && job.machine.undo == nil)
  }
}
