import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite("A group forms once")
struct GroupFormationTests {
  private typealias Group = GroupFixture

  @Test("the lowest number draws the group's id when all have met; the others take its list")
  func forms() throws {
    var random = SplitMix64(seed: 1)
    var first = GroupFormation(Group.hello(1))
    #expect(first.waiting.contains("waiting for member 2=host-2:7400, member 3=host-3:7400"))
    #expect(try first.receive(Group.hello(3), using: &random) == .wait)
    #expect(first.waiting.contains("waiting for member 2=host-2:7400"))
    guard case .form(let members) = try first.receive(Group.hello(2), using: &random) else {
      Issue.record("no group has formed")
      return
    }
    #expect(members.members == Group.members(1, 2, 3).members)
    // The id is drawn once, however often the others say hello.
    #expect(try first.receive(Group.hello(3), using: &random) == .form(members))

    var second = GroupFormation(Group.hello(2))
    for node in [1, 3] as [UInt64] { #expect(try second.receive(Group.hello(node), using: &random) == .wait) }
    #expect(second.waiting.contains("waiting for member 1=host-1:7400 to form it"))
    // Any member can tell it.
    #expect(try second.receive(Group.hello(3, group: members), using: &random) == .join(members))
  }

  @Test("a replica that joins waits for a group that has it in its list, and minds no other")
  func joins() throws {
    var random = SplitMix64(seed: 1)
    var formation = GroupFormation(Group.hello(4, peers: []))
    #expect(formation.waiting.contains("member add 4="))
    for hello in [
      Group.hello(1), Group.hello(1, group: Group.members(1, 2, 3)),
      Group.hello(1, group: Group.members(1, 4)),
    ] {
      let expected =
        hello.group.flatMap { $0[NodeID(4)] == nil ? nil : GroupFormation.Step.join($0) } ?? .wait
      #expect(try formation.receive(hello, using: &random) == expected)
    }
    // Its number belongs to another directory there.
    var twin = GroupFormation(Group.hello(4, directory: 9, peers: []))
    #expect(try twin.receive(Group.hello(1, group: Group.members(1, 4)), using: &random) == .wait)
  }

  private static func formsOrWaits(_ node: UInt64, directory: UInt64? = nil) -> GroupFormation {
    GroupFormation(Group.hello(node, directory: directory), waitsIfGroupExists: true)
  }

  @Test("with --peers and --join, an emptied member waits and forms no second group")
  func emptied() throws {
    var random = SplitMix64(seed: 1)
    var first = Self.formsOrWaits(1, directory: 9)
    #expect(try first.receive(Group.hello(2, directory: 8), using: &random) == .wait)
    #expect(try first.receive(Group.hello(4, group: Group.members(1, 2, 3, 4)), using: &random) == .wait)
    #expect(try first.receive(Group.hello(3, directory: 7), using: &random) == .wait)
    #expect(first.own.peers.isEmpty)
    #expect(first.waiting.contains("`streamdiff member remove 1` and `streamdiff member add 1=host-1:7400"))
  }

  @Test("a replica that knows of a group keeps out of one that other emptied members form")
  func secondGroup() throws {
    var random = SplitMix64(seed: 1)
    var (first, second) = (Self.formsOrWaits(1, directory: 9), Self.formsOrWaits(2, directory: 8))
    _ = try first.receive(second.own, using: &random)
    guard case .form(let empty) = try first.receive(Group.hello(3, directory: 7), using: &random) else {
      Issue.record("no group has formed")
      return
    }
    second.notice(Group.members(1, 2, 3, 4))
    #expect(try second.receive(Group.hello(1, directory: 9, group: empty), using: &random) == .wait)
    #expect(try first.receive(second.own, using: &random) == .wait)
    #expect(first.waiting.contains("member 2 waits to be added"))
  }

  @Test("with --peers and --join, a volume may be replaced before the group has formed")
  func replacedEarly() throws {
    var random = SplitMix64(seed: 1)
    var first = Self.formsOrWaits(1)
    for node in [2, 3] as [UInt64] { _ = try first.receive(Group.hello(node), using: &random) }
    guard case .form(let members) = try first.receive(Group.hello(2, directory: 9), using: &random) else {
      Issue.record("no group has formed")
      return
    }
    #expect(members[NodeID(2)]?.directory == Group.directory(9))
  }

  @Test("who has gone has to come back before the group forms")
  func gone() throws {
    var random = SplitMix64(seed: 1)
    var first = GroupFormation(Group.hello(1))
    #expect(try first.receive(Group.hello(2), using: &random) == .wait)
    first.ended(Group.hello(2))
    #expect(try first.receive(Group.hello(3), using: &random) == .wait)
    #expect(first.waiting.contains("waiting for member 2=host-2:7400"))
    // Its disk was replaced meanwhile.
    guard case .form(let members) = try first.receive(Group.hello(2, directory: 9), using: &random) else {
      Issue.record("no group has formed")
      return
    }
    #expect(members[NodeID(2)]?.directory == Group.directory(9))
  }

  @Test(
    "replicas that disagree form no group, and say why",
    arguments: [
      (Group.hello(2, peers: Group.peers(1, 2, 4)), ["member 2", "4=host-4:7400", "give all the same"]),
      (Group.hello(1, directory: 2), ["\(Group.directory(1))", "\(Group.directory(2))", "--node-id"]),
      (Group.hello(3, directory: 2), ["\(Group.directory(2))", "\(Group.directory(3))", "--node-id"]),
      (Group.hello(2, directory: 1, process: 9), ["\(Group.directory(1))", "copy", "--data-dir"]),
      (Group.hello(1), ["back to itself"]),
    ] as [(PeerHello, [String])])
  func disagreements(hello: PeerHello, words: [String]) throws {
    var random = SplitMix64(seed: 1)
    var first = GroupFormation(Group.hello(1))
    #expect(try first.receive(Group.hello(3), using: &random) == .wait)
    #expect(try first.receive(hello, using: &random) == .wait)
    for word in words { #expect(first.waiting.contains(word), "\(word) in \(first.waiting)") }
    // It starts again with other flags.
    first.ended(hello)
    guard case .form = try first.receive(Group.hello(2, process: 77), using: &random) else {
      Issue.record("no group has formed: \(first.waiting)")
      return
    }
  }

  @Test(
    "a new replica stops when a group has its number or its directory for another one, or does not know it",
    arguments: [
      (Group.hello(2, directory: 9), ["\(Group.directory(9))", "\(Group.directory(2))", "put"]),
      (Group.hello(3, directory: 2), ["\(Group.directory(2))", "--node-id 2"]),
      (Group.hello(4), ["\(Group.directory(4))", "\(Group.group(1))", "--peers"]),
    ] as [(PeerHello, [String])])
  func refused(own: PeerHello, words: [String]) {
    var random = SplitMix64(seed: 1)
    var formation = GroupFormation(own)
    let hello = Group.hello(1, group: Group.members(1, 2, 3))
    let refusal = #expect(throws: PeerRefusal.self) { try formation.receive(hello, using: &random) }
    #expect(refusal?.code == .foreign)
    for word in words {
      #expect(refusal?.detail.contains(word) == true, "\(word) in \(refusal?.detail ?? "")")
    }
  }
}
