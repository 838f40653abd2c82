import StreamDiffCore
import Testing

@Suite struct DamageConcealmentTests {
  private static let damage: String =
    "damaged: /data/packs/7 at offset 9: a value is not what its digest says; this affects the file \"salaries\" of "
    + "keyspace payroll; on a single server, run `streamdiff push SOURCE --keyspace payroll --repair` with an intact copy"

  static let texts: [String] = [
    damage,
    "the state of this replica is damaged: it answers nobody until a copy has taken its place: \(damage)",
    "read-only: entry 7 cannot be applied: \(damage); reads go on; delete it with `streamdiff drop payroll`",
    "the repair of this replica makes no progress: the root of keyspace payroll differs; it keeps trying",
    "the state is damaged, and there is no other replica: keyspace payroll, key \"salaries\": a wrong digest",
    "damaged: /data/state: value of key salaries (hex) in keyspace payroll is not what its digest says",
    "damaged: /data/state: keyspace payroll@deadlines has an invalid deadline",
    "keyspace payroll has damaged content in \"salaries: 1\"",
    "Heal keyspace payroll with `streamdiff push --repair`, or drop it.",
  ]

  private func rights(_ rule: String) throws -> Rights {
    try RolesFile(Array("\(rule) = bob".utf8))
      .rights(of: CallerIdentity(names: [.init(.common, "bob".utf8)], role: nil))
  }

  @Test("Only the readers of a keyspace see its name and those of its damaged files", arguments: texts)
  func concealment(text: String) throws {
    for rule in ["reader", "node", "reader payroll", "writer shop, payroll"] {
      let allowed: Rights = try rights(rule)
      #expect(allowed.concealingDamage(in: text) == text)
    }
    for rule in ["reader shop", "operator shop", "reader pay", "reader payroll2", "deny"] {
      let other: Rights = try rights(rule)
      let shown: String = other.concealingDamage(in: text)
      #expect(!shown.contains("payroll") && !shown.contains("salaries") && shown.contains("log"))
      #expect(other.concealingDamage(in: shown) == shown)
    }
  }

  @Test(
    "A file's name, a readable keyspace or a cut does not reveal the rest",
    arguments: [
      "damaged: a: this affects the file \"salaries\" of keyspace shop; \" of keyspace payroll",
      "the file \"salaries damaged: \" of keyspace payroll", "damaged: a: this affects the file \"salaries",
      "the log changes keyspace shop in entries that cannot be applied: read-only: damaged: keyspace payroll",
    ])
  func disguises(text: String) throws {
    let shown: String = try rights("reader shop").concealingDamage(in: text)
    #expect(!shown.contains("payroll") && !shown.contains("salaries"))
  }

  @Test("The introduction stays, and so do texts that name no other keyspace or describe no damage")
  func remainder() throws {
    let shop: Rights = try rights("reader shop")
    #expect(shop.concealingDamage(in: Self.damage).hasPrefix("damaged: "))
    for text in [
      "", "there is no keyspace payroll", "node 2 is repairing its state",
      "damaged: the keyspace lacks a piece",
    ] {
      #expect(shop.concealingDamage(in: text) == text)
    }
  }

  @Test("An alarm keeps its level and its fields, and loses a remedy that names the keyspace")
  func alarms() throws {
    var report = StatusReport()
    report.alarm(.critical, Self.damage, remedy: "Run `streamdiff drop payroll`.")
    report.alarm(.critical, "read-only", remedy: "Heal keyspace payroll with `streamdiff push --repair`.")
    let (shop, payroll) = (try rights("reader shop"), try rights("reader payroll"))
    for row in report.alarms {
      #expect(payroll.concealingDamage(inAlarm: row) == row)
      let shown: StatusRow = shop.concealingDamage(inAlarm: row)
      let alarm = Alarm(shown)
      #expect(alarm.level == .critical && shown.fields.map(\.name) == row.fields.map(\.name))
      #expect(!alarm.problem.contains("payroll") && !alarm.remedy.contains("payroll"))
    }
  }
}
