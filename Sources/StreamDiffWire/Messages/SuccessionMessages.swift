import CStreamDiffProtos
package import NIOCore
package import StreamDiffCore

/// The request of `Peer.Succession`.
package struct SuccessionRequest: WireMessage {
  /// The caller's group.
  package let group: GroupID

  package init(group: GroupID) { self.group = group }

  package init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__succession_request__unpack) {
      message throws(WireError) in
      guard let group = GroupID(bytes: [UInt8](message.group)) else {
        throw WireError(.malformed, "a group's id has 16 bytes")
      }
      return Self(group: group)
    }
  }

  package func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(
      into: &buffer, Streamdiff__V1__SuccessionRequest(), streamdiff__v1__succession_request__init
    ) { message, arena in message.group = arena.bytes(group.bytes) }
  }
}

package struct SuccessionResponse: WireMessage {
  package let answer: SuccessionAnswer

  package init(_ answer: SuccessionAnswer) { self.answer = answer }

  package init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__succession_response__unpack) {
      message throws(WireError) in
      guard let group = GroupID(bytes: [UInt8](message.group)),
        let succession = GroupSuccession(decoding: [UInt8](message.succession))
      else { throw WireError(.malformed, "the group or its succession is not valid") }
      var answer = SuccessionAnswer(group: group, node: NodeID(message.node_id))
      answer.succession = succession
      answer.connected = [UInt64](message.connected, count: message.n_connected).map { NodeID($0) }
      answer.hasAsked = message.has_asked != 0
      answer.last = EntryID(
        try ProtoCoding.index(message.last_index, "last_index"), term: Term(message.last_term))
      return Self(answer)
    }
  }

  package func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(
      into: &buffer, Streamdiff__V1__SuccessionResponse(), streamdiff__v1__succession_response__init
    ) { message, arena in
      message.group = arena.bytes(answer.group.bytes)
      message.node_id = answer.node.rawValue
      message.succession = arena.bytes(answer.succession.encode())
      message.n_connected = answer.connected.count
      message.connected = arena.array(copying: answer.connected.map(\.rawValue))
      message.has_asked = answer.hasAsked ? 1 : 0
      message.last_index = answer.last.index.rawValue
      message.last_term = answer.last.term.rawValue
    }
  }
}
