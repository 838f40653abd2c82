import StreamDiffCore
import Testing
import StreamDiffDeploy

@Suite("What a client keeps of forced groups") struct ClientMemoryTests {
  private static let member = GroupMember(
    node: NodeID(1), directory: DirectoryID(high: 2, low: 1), address: "a:1")
  private static let east = GroupMembers(group: GroupID(high: 0, low: 1), members: [member])
  private static let west = GroupMembers(group: GroupID(high: 0, low: 2), version: 1, members: [member])
  private static let other = GroupMembers(group: GroupID(high: 0, low: 3), members: [member])

  /// The west has the east's log up to entry 10 of term 2.
  private let known: GroupSuccession

  init() throws {
    let plan = try #require(
      try ForcePlan(
        naming: Self.east.group, by: Self.member.directory, in: Self.east, last: .zero,
        saved: GroupSuccession(),
        answers: [],
        isInPlace: true, time: 1000))
    var all = plan.succession(
      forming: Self.west, after: EntryID(LogIndex(10), term: Term(2)), start: LogIndex(5000))
    all.note(Self.other)
    known = try #require(GroupSuccession(text: all.text))
  }

  @Test("a file keeps the knowledge, and any damage is noticed")
  func file() {
    #expect(GroupSuccession(file: known.file) == known)
    for position in known.file.indices {
      var damaged = known.file
      damaged[position] ^= 1
      #expect(GroupSuccession(file: damaged) == nil)
    }
  }

  @Test("the first formats of the file and of a machine's record stay readable")
  func fixtures() throws {
    let text =
      "01000000000000000000000000000000020000000000000000000100000000000000000000000000"
      + "00000000000100000000000000000000000000000001010000000000000000000000e80300000000"
      + "00000a0000000000000002000000000000008813000000000000"
    let saved = try #require(GroupSuccession(file: Array("streamdiff groups 1\n\(text)\nf75c5da7\n".utf8)))
    #expect(saved.successor(of: Self.east.group)?.group == Self.west.group)
    var body = Array("SDFAIL01".utf8)
    body += [4, 9, 0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 0, 0]
    body += [5, 106, 0, 0, 0] + saved.encode()
    let record = try #require(FailureRecord(decoding: body + [UInt8](littleEndian: CRC32C(body).rawValue)))
    #expect(record.heldContent?.version == 7 && record.succession == saved)
  }

  @Test("accepting a loss forgets one family, and merging brings it back")
  func forgetting() {
    let rest = known.forgetting(familyOf: Self.east.group)
    #expect(rest.records.map(\.group) == [Self.other.group] && !rest.hasForcing)
    #expect(known.forcedFamilies.records.map(\.group) == [Self.east.group, Self.west.group])
    #expect(rest.merging(known.forcedFamilies) == known)
  }

  @Test("a machine's record keeps its hold and the forced groups")
  func record() {
    var record = FailureRecord()
    record.heldContent = .init(version: 7, root: SHA256.digest([7]))
    record.succession = known
    #expect(FailureRecord(decoding: record.encode()) == record)
  }

  @Test("a machine refuses a superseded group whatever it has published, until a pull accepts the loss")
  func machine() {
    var site = SiteState()
    site.current = SiteTree("tree", SourceOffer(.init(version: 1, root: SHA256.digest([1]))))
    site.record.failures.succession = known
    let lineage = Lineage(naming: .init(index: LogIndex(99), epoch: nil))
    let position = HistoryTrail.Position(
      HistoryID(group: Self.east.group), index: LogIndex(99), lineage: lineage)
    for safeguard in [SourceGuard.Policy.hold, .refuse, .accept] {
      var settings = DeploymentSettings()
      settings.safeguard = safeguard
      var machine = DeploymentMachine(settings)
      machine.begin(at: site, now: .zero)
      machine.offered(SourceOffer(.init(version: 2, root: SHA256.digest([2]))))
      machine.step(.resolved(hasTarget: true, .server(position, continues: true), freeBytes: 0), now: .zero)
      #expect((machine.action == .build(forbidsLoss: false)) == (safeguard == .accept))
      #expect(machine.site.record.failures.succession?.hasForcing == (safeguard != .accept))
    }
  }
}
