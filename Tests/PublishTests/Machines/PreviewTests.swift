import StreamDiffCore
import Testing
import StreamDiffPublish

/// One channel for each pull request, in the keyspace of production.
@Suite("Previews and the limits on tags") final class PreviewTests {
  private var server = ReleaseServer()

  init() {
    server.addMachines(2, on: .stable)
    publish(1)
  }

  private func preview(_ number: Int) -> VersionTag { VersionTag("pr-\(number)")! }

  @discardableResult
  private func run(
    _ goal: ReleaseMachine.Goal, _ content: ReleaseContent? = nil, on channel: VersionTag = .stable
  )
    -> ReleaseJob
  {
    var job = ReleaseJob(goal, content, on: channel)
    job.run(on: &server)
    return job
  }

  @discardableResult
  private func publish(
    _ id: UInt64, isBroken: Bool = false, on channel: VersionTag = .stable, via: VersionTag? = nil
  )
    -> ReleaseJob
  {
    run(.publish(via: via), ReleaseContent(id: id, isBroken: isBroken), on: channel)
  }

  private func idleChannels(after job: ReleaseJob) -> [VersionTag] {
    guard var shortage = job.machine.tagShortage else { return [] }
    shortage.rank(shortage.suspects.map(server.position), by: server.status())
    return shortage.idle.map(\.channel)
  }

  @Test("a rollback gives up the mark on its target, and nothing else")
  func markOnTarget() throws {
    for number in 1...15 { publish(1, on: preview(number)) }
    publish(2, isBroken: true)
    publish(3, isBroken: true)
    try #require(server.marks == ["stable+before-v3"] && server.versions[0].tags.count == 16)
    #expect(run(.rollback(to: nil, condition: .any)).outcome == .done)
    #expect(server.version(of: .stable) == 1 && server.marks == [] && server.versions[0].tags.count == 16)
  }

  @Test("a version warns from 13 tags on, and refuses the 17th")
  func tagsOfOneVersion() throws {
    let jobs = (1...16).map { publish(1, on: preview($0)) }
    #expect(jobs.firstIndex { $0.machine.tagShortage != nil } == 11)
    #expect(jobs[15].outcome == .refused(.tooManyTags(.tags(of: 1))) && !jobs[15].calls.contains("move"))
    #expect(idleChannels(after: jobs[15]) == (1...8).map(preview))
  }

  @Test("previews warn from 80 held versions on, and a release that cannot fit is refused before its push")
  func heldVersions() throws {
    server.addMachines(1, on: .canary)
    server.addMachines(1, on: preview(1))
    publish(1, on: .canary)
    var warned: [Int] = []
    for number in 1...49 {
      publish(UInt64(100 + number), on: preview(number))
      if publish(UInt64(200 + number), on: preview(number)).machine.tagShortage != nil {
        warned.append(number)
      }
    }
    #expect(warned == Array(40...49))
    let versions = server.contents.count
    let refused = publish(2, via: .canary)
    #expect(
      refused.outcome == .failed && server.contents.count == versions && server.version(of: .canary) == 1)
    #expect(publish(1).outcome == .done)
    let idle = idleChannels(after: refused)
    #expect(idle == (2...9).map(preview))
    idle.forEach { server.untag($0) }
    #expect(publish(2, via: .canary).outcome == .done)
  }

  @Test("canaries that keep a failed version are named, with their way back")
  func strandedCanaries() throws {
    server.addMachines(1, on: .canary)
    #expect(publish(2, via: .canary).machine.waysOut == [])
    let failed = publish(3, isBroken: true, via: .canary).machine
    #expect(failed.strandedCanaries?.version == 3)
    #expect(failed.waysOut.map(\.command) == [.rollback(.canary, to: nil, batch: nil)])
  }
}
