import CStreamDiffProtos
import StreamDiffCore

// Fields whose Swift types differ from those of protobuf-c.

extension ProtoCoding {
  /// Calls `body` with a field that refers to `bytes`, so that they are encoded without a copy.
  static func lend(_ bytes: [UInt8], to body: (ProtobufCBinaryData) -> Void) {
    bytes.withUnsafeBufferPointer {
      // protobuf-c's struct is not const, since decoding uses it too. Packing only reads.
      body(ProtobufCBinaryData(len: $0.count, data: UnsafeMutablePointer(mutating: $0.baseAddress)))
    }
  }

  /// - Returns: `nil` for an empty field.
  static func digest(_ field: ProtobufCBinaryData, _ name: StaticString) throws(WireError) -> Digest? {
    guard field.len > 0 else { return nil }
    guard field.len == Digest.byteCount else {
      throw WireError(.malformed, "\(name) has \(field.len) bytes; a digest has \(Digest.byteCount)")
    }
    return Digest(copying: UnsafeRawBufferPointer(start: field.data, count: field.len).bytes)
  }

  static func session(_ field: ProtobufCBinaryData) throws(WireError) -> SessionID? {
    guard field.len > 0 else { return nil }
    guard let session = SessionID(bytes: [UInt8](field)) else {
      throw WireError(.malformed, "session has \(field.len) bytes; it must have \(SessionID.byteCount)")
    }
    return session
  }

  /// - Parameter expected: the field's value; the field is present.
  static func expectation(_ expected: ProtobufCBinaryData) throws(WireError) -> Expectation {
    try digest(expected, "expected").map { .digest($0) } ?? .absent
  }

  /// - Returns: `nil` if the field is to be omitted.
  static func expected(_ expectation: Expectation) -> [UInt8]? {
    switch expectation {
    case .any: nil
    case .absent: []
    case .digest(let digest): digest.bytes
    }
  }

  static func files(_ message: UnsafeMutablePointer<Streamdiff__V1__FileCount>?) throws(WireError) -> Int? {
    guard let message else { return nil }
    return try count(message.pointee.files, "files")
  }

  static func files(_ count: Int?, in arena: inout MessageArena)
    -> UnsafeMutablePointer<Streamdiff__V1__FileCount>?
  {
    guard let count else { return nil }
    return arena.message(streamdiff__v1__file_count__init) { message, _ in message.files = UInt64(count) }
  }

  static func ordinal(_ value: UInt64, _ field: StaticString) throws(WireError) -> Ordinal {
    guard value <= Ordinal.maximum.rawValue else {
      throw WireError(.malformed, "\(field) is \(value); the maximum is \(Ordinal.maximum.rawValue)")
    }
    return Ordinal(value)
  }

  static func term(_ value: UInt64, _ field: StaticString) throws(WireError) -> Term {
    guard value <= Term.maximum.rawValue else { throw WireError(.malformed, "\(field) is \(value)") }
    return Term(value)
  }

  static func index(_ value: UInt64, _ field: StaticString) throws(WireError) -> LogIndex {
    guard value <= LogIndex.maximum.rawValue else { throw WireError(.malformed, "\(field) is \(value)") }
    return LogIndex(value)
  }

  static func node(_ value: UInt64, _ field: StaticString) throws(WireError) -> NodeID {
    guard value > 0 else { throw WireError(.malformed, "\(field) is 0; the first member is 1") }
    return NodeID(value)
  }

  static func randomID<ID: RandomID>(
    _ bytes: ProtobufCBinaryData, _ field: StaticString
  ) throws(WireError) -> ID {
    guard bytes.len == ID.byteCount, let id = ID(bytes: [UInt8](bytes)) else {
      throw WireError(.malformed, "\(field) has \(bytes.len) bytes; it must have \(ID.byteCount)")
    }
    return id
  }

  static func count(_ value: UInt64, _ field: StaticString) throws(WireError) -> Int {
    guard let count = Int(exactly: value) else {
      throw WireError(.malformed, "\(field) is \(value), which is too large")
    }
    return count
  }
}

extension KeyspaceKind {
  /// - Returns: `nil` for a kind that is unspecified or unknown to this version.
  init?(_ kind: Streamdiff__V1__KeyspaceKind) {
    guard let value = UInt8(exactly: kind.rawValue) else { return nil }
    self.init(rawValue: value)
  }
}

extension Streamdiff__V1__KeyspaceKind {
  init(_ kind: KeyspaceKind?) {
    self.init(rawValue: UInt32(kind?.rawValue ?? 0))
  }
}
