import CStreamDiffProtos
package import NIOCore
package import StreamDiffCore

/// Sets or removes the deadline of one key, and leaves its value alone.
package struct ExpireRequest: WireMessage {
  /// "" stands for "default".
  package var keyspace: String
  package var key: [UInt8]
  /// `nil` removes the deadline.
  package var ttl: TimeToLive?
  package var session: SessionID?
  /// The operation's number within the session.
  package var ordinal: Ordinal

  package init(
    keyspace: String = "", key: [UInt8], ttl: TimeToLive?, session: SessionID? = nil, ordinal: Ordinal = .zero
  ) {
    self.keyspace = keyspace
    self.key = key
    self.ttl = ttl
    self.session = session
    self.ordinal = ordinal
  }

  package init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__expire_request__unpack) {
      message throws(WireError) in try Self(message)
    }
  }

  fileprivate init(_ message: Streamdiff__V1__ExpireRequest) throws(WireError) {
    guard (message.ttl_ms != 0) != (message.never != 0) else {
      throw WireError(.malformed, "set either ttl_ms, to at least 1, or never")
    }
    self.init(
      keyspace: try ProtoCoding.string(message.keyspace, "keyspace"), key: [UInt8](message.key),
      ttl: try ProtoCoding.ttl(message.ttl_ms), session: try ProtoCoding.session(message.session),
      ordinal: try ProtoCoding.ordinal(message.ordinal, "ordinal"))
  }

  package func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(
      into: &buffer, Streamdiff__V1__ExpireRequest(), streamdiff__v1__expire_request__init, fill)
  }

  fileprivate func fill(_ message: inout Streamdiff__V1__ExpireRequest, _ arena: inout MessageArena) {
    message.keyspace = arena.string(keyspace)
    message.key = arena.bytes(key)
    message.ttl_ms = ttl?.milliseconds ?? 0
    message.never = ttl == nil ? 1 : 0
    message.session = arena.bytes(session?.bytes ?? [])
    message.ordinal = ordinal.rawValue
  }
}

/// Changes a key's deadline if the key has an entry with this digest.
package struct ExpireIfRequest: WireMessage {
  package var expire: ExpireRequest
  package var expected: Digest

  package init(_ expire: ExpireRequest, expected: Digest) {
    self.expire = expire
    self.expected = expected
  }

  package init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__expire_if_request__unpack) {
      message throws(WireError) in
      guard let expire = message.expire, let expected = try ProtoCoding.digest(message.expected, "expected")
      else { throw WireError(.malformed, "set both expire and expected") }
      return Self(try ExpireRequest(expire.pointee), expected: expected)
    }
  }

  package func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(
      into: &buffer, Streamdiff__V1__ExpireIfRequest(), streamdiff__v1__expire_if_request__init
    ) {
      $0.expire = $1.message(streamdiff__v1__expire_request__init, expire.fill)
      $0.expected = $1.bytes(expected.bytes)
    }
  }
}

package struct ExpireResponse: WireMessage {
  /// The log index at which the call was decided.
  package var index: LogIndex
  /// Whether the key exists. If not, nothing has changed.
  package var isFound: Bool
  package var deadline: KeyDeadline?
  /// Whether the keyspace does not exist.
  package var lacksKeyspace = false

  package init(index: LogIndex, isFound: Bool, deadline: KeyDeadline? = nil) {
    self.index = index
    self.isFound = isFound
    self.deadline = deadline
  }

  package init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__expire_response__unpack) {
      message throws(WireError) in
      var response = Self(
        index: LogIndex(message.index), isFound: message.found != 0,
        deadline: try ProtoCoding.deadline(ofKey: message.deadline_ms))
      response.lacksKeyspace = message.no_keyspace != 0
      return response
    }
  }

  package func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(
      into: &buffer, Streamdiff__V1__ExpireResponse(), streamdiff__v1__expire_response__init
    ) { message, _ in
      message.index = index.rawValue
      message.found = isFound ? 1 : 0
      message.deadline_ms = deadline?.unixMilliseconds ?? 0
      message.no_keyspace = lacksKeyspace ? 1 : 0
    }
  }
}

extension ProtoCoding {
  /// - Returns: `nil` for 0.
  static func deadline(ofKey milliseconds: UInt64) throws(WireError) -> KeyDeadline? {
    guard milliseconds != 0 else { return nil }
    guard let deadline = KeyDeadline(unixMilliseconds: milliseconds) else {
      throw WireError(.malformed, "deadline_ms \(milliseconds) is after the year 9999")
    }
    return deadline
  }

  /// - Returns: `nil` for 0.
  static func ttl(_ milliseconds: UInt64) throws(WireError) -> TimeToLive? {
    guard milliseconds != 0 else { return nil }
    guard let ttl = TimeToLive(.milliseconds(milliseconds)) else {
      throw WireError(.malformed, "ttl_ms \(milliseconds): \(TimeToLive.limits)")
    }
    return ttl
  }
}
