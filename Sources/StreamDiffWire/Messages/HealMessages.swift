import CStreamDiffProtos
package import NIOCore
package import StreamDiffCore

/// Names the keyspace to heal, or supplies intact values. group.proto describes the fields.
package struct HealRequest: WireMessage {
  package struct Value: Hashable, Sendable {
    /// In `HealResponse.damaged`.
    package var position: UInt32
    package var bytes: [UInt8]

    package init(position: UInt32, bytes: [UInt8]) { (self.position, self.bytes) = (position, bytes) }
  }

  package var keyspace: String
  package var values: [Value]
  package var isKnownOnly: Bool = false

  package init(keyspace: String = "", values: [Value] = []) {
    (self.keyspace, self.values) = (keyspace, values)
  }

  package init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__heal_request__unpack) { message throws(WireError) in
      var request = Self(keyspace: try ProtoCoding.string(message.keyspace, "keyspace"))
      request.isKnownOnly = message.known_only != 0
      for index in 0..<message.n_values {
        guard let value = message.values[index]?.pointee else { continue }
        request.values.append(Value(position: value.position, bytes: [UInt8](value.value)))
      }
      return request
    }
  }

  package func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(into: &buffer, Streamdiff__V1__HealRequest(), streamdiff__v1__heal_request__init) {
      message, arena in
      message.keyspace = arena.string(keyspace)
      message.known_only = isKnownOnly ? 1 : 0
      message.n_values = values.count
      message.values = arena.messages(values, streamdiff__v1__heal_value__init) { message, value, arena in
        message.position = value.position
        message.value = arena.bytes(value.bytes)
      }
    }
  }
}

/// The damaged entries that a replica asks for, and what it has healed so far.
package struct HealResponse: WireMessage {
  package struct Entry: Hashable, Sendable {
    package var key: [UInt8]
    package var digest: Digest

    package init(key: [UInt8], digest: Digest) { (self.key, self.digest) = (key, digest) }
  }

  package var nodeID: NodeID = .none
  package var isArchive: Bool = false
  package var damaged: [Entry] = []
  package var healed: Int = 0
  package var remaining: Int = 0
  package var remainingNames: [[UInt8]] = []
  package var isComplete: Bool = false

  package init() {}

  package init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__heal_response__unpack) { message throws(WireError) in
      var response = Self()
      response.nodeID = NodeID(message.node_id)
      (response.isArchive, response.isComplete) = (message.archive != 0, message.complete != 0)
      response.healed = try ProtoCoding.count(message.healed, "healed")
      response.remaining = try ProtoCoding.count(message.remaining, "remaining")
      response.remainingNames = (0..<message.n_remaining_names).map { [UInt8](message.remaining_names[$0]) }
      for index in 0..<message.n_damaged {
        guard let entry = message.damaged[index]?.pointee,
          let digest = try ProtoCoding.digest(entry.digest, "digest")
        else { throw WireError(.malformed, "damaged entry \(index) has no digest") }
        response.damaged.append(Entry(key: [UInt8](entry.key), digest: digest))
      }
      return response
    }
  }

  package func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(into: &buffer, Streamdiff__V1__HealResponse(), streamdiff__v1__heal_response__init) {
      message, arena in
      message.node_id = nodeID.rawValue
      (message.archive, message.complete) = (isArchive ? 1 : 0, isComplete ? 1 : 0)
      (message.healed, message.remaining) = (UInt64(healed), UInt64(remaining))
      message.n_remaining_names = remainingNames.count
      let names = remainingNames.map { arena.bytes($0) }
      message.remaining_names = arena.array(copying: names)
      message.n_damaged = damaged.count
      message.damaged = arena.messages(damaged, streamdiff__v1__damaged_entry__init) {
        message, entry, arena in
        message.key = arena.bytes(entry.key)
        message.digest = arena.bytes(entry.digest.bytes)
      }
    }
  }
}
