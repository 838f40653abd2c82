import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite("The keys of former members")
struct MemberKeysTests {
  private typealias Group = GroupFixture

  private static func key(_ number: UInt64) -> KeyID { KeyID(high: 0xe, low: number) }

  private static func entry(_ directory: UInt64, key number: UInt64) -> MemberKeys.Entry {
    MemberKeys.Entry(directory: Group.directory(directory), key: key(number))
  }

  private static func seen(_ keys: KeyValuePairs<UInt64, UInt64>) -> MemberKeys {
    var seen = MemberKeys()
    for (directory, key) in keys { seen.note(entry(directory, key: key)) }
    return seen
  }

  /// What a member that has seen nothing bars, once a leader that has seen these keys has written the record.
  private static func barred(in group: GroupMembers, _ seen: MemberKeys) -> Set<KeyID> {
    MemberKeys().barringFormerMembers(of: group, seen: seen).keys(barredIn: group, seen: MemberKeys())
  }

  @Test("every key that only former members have presented is barred")
  func formerMembers() {
    let seen = Self.seen([1: 11, 2: 12, 3: 13, 3: 23])
    #expect(Self.barred(in: Group.members(1, 2, 3), seen).isEmpty)
    #expect(Self.barred(in: Group.members(1, 2), seen) == [Self.key(13), Self.key(23)])
    #expect(Self.barred(in: Group.members(3), seen) == [Self.key(11), Self.key(12)])
  }

  @Test("a key that a remaining member presents, or may present, is not recorded")
  func sharedKeys() {
    let group = Group.members(1, 2)
    for seen in [
      Self.seen([1: 11, 2: 7, 3: 7]), Self.seen([1: 11, 2: 7, 2: 8, 3: 7]), Self.seen([1: 11, 3: 7]),
    ] {
      #expect(MemberKeys().barringFormerMembers(of: group, seen: seen).isEmpty)
    }
  }

  @Test("a server does not bar a recorded key that it has seen with a present member")
  func keyTakenOver() {
    let group = Group.members(1, 2)
    let record = MemberKeys().barringFormerMembers(of: group, seen: Self.seen([1: 11, 2: 12, 3: 13]))
    #expect(record.keys(barredIn: group, seen: Self.seen([1: 13])).isEmpty)
  }

  @Test("a bar is lifted exactly while a member that was added with the key remains")
  func admission() {
    let none = MemberKeys()
    let alone = Group.members(1)
    let record = none.barringFormerMembers(of: alone, seen: Self.seen([1: 11, 2: 7]))
    #expect(record.admitting([Self.entry(3, key: 13)], to: alone) == record)
    let first = record.admitting([Self.entry(3, key: 7)], to: alone)
    #expect(first.keys(barredIn: alone, seen: none) == [Self.key(7)])
    #expect(first.keys(barredIn: Group.members(1, 3), seen: none).isEmpty)
    #expect(first.admitting([Self.entry(3, key: 7)], to: Group.members(1, 3)) == first)
    let second = first.admitting([Self.entry(4, key: 7)], to: Group.members(1, 3))
    for group in [Group.members(1, 3), Group.members(1, 4)] {
      #expect(second.keys(barredIn: group, seen: none).isEmpty)
    }
    #expect(second.keys(barredIn: alone, seen: none) == [Self.key(7)])
  }

  @Test("a member remembers four keys of each peer, and a full record keeps its bars")
  func limits() {
    let renewed = Self.seen([2: 1, 2: 2, 2: 3, 2: 4, 2: 5])
    #expect(renewed.keys(of: Group.directory(2)) == Set((2...5).map(Self.key)))
    let alone = Group.members(1)
    var seen = Self.seen([1: 1])
    for number in 2...300 as ClosedRange<UInt64> { seen.note(Self.entry(number, key: number)) }
    let full = MemberKeys().barringFormerMembers(of: alone, seen: seen)
    #expect(full.keys(barredIn: alone, seen: seen).count == 256)
    #expect(ControlTable().refusal(toStore: full.encode(), for: MemberKeys.recordKey) == nil)
    #expect(full.barringFormerMembers(of: alone, seen: seen) == full)
  }

  @Test("a barred key gets no link, unless a newer list has added its member")
  func peers() {
    let known = Group.members(1, 2, version: 5)
    let newer = Group.members(1, 2, 4, version: 6)
    let bars = KeyBars(keys: [Self.key(7)], basis: known)
    func code(_ hello: PeerHello, key: UInt64 = 7, others: [GroupMembers] = []) -> PeerRefusal.Code? {
      bars.refusal(of: hello, presenting: Self.key(key), group: known, others: others)?.code
    }
    #expect(code(Group.hello(2, group: known), key: 12) == nil)
    #expect(code(Group.hello(3, group: Group.members(1, 2, 3, version: 4))) == .removed)
    #expect(code(Group.hello(2, group: newer), others: [newer]) == .foreign, "it poses as a present member")
    #expect(code(Group.hello(4, group: newer), others: [known]) == .foreign, "nobody confirms its list")
    #expect(code(Group.hello(4, group: newer), others: [known, newer]) == nil)
  }

  @Test("the stored form is stable, and the record needs level 7")
  func storedForm() throws {
    let half: [UInt8] = [0, 0, 0, 0, 0, 0, 0]
    let bytes: [UInt8] = [[0xd], [3], [0xe], [7]].flatMap { (last: [UInt8]) in half + last }
    #expect(MemberKeys(decoding: bytes) == Self.seen([3: 7]))
    #expect(Self.seen([3: 7]).encode() == bytes)
    #expect(MemberKeys(decoding: Array(bytes.dropLast())) == nil)
    #expect(KeyID(publicKey: Array("abc".utf8)).description == "ba7816bf8f01cfea414140de5dae2223")
    let command = Command.control(ControlUpdate(key: MemberKeys.recordKey, expected: nil, value: bytes))
    #expect(command.requiredLevel == .ledger)
    #expect(try Command(decoding: [2, 14, 4, 0, 0, 0, 0, 0, 32, 0, 0, 0] + bytes) == command)
  }

  @Test("a barred key hears of no other member, and its holder draws the right conclusion")
  func concealedHello() throws {
    let former = Group.members(1, 2, 3, 4)
    var own = Group.hello(1, group: Group.members(1, 2, 3, version: 1), held: Group.promise(3, 40))
    own.heard = [HeardPromise(directory: Group.directory(2), process: 1, promise: own.held)]

    let removed = Group.hello(4, group: former)
    let shown = own.concealingGroup(from: removed)
    #expect(shown.group == Group.members(1, version: 1))
    #expect(shown.peers.isEmpty && shown.heard.isEmpty && shown.held == .none)
    #expect(PeerRoster(removed).removal(knownBy: shown)?.code == .removed)

    let listed = Group.hello(3, group: former)
    #expect(own.concealingGroup(from: listed).group == Group.members(1, 3, version: 1))
    #expect(PeerRoster(listed).removal(knownBy: own.concealingGroup(from: listed)) == nil)

    let newcomer = Group.hello(3, peers: [])
    var formation = GroupFormation(newcomer)
    var random = SplitMix64(seed: 1)
    #expect(try formation.receive(own.concealingGroup(from: newcomer), using: &random) == .wait)
  }
}
