import StreamDiffCore
import Testing
@testable import CoreSupport
import StreamDiffFiles

@Suite struct CopyMachineTests {
  /// A server that has published two versions, and its backup from between them.
  private struct Servers {
    var random = SplitMix64(seed: 1)
    var live: SimulatedChannel
    var restored: SimulatedChannel

    init() {
      live = SimulatedChannel(using: &random)
      live.publish(at: 1)
      restored = live
      live.publish(at: 2)
      restored.restoreFromExport(at: 3, using: &random)
    }
  }

  /// Runs one round of a new process.
  private func pull(
    from server: SimulatedChannel, after origin: CopyMachine.Origin?, acceptsLoss: Bool = false
  )
    -> (objection: String?, origin: CopyMachine.Origin?)
  {
    var machine = CopyMachine(.single, acceptsLoss: acceptsLoss, place: "www", origin: origin)
    machine.begin()
    let continues = machine.query.expected.map(server.continues) ?? true
    machine.resolved(hasTarget: true, nil)
    let objection = machine.offered(.init(server.target!), at: .server(server.position, continues: continues))
    if objection == nil { machine.copied(skipped: nil) }
    return (objection, machine.origin)
  }

  @Test("a copy refuses a restored server until its user accepts the loss, and then follows that server")
  func restoredServer() {
    let servers = Servers()
    let origin = pull(from: servers.live, after: nil).origin
    let refused = pull(from: servers.restored, after: origin)
    #expect(refused.objection?.contains("www may hold newer data") == true && refused.origin == nil)
    let accepted = pull(from: servers.restored, after: origin, acceptsLoss: true)
    #expect(accepted.objection == nil && accepted.origin?.content == servers.restored.target)
    #expect(pull(from: servers.restored, after: accepted.origin).objection == nil)
  }

  @Test("a copy takes a restored server that has lost nothing or has a later version, and another group")
  func harmlessServers() {
    var servers = Servers()
    let origin = pull(from: servers.live, after: nil).origin
    var complete = servers.live
    complete.restoreFromExport(at: 3, using: &servers.random)
    servers.restored.publish(at: 4)
    var other = SimulatedChannel(using: &servers.random)
    other.publish(at: 5)
    for server in [complete, servers.restored, other] {
      #expect(pull(from: server, after: origin).objection == nil)
    }
  }

  @Test("a copy counts as changing from its first write, but not after a safeguard has refused it")
  func report() {
    var machine = CopyMachine(.following, acceptsLoss: false, place: "www", origin: nil)
    let content = MachineReport.Content(version: 1, root: SHA256.digest([1]))
    func round(_ end: (inout CopyMachine) -> Void) -> MachineReport {
      machine.begin()
      machine.resolved(hasTarget: true, content)
      #expect(machine.offered(.init(content), at: nil) == nil)
      end(&machine)
      var report = MachineReport(name: "")
      machine.describe(in: &report)
      return report
    }
    let held = round { $0.failed(.deletionGuard, "too many") }
    #expect(!held.isChanging && held.failure?.stage == .held && held.running == nil)
    #expect(round { $0.failed(.outage, "cut") }.isChanging)
    #expect(round { $0.failed(.deletionGuard, "too many") }.isChanging)
    let skipped = round { $0.copied(skipped: "skipped 1") }
    #expect(skipped.isChanging && skipped.failure?.stage == .pull && skipped.running == nil)
    let done = round { $0.copied(skipped: nil) }
    #expect(!done.isChanging && done.failure == nil && done.running == content)
  }
}
