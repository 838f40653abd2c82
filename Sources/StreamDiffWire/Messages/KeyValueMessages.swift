import CStreamDiffProtos
public import NIOCore
public import StreamDiffCore

/// Reads one key.
public struct GetRequest: WireMessage {
  /// "" stands for "default".
  public var keyspace: String
  public var key: [UInt8]
  /// Read the state of the replica that is asked, which may lag behind its leader.
  public var isLocal: Bool
  /// Asks for `GetResponse.digest`.
  package var wantsDigest = false

  public init(keyspace: String = "", key: [UInt8], isLocal: Bool = false) {
    (self.keyspace, self.key, self.isLocal) = (keyspace, key, isLocal)
  }

  public init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__get_request__unpack) { message throws(WireError) in
      var request = Self(
        keyspace: try ProtoCoding.string(message.keyspace, "keyspace"), key: [UInt8](message.key),
        isLocal: message.local != 0)
      request.wantsDigest = message.with_digest != 0
      return request
    }
  }

  public func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(into: &buffer, Streamdiff__V1__GetRequest(), streamdiff__v1__get_request__init) {
      $0.keyspace = $1.string(keyspace)
      $0.key = $1.bytes(key)
      $0.local = isLocal ? 1 : 0
      $0.with_digest = wantsDigest ? 1 : 0
    }
  }
}

public struct GetResponse: WireMessage {
  /// `nil`: the key is absent.
  public var value: [UInt8]?
  /// The applied index at which the key was read.
  public var index: LogIndex
  /// The keyspace's kind; `nil` when there is no such keyspace.
  public var kind: KeyspaceKind?
  /// The version that was read; `nil` if the keyspace is not versioned.
  package var version: UInt64?
  /// The entry's digest, if the request asked for it and the key exists.
  package var digest: Digest?
  package var deadline: KeyDeadline?

  public init(value: [UInt8]?, index: LogIndex, kind: KeyspaceKind?) {
    (self.value, self.index, self.kind) = (value, index, kind)
  }

  public init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__get_response__unpack) { message throws(WireError) in
      var response = Self(
        value: message.found != 0 ? [UInt8](message.value) : nil, index: LogIndex(message.index),
        kind: KeyspaceKind(message.kind))
      response.version = message.version == 0 ? nil : message.version
      response.digest = try ProtoCoding.digest(message.digest, "digest")
      response.deadline = try ProtoCoding.deadline(ofKey: message.deadline_ms)
      return response
    }
  }

  public func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.lend(value ?? []) { value in
      ProtoCoding.encode(into: &buffer, Streamdiff__V1__GetResponse(), streamdiff__v1__get_response__init) {
        message, arena in
        message.found = self.value == nil ? 0 : 1
        message.value = value
        message.index = index.rawValue
        message.kind = .init(kind)
        message.version = version ?? 0
        message.deadline_ms = deadline?.unixMilliseconds ?? 0
        message.digest = arena.bytes(digest?.bytes ?? [])
      }
    }
  }
}

/// Writes one key.
public struct PutRequest: WireMessage {
  /// "" stands for "default".
  public var keyspace: String
  public var key: [UInt8]
  public var value: [UInt8]
  /// What the key must hold for the put to take effect.
  public var expectation: Expectation
  public var session: SessionID?
  /// The operation's number within the session.
  public var ordinal: Ordinal
  /// `nil` removes the key's deadline.
  package var ttl: TimeToLive?

  public init(
    keyspace: String = "", key: [UInt8], value: [UInt8], expectation: Expectation = .any,
    session: SessionID? = nil, ordinal: Ordinal = .zero
  ) {
    (self.keyspace, self.key, self.value) = (keyspace, key, value)
    (self.expectation, self.session, self.ordinal) = (expectation, session, ordinal)
  }

