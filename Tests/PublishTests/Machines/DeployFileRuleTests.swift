import StreamDiffCore
import StreamDiffPublish
import Testing

@Suite struct DeployFileRuleTests {
  private func policy(
    _ text: String, isRollback: Bool = false, _ choose: (inout ReleaseOptions) -> Void = { _ in }
  )
    throws -> BatchPolicy?
  {
    var options = ReleaseOptions()
    choose(&options)
    return options.applying(try DeployFile(parsing: Array(text.utf8)), isRollback: isRollback).batches
  }

  @Test("`batch` and `bake` are defaults, and a rollback takes only `batch`")
  func defaults() throws {
    let file = "batch = 25%\nbake = 30s"
    #expect(try policy(file) == BatchPolicy(size: .percent(25), bake: .seconds(30)))
    #expect(
      try policy(file) { $0.batchSize = .machines(2) } == BatchPolicy(size: .machines(2), bake: .seconds(30)))
    #expect(try policy(file) { $0.bake = .zero } == BatchPolicy(size: .percent(25)))
    #expect(try policy(file) { $0.usesDefaultPace = false } == nil)
    #expect(try policy(file, isRollback: true) == BatchPolicy(size: .percent(25)))
    #expect(try policy("batch = all") == nil)
    #expect(try policy("") == nil)
  }

  @Test("a release with `migrate` has batches of one and tolerates no failure, whatever its options")
  func migration() throws {
    let (file, alone) = ("migrate = true\nbatch = 50%", BatchPolicy(size: .machines(1)))
    #expect(try policy(file) == alone)
    #expect(try policy(file) { ($0.batchSize, $0.maximumFailures) = (.machines(5), 3) } == alone)
    #expect(try policy(file) { $0.usesDefaultPace = false } == alone)
    #expect(try policy(file, isRollback: true) == BatchPolicy(size: .percent(50)))
  }

  @Test("a long `exec-timeout` raises the default time for a batch, and not one that the user has chosen")
  func timeout() throws {
    #expect(try policy("migrate = true\nexec-timeout = 1h")?.timeout == .seconds(7200))
    #expect(try policy("migrate = true\nexec-timeout = 20s")?.timeout == .seconds(600))
    #expect(try policy("batch = 1\nexec-timeout = 1h") { $0.timeout = .seconds(5) }?.timeout == .seconds(5))
  }

  private func audience(_ change: (inout HeldReport) -> Void) -> DeployFileAudience {
    var report = MachineReport(name: "web")
    report.channel = "stable"
    report.follows = true
    report.turn = TurnReport(place: 1)
    report.running = .init(version: 1, root: nil)
    var held = HeldReport(report, from: .anonymous, age: .zero)
    change(&held)
    return DeployFileAudience(on: [.stable], in: RolloutStatus([held], versions: [], RolloutQuery()))
  }

  @Test("only a connected deployment of 0.10.0 without --exec refuses a file with commands")
  func oldMachines() {
    #expect(
      audience { _ in }.refusal?.detail.hasSuffix("web. Upgrade them, or add --allow old-machines") == true)
    let harmless: [(inout HeldReport) -> Void] = [
      { $0.report.isExecuted = true }, { $0.report.isChanging = true }, { $0.report.deployFile = .declined },
      { $0.report.deployFile = .obeyed }, { $0.report.turn = nil }, { $0.report.channel = "canary" },
      { $0.age = .seconds(3600) },
    ]
    for (index, change) in harmless.enumerated() { #expect(audience(change).refusal == nil, "\(index)") }
  }

  @Test("a machine that restarts by its own --exec may switch before a migration")
  func ownCommands() {
    #expect(
      audience { ($0.report.isExecuted, $0.report.deployFile) = (true, .declined) }.migrationWarning != nil)
    #expect(
      audience { ($0.report.isExecuted, $0.report.deployFile) = (true, .obeyed) }.migrationWarning == nil)
  }
}
