import Foundation
import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite struct AddressListTests {
  private static let group = GroupID(high: 1, low: 2)

  private func members(_ addresses: [String]) -> [GroupMember] {
    zip(UInt64(1)..., addresses).map {
      GroupMember(node: NodeID($0), directory: DirectoryID(high: 0, low: $0), address: $1)
    }
  }

  private func announcement(_ addresses: [String]) throws -> Announcement {
    var announcement = Announcement(value: [])
    for address in addresses { try announcement.add(address) }
    return announcement
  }

  @Test("voters come before learners and announced addresses, and each address comes once")
  func order() throws {
    var members = members(["learner:1", "a:1", "b:1"])
    members[0].role = .learner
    let list = AddressList(
      group: Self.group, members: members, announcement: try announcement(["new:1", "b:1", "new:1"]))
    #expect(list.addresses == ["a:1", "learner:1", "new:1", "b:1"])
    #expect(AddressList(text: list.text) == list)
  }

  @Test("the largest group leaves space for the announced addresses", arguments: [1, 240])
  func limits(length: Int) throws {
    let host = String(repeating: "h", count: length)
    let addresses = (1...GroupMembers.maximumCount).map { "\(host):\($0)" }
    let announced = (1...4).map { "new.\(host):\($0)" }
    let list = AddressList(
      group: Self.group, members: members(addresses), announcement: try announcement(announced))
    #expect(list.addresses.starts(with: addresses.prefix(3)))
    #expect(Array(list.addresses.suffix(4)) == announced)
    #expect(list.file.count <= AddressList.maximumFileBytes)
    #expect(AddressList(file: list.file) == list)
    #expect(AddressList(text: list.text + " more.\(host):1") == nil)
  }

  @Test("a saved list of format 1 is read, and refused after any cut or changed byte")
  func savedFile() throws {
    let path = URL(filePath: #filePath).appending(path: "../../../../Fixtures/addresses-1/saved.list")
    let file = Array(try Data(contentsOf: path.standardized))
    let list = try #require(AddressList(file: file))
    #expect(list.group == Self.group)
    #expect(list.addresses == ["db2.example.com:7400", "[fd00::3]:7400"])
    for position in file.indices {
      var changed = file
      changed[position] ^= 1
      #expect(AddressList(file: changed) == nil)
      #expect(AddressList(file: Array(file[..<position])) == nil)
    }
  }

  @Test("only the token's address, or the growth of the known server, leads to another group")
  func replacement() throws {
    let old = try #require(AddressList(text: "\(Self.group) a:1"))
    let new = try #require(AddressList(text: "\(GroupID(high: 3, low: 4))"))
    #expect(new.replaces(old, fromMemberOf: nil))
    #expect(new.replaces(old, fromMemberOf: old.group))
    #expect(new.replaces(new, fromMemberOf: old.group))
    #expect(!old.replaces(new, fromMemberOf: old.group))
  }

  @Test("an announcement refuses what it cannot hold or does not have, and stays as it is")
  func refusals() throws {
    var full = try announcement((1...Announcement.maximumCount).map { "a:\($0)" })
    let value = full.value
    #expect(throws: Announcement.Refusal.beyondLimits) { try full.add("b:1") }
    #expect(throws: Announcement.Refusal.notAnnounced("b:1")) { try full.withdraw("b:1") }
    try full.add("a:1")
    #expect(full == Announcement(value: value))
    let long = (1...5).map { String(repeating: "h", count: 253) + ":\($0)" }
    #expect(throws: Announcement.Refusal.beyondLimits) { try announcement(long) }
    #expect(Announcement(value: try announcement(long.dropLast()).value).addresses.count == 4)
  }

  @Test("an announcement skips the stored lines that are malformed or incomplete")
  func storedValue() {
    let value = Array("a:1\n\ntwo words\n\u{1b}[0m\nb:2\ncut:74".utf8)
    #expect(Announcement(value: value).value == Array("a:1\nb:2\n".utf8))
  }

  @Test(
    "a round tries the token's addresses before fallbacks, and rounds that end early leave no server out",
    arguments: [
      ("A", false, "ABxyAB"), ("B", false, "BAxyAB"), ("x", false, "xAByAB"), ("A", true, "ABxyAB"),
    ])
  func failover(start: String, pushesBack: Bool, expected: String) {
    var failover = Failover(["A", "B"])
    failover.fallbacks = ["x", "y"]
    var random = SplitMix64(seed: 1)
    var path = [start]
    for attempt in 0..<5 {
      if pushesBack { failover.pushedBack(by: .seconds(1)) }
      guard
        case .connect(let next, _) = failover.failed(
          .unavailable, at: path[attempt], now: .zero, using: &random)
      else { break }
      path.append(next)
    }
    #expect(path.joined() == expected)
  }
}