  public init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__put_request__unpack) { message throws(WireError) in
      var request = Self(
        keyspace: try ProtoCoding.string(message.keyspace, "keyspace"), key: [UInt8](message.key),
        value: [UInt8](message.value),
        expectation: message.condition_case == STREAMDIFF__V1__PUT_REQUEST__CONDITION_EXPECTED
          ? try ProtoCoding.expectation(message.expected) : .any,
        session: try ProtoCoding.session(message.session),
        ordinal: try ProtoCoding.ordinal(message.ordinal, "ordinal"))
      request.ttl = try ProtoCoding.ttl(message.ttl_ms)
      return request
    }
  }

  public func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.lend(value) { value in
      ProtoCoding.encode(into: &buffer, Streamdiff__V1__PutRequest(), streamdiff__v1__put_request__init) {
        $0.keyspace = $1.string(keyspace)
        $0.key = $1.bytes(key)
        $0.value = value
        $0.ttl_ms = ttl?.milliseconds ?? 0
        if let expected = ProtoCoding.expected(expectation) {
          $0.condition_case = STREAMDIFF__V1__PUT_REQUEST__CONDITION_EXPECTED
          $0.expected = $1.bytes(expected)
        }
        $0.session = $1.bytes(session?.bytes ?? [])
        $0.ordinal = ordinal.rawValue
      }
    }
  }
}

/// Removes one key.
public struct DeleteRequest: WireMessage {
  /// "" stands for "default".
  public var keyspace: String
  public var key: [UInt8]
  /// What the key must hold for the delete to take effect.
  public var expectation: Expectation
  public var session: SessionID?
  /// The operation's number within the session.
  public var ordinal: Ordinal

  public init(
    keyspace: String = "", key: [UInt8], expectation: Expectation = .any, session: SessionID? = nil,
    ordinal: Ordinal = .zero
  ) {
    (self.keyspace, self.key, self.expectation) = (keyspace, key, expectation)
    (self.session, self.ordinal) = (session, ordinal)
  }

  public init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__delete_request__unpack) {
      message throws(WireError) in
      Self(
        keyspace: try ProtoCoding.string(message.keyspace, "keyspace"), key: [UInt8](message.key),
        expectation: message.condition_case == STREAMDIFF__V1__DELETE_REQUEST__CONDITION_EXPECTED
          ? try ProtoCoding.expectation(message.expected) : .any,
        session: try ProtoCoding.session(message.session),
        ordinal: try ProtoCoding.ordinal(message.ordinal, "ordinal"))
    }
  }

  public func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(into: &buffer, Streamdiff__V1__DeleteRequest(), streamdiff__v1__delete_request__init) {
      $0.keyspace = $1.string(keyspace)
      $0.key = $1.bytes(key)
      if let expected = ProtoCoding.expected(expectation) {
        $0.condition_case = STREAMDIFF__V1__DELETE_REQUEST__CONDITION_EXPECTED
        $0.expected = $1.bytes(expected)
      }
      $0.session = $1.bytes(session?.bytes ?? [])
      $0.ordinal = ordinal.rawValue
    }
  }
}

public struct PutResponse: WireMessage {
  /// The log index at which the write was applied.
  public var index: LogIndex
  package var deadline: KeyDeadline?

  public init(index: LogIndex) {
    self.index = index
  }

  public init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__put_response__unpack) { message throws(WireError) in
      var response = Self(index: LogIndex(message.index))
      response.deadline = try ProtoCoding.deadline(ofKey: message.deadline_ms)
      return response
    }
  }

  public func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(into: &buffer, Streamdiff__V1__PutResponse(), streamdiff__v1__put_response__init) {
      message, _ in
      message.index = index.rawValue
      message.deadline_ms = deadline?.unixMilliseconds ?? 0
    }
  }
}

public struct DeleteResponse: WireMessage {
  /// The log index at which the write was applied.
  public var index: LogIndex
  /// Whether the keyspace does not exist.
  package var lacksKeyspace = false

  public init(index: LogIndex) {
    self.index = index
  }

  public init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__delete_response__unpack) { message in
      var response = Self(index: LogIndex(message.index))
      response.lacksKeyspace = message.no_keyspace != 0
      return response
    }
  }

  public func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(
      into: &buffer, Streamdiff__V1__DeleteResponse(), streamdiff__v1__delete_response__init
    ) { message, _ in
      message.index = index.rawValue
      message.no_keyspace = lacksKeyspace ? 1 : 0
    }
  }
}

/// Reads a range of keys in order.
public struct ScanRequest: WireMessage {
  /// "" stands for "default".
  public var keyspace: String
  /// Return only keys with this prefix.
  public var prefix: [UInt8]
  /// Return only keys after this one; empty starts with the first.
  public var after: [UInt8]
  /// The maximum number of entries; 0 means no limit.
  public var limit: UInt64
  public var keysOnly: Bool
  /// See `GetRequest.isLocal`.
  public var isLocal: Bool
  /// Asks for `ScanResponse.root`.
  package var wantsRoot = false

