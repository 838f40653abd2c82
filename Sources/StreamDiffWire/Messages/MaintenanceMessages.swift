import CStreamDiffProtos
public import NIOCore
public import StreamDiffCore

/// Drops a keyspace, or asks for its id and size. group.proto describes the fields.
public struct DropKeyspaceRequest: WireMessage {
  public var keyspace = ""
  public var isDryRun = false
  public var id: UInt32 = 0

  public init() {}

  public init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__drop_keyspace_request__unpack) {
      message throws(WireError) in
      var request = Self()
      request.keyspace = try ProtoCoding.string(message.keyspace, "keyspace")
      request.isDryRun = message.dry_run != 0
      request.id = message.id
      return request
    }
  }

  public func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(
      into: &buffer, Streamdiff__V1__DropKeyspaceRequest(), streamdiff__v1__drop_keyspace_request__init
    ) {
      message, arena in
      message.keyspace = arena.string(keyspace)
      message.dry_run = isDryRun ? 1 : 0
      message.id = id
    }
  }
}

/// The keyspace that was dropped, or would be.
public struct DropKeyspaceResponse: WireMessage {
  public var id: UInt32 = 0
  public var index = LogIndex.zero
  public var hasSize = false
  public var entries = 0
  public var bytes = 0

  public init() {}

  public init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__drop_keyspace_response__unpack) {
      message throws(WireError) in
      var response = Self()
      response.id = message.id
      response.index = try ProtoCoding.index(message.index, "index")
      response.hasSize = message.has_size != 0
      response.entries = try ProtoCoding.count(message.entries, "entries")
      response.bytes = try ProtoCoding.count(message.bytes, "bytes")
      return response
    }
  }

  public func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(
      into: &buffer, Streamdiff__V1__DropKeyspaceResponse(), streamdiff__v1__drop_keyspace_response__init
    ) {
      message, _ in
      message.id = id
      message.index = index.rawValue
      message.has_size = hasSize ? 1 : 0
      message.entries = UInt64(entries)
      message.bytes = UInt64(bytes)
    }
  }
}

/// Asks a replica to compact its state.
public struct CompactRequest: WireMessage {
  public init() {}

  public init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__compact_request__unpack) { _ in Self() }
  }

  public func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(into: &buffer, Streamdiff__V1__CompactRequest(), streamdiff__v1__compact_request__init)
    {
      _, _ in
    }
  }
}

/// The size of a replica's table files during and after a compaction.
public struct CompactResponse: WireMessage {
  public var nodeID = NodeID.none
  public var bytesBefore = 0
  public var bytesNow = 0
  /// Only in the last message.
  package var space: DirectorySpace?

  public init() {}

  public init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__compact_response__unpack) {
      message throws(WireError) in
      var response = Self()
      response.nodeID = NodeID(message.node_id)
      response.bytesBefore = try ProtoCoding.count(message.bytes_before, "bytes_before")
      response.bytesNow = try ProtoCoding.count(message.bytes_now, "bytes_now")
      response.space = message.space.map { DirectorySpace($0.pointee) }
      return response
    }
  }

  public func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(
      into: &buffer, Streamdiff__V1__CompactResponse(), streamdiff__v1__compact_response__init
    ) {
      message, arena in
      message.node_id = nodeID.rawValue
      message.bytes_before = UInt64(bytesBefore)
      message.bytes_now = UInt64(bytesNow)
      guard let space else { return }
      message.space = arena.message(streamdiff__v1__directory_space__init) { message, _ in
        (message.content, message.history, message.garbage) = (space.content, space.history, space.garbage)
        (message.log, message.snapshots, message.other) = (space.log, space.snapshots, space.other)
        message.held_by_readers = space.heldByReaders
      }
    }
  }
}

extension DirectorySpace {
  fileprivate init(_ message: Streamdiff__V1__DirectorySpace) {
    self.init()
    (content, history, garbage) = (message.content, message.history, message.garbage)
    (log, snapshots, other) = (message.log, message.snapshots, message.other)
    heldByReaders = message.held_by_readers
  }
}
