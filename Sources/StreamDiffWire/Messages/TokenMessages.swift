import CStreamDiffProtos
package import NIOCore
package import StreamDiffCore

/// A request of `Tokens.Add`.
package struct TokenRecords: WireMessage {
  package static let maximumCount: Int = 500

  package var records: [TokenRecord]

  package init(_ records: [TokenRecord]) { self.records = records }

  package init(decoding bytes: ByteBuffer) throws(WireError) {
    let values = try ProtoCoding.decode(bytes, streamdiff__v1__token_records__unpack) {
      message throws(WireError) -> [[UInt8]] in
      Array(message.records, count: message.n_records).map { Array($0.data, count: $0.len) }
    }
    records = values.prefix(Self.maximumCount).compactMap(TokenRecord.init(decoding:))
    guard records.count == values.count else {
      throw WireError(.malformed, "records must be at most \(Self.maximumCount) grants and revocations")
    }
  }

  package func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(into: &buffer, Streamdiff__V1__TokenRecords(), streamdiff__v1__token_records__init) {
      message, arena in
      let values = records.map { arena.bytes($0.bytes) }
      message.n_records = values.count
      message.records = arena.array(copying: values)
    }
  }
}

package struct RolesResponse: WireMessage {
  package var text: [UInt8]

  package init(text: [UInt8]) { self.text = text }

  package init(decoding bytes: ByteBuffer) throws(WireError) {
    text = try ProtoCoding.decode(bytes, streamdiff__v1__roles_response__unpack) {
      message throws(WireError) in Array(message.text.data, count: message.text.len)
    }
  }

  package func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(into: &buffer, Streamdiff__V1__RolesResponse(), streamdiff__v1__roles_response__init) {
      $0.text = $1.bytes(text)
    }
  }
}