  public init(
    keyspace: String = "", prefix: [UInt8] = [], after: [UInt8] = [], limit: UInt64 = 0,
    keysOnly: Bool = false, isLocal: Bool = false
  ) {
    (self.keyspace, self.prefix, self.after) = (keyspace, prefix, after)
    (self.limit, self.keysOnly, self.isLocal) = (limit, keysOnly, isLocal)
  }

  public init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__scan_request__unpack) { message throws(WireError) in
      var request = Self(
        keyspace: try ProtoCoding.string(message.keyspace, "keyspace"), prefix: [UInt8](message.prefix),
        after: [UInt8](message.after), limit: message.limit, keysOnly: message.keys_only != 0,
        isLocal: message.local != 0)
      request.wantsRoot = message.with_root != 0
      return request
    }
  }

  public func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(into: &buffer, Streamdiff__V1__ScanRequest(), streamdiff__v1__scan_request__init) {
      $0.keyspace = $1.string(keyspace)
      $0.prefix = $1.bytes(prefix)
      $0.after = $1.bytes(after)
      $0.limit = limit
      $0.keys_only = keysOnly ? 1 : 0
      $0.local = isLocal ? 1 : 0
      $0.with_root = wantsRoot ? 1 : 0
    }
  }
}

/// One page of a scan: at most 256 KiB, or one larger entry. Keys ascend across all pages.
public struct ScanResponse: WireMessage {
  public struct Entry: Hashable, Sendable {
    public var key: [UInt8]
    /// Empty when the request has `keysOnly`.
    public var value: [UInt8]
    package var deadline: KeyDeadline?

    public init(key: [UInt8], value: [UInt8] = []) {
      (self.key, self.value) = (key, value)
    }
  }

  public var entries: [Entry]
  /// The applied index of the read view, which is the same on every page.
  public var index: LogIndex
  /// The keyspace's kind; `nil` when there is no such keyspace.
  public var kind: KeyspaceKind?
  /// The root of the entire keyspace in the read view; `nil` if the scan cannot be resumed.
  package var root: Digest?
  /// The history that `index` belongs to.
  package var history: HistoryID?
  /// The version that was read; `nil` if the keyspace is not versioned.
  package var version: UInt64?

  public init(entries: [Entry], index: LogIndex, kind: KeyspaceKind?) {
    (self.entries, self.index, self.kind) = (entries, index, kind)
  }

  /// Allows more memory than other messages: an entry can be a key of one byte, so that a page can take many times
  /// its own size.
  public init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, amplification: 32, streamdiff__v1__scan_response__unpack) {
      message throws(WireError) in
      var response = Self(
        entries: try (0..<message.n_entries).map { offset throws(WireError) in
          let fields = message.entries[offset]!.pointee
          var entry = Entry(key: [UInt8](fields.key), value: [UInt8](fields.value))
          entry.deadline = try ProtoCoding.deadline(ofKey: fields.deadline_ms)
          return entry
        },
        index: LogIndex(message.index), kind: KeyspaceKind(message.kind))
      response.root = try ProtoCoding.digest(message.root, "root")
      response.version = message.version == 0 ? nil : message.version
      if message.group_id.len > 0 {
        response.history = HistoryID(group: try ProtoCoding.randomID(message.group_id, "group_id"))
      }
      if message.epoch.len > 0 {
        response.history?.epoch = try ProtoCoding.randomID(message.epoch, "epoch") as EpochID
      }
      return response
    }
  }

  public func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(into: &buffer, Streamdiff__V1__ScanResponse(), streamdiff__v1__scan_response__init) {
      $0.n_entries = entries.count
      $0.entries = $1.messages(entries, streamdiff__v1__scan_entry__init) {
        $0.key = $2.bytes($1.key)
        $0.value = $2.bytes($1.value)
        $0.deadline_ms = $1.deadline?.unixMilliseconds ?? 0
      }
      $0.index = index.rawValue
      $0.version = version ?? 0
      $0.kind = .init(kind)
      $0.root = $1.bytes(root?.bytes ?? [])
      $0.group_id = $1.bytes(history?.group.bytes ?? [])
      $0.epoch = $1.bytes(history?.epoch?.bytes ?? [])
    }
  }
}
