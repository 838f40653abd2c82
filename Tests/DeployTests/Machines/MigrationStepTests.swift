import StreamDiffCore
import StreamDiffDeploy
import Testing

@Suite struct MigrationStepTests {
  private static func content(_ number: UInt64, like other: UInt64? = nil) -> ReleasedContent {
    .init(version: number, root: SHA256.digest([UInt8(other ?? number)]))
  }

  /// Begins each round with a new machine, so that only the saved record counts.
  private struct Host {
    var site = SiteState()
    var report = MachineReport(name: "")

    @discardableResult
    mutating func deploy(_ content: ReleasedContent, fails: Bool = false, isWithdrawn: Bool = false)
      -> [DeploymentAction]
    {
      var settings = DeploymentSettings()
      settings.source = .tag
      settings.commands = [.check, .migrate]
      var machine = DeploymentMachine(settings)
      machine.begin(at: site, now: .zero)
      machine.offered(.init(content))
      var actions: [DeploymentAction] = []
      while true {
        var event = DeploymentEvent.done
        switch machine.action {
        case .finish:
          site = machine.site
          site.record.failures = FailureRecord(decoding: site.record.failures.encode()) ?? FailureRecord()
          machine.describe(in: &report)
          return actions
        case .resolve: event = .resolved(hasTarget: true, nil, freeBytes: 0)
        case .build: event = .built(isNew: true)
        case .switchTree: event = .switched(to: "tree-\(content.version)")
        case .migrate where fails:
          machine.note(.output("Traceback", .migrate, content))
          event = .commandFailed("exit code 1")
        case .confirm where isWithdrawn && actions.contains(.migrate): machine.observed(TagState(naming: nil))
        default: break
        }
        if [.check, .confirm, .migrate, .switchTree].contains(machine.action) {
          actions.append(machine.action)
        }
        machine.step(event, now: .zero)
      }
    }
  }

  @Test("a machine migrates after the check, and asks its source again before the switch")
  func order() {
    var host = Host()
    #expect(host.deploy(Self.content(1)) == [.check, .confirm, .migrate, .confirm, .switchTree])
    #expect(host.deploy(Self.content(2), isWithdrawn: true) == [.check, .confirm, .migrate, .confirm])
    #expect(host.report.running?.version == 1 && host.report.migratedVersion == 2)
  }

  @Test("a machine skips the migration only if it has run that content or a later version")
  func skipping() {
    var host = Host()
    let releases = [1, 4, 1, 3, 5].map { Self.content($0) } + [Self.content(6, like: 1), Self.content(7)]
    let migrations = releases.map { host.deploy($0).contains(.migrate) }
    #expect(migrations == [true, true, false, false, true, false, true])
  }

  @Test("a failed migration prevents the switch, is reported with its output, and runs again")
  func failure() {
    var host = Host()
    host.deploy(Self.content(1))
    #expect(host.deploy(Self.content(2), fails: true) == [.check, .confirm, .migrate])
    #expect(host.report.failure?.stage == .migrate && host.report.failure?.output == "Traceback")
    #expect(host.report.failure?.message.hasSuffix("migrate failed for v2 (exit code 1)") == true)
    #expect(host.deploy(Self.content(2)).suffix(3) == [.migrate, .confirm, .switchTree])
  }
}
