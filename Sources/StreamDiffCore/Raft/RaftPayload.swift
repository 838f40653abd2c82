/// The payloads that Raft itself writes and reads. All others belong to the application, and are opaque to Raft.
///
///     version u8 = 2 | 0                          no-op
///     version u8 = 2 | 8  | `GroupMembers.encode`  the first list of members
///     version u8 = 2 | 11 | `GroupMembers.encode`  a list with a version above 0
package enum RaftPayload {
  static let version: UInt8 = 2
  private static let firstMembersKind: UInt8 = 8
  private static let changedMembersKind: UInt8 = 11

  /// A leader's first entry of its term (Raft §5.4.2).
  package static let noop: [UInt8] = [version, 0]

  package static func encode(_ members: GroupMembers) -> [UInt8] {
    [version, kind(of: members)] + members.encode()
  }

  /// - Returns: `nil` unless the payload is a valid list of members. Other payloads cost a read of two bytes.
  package static func members(in payload: [UInt8]) -> GroupMembers? {
    guard payload.count > 2, payload[0] == version,
      payload[1] == firstMembersKind || payload[1] == changedMembersKind,
      let members = GroupMembers(decoding: Array(payload.dropFirst(2))), payload[1] == kind(of: members)
    else { return nil }
    return members
  }

  private static func kind(of members: GroupMembers) -> UInt8 {
    members.version == 0 ? firstMembersKind : changedMembersKind
  }
}
