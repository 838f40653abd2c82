import CStreamDiffProtos
public import NIOCore
public import StreamDiffCore

/// Asks a leader to change the members of its group.
public enum ChangeMembersRequest: WireMessage {
  /// Replicas that wait at these addresses.
  case add([PeerAddress])
  case promote([NodeID])
  case demote([NodeID])
  case remove([NodeID])

  public init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__change_members_request__unpack) {
      message throws(WireError) in
      guard
        max(message.n_add, message.n_promote, message.n_demote, message.n_remove) <= GroupMembers.maximumCount
      else {
        throw WireError(.tooLarge, "a change of more than \(GroupMembers.maximumCount) members")
      }
      var new: [PeerAddress] = []
      for index in 0..<message.n_add {
        let member = message.add[index]!.pointee
        new.append(
          PeerAddress(
            node: try ProtoCoding.node(member.node_id, "node_id"),
            address: try ProtoCoding.string(member.address, "address", limit: GroupMember.addressBytes)))
      }
      let promoted = try nodes([UInt64](message.promote, count: message.n_promote), "promote")
      let demoted = try nodes([UInt64](message.demote, count: message.n_demote), "demote")
      let removed = try nodes([UInt64](message.remove, count: message.n_remove), "remove")
      switch (new.isEmpty, promoted.isEmpty, demoted.isEmpty, removed.isEmpty) {
      case (false, true, true, true): return .add(new)
      case (true, false, true, true): return .promote(promoted)
      case (true, true, false, true): return .demote(demoted)
      case (true, true, true, false): return .remove(removed)
      default:
        throw WireError(
          .malformed,
          "a change adds, promotes, demotes or removes members: one of these, and at least one member")
      }
    }
  }

  public func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(
      into: &buffer, Streamdiff__V1__ChangeMembersRequest(), streamdiff__v1__change_members_request__init
    ) { message, arena in
      switch self {
      case .add(let new):
        message.n_add = new.count
        message.add = arena.messages(new, streamdiff__v1__new_member__init) { message, member, arena in
          message.node_id = member.node.rawValue
          message.address = arena.string(member.address)
        }
      case .promote(let nodes):
        message.n_promote = nodes.count
        message.promote = arena.array(copying: nodes.map(\.rawValue))
      case .demote(let nodes):
        message.n_demote = nodes.count
        message.demote = arena.array(copying: nodes.map(\.rawValue))
      case .remove(let nodes):
        message.n_remove = nodes.count
        message.remove = arena.array(copying: nodes.map(\.rawValue))
      }
    }
  }
}

/// What becomes of the keys of removed members. It is empty after other changes, and without TLS.
package struct ChangeMembersResponse: WireMessage {
  package var barred: [NodeID] = []
  /// Those with a key that a remaining member presents.
  package var shared: [NodeID] = []

  package init() {}

  package init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__change_members_response__unpack) {
      message throws(WireError) in
      var response = ChangeMembersResponse()
      response.barred = try nodes([UInt64](message.barred, count: message.n_barred), "barred")
      response.shared = try nodes([UInt64](message.shared, count: message.n_shared), "shared")
      return response
    }
  }

  package func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(
      into: &buffer, Streamdiff__V1__ChangeMembersResponse(), streamdiff__v1__change_members_response__init
    ) { message, arena in
      message.n_barred = barred.count
      message.barred = arena.array(copying: barred.map(\.rawValue))
      message.n_shared = shared.count
      message.shared = arena.array(copying: shared.map(\.rawValue))
    }
  }
}

private func nodes(_ numbers: [UInt64], _ field: StaticString) throws(WireError) -> [NodeID] {
  var nodes: [NodeID] = []
  for number in numbers { nodes.append(try ProtoCoding.node(number, field)) }
  return nodes
}
