import CStreamDiffProtos
package import NIOCore
package import StreamDiffCore

/// A request of `Files`.
package protocol FileRequest: WireMessage {
  /// "" stands for "default".
  var keyspace: String { get }
  var path: [UInt8] { get }
  /// See `GetRequest.isLocal`.
  var isLocal: Bool { get }
}

package struct StatRequest: FileRequest {
  package var keyspace: String
  package var path: [UInt8]
  package var isLocal = false

  package init(keyspace: String, path: [UInt8]) {
    self.keyspace = keyspace
    self.path = path
  }

  package init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__stat_request__unpack) { message throws(WireError) in
      var request = Self(
        keyspace: try ProtoCoding.string(message.keyspace, "keyspace"), path: [UInt8](message.path))
      request.isLocal = message.local != 0
      return request
    }
  }

  package func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(into: &buffer, Streamdiff__V1__StatRequest(), streamdiff__v1__stat_request__init) {
      $0.keyspace = $1.string(keyspace)
      $0.path = $1.bytes(path)
      $0.local = isLocal ? 1 : 0
    }
  }
}

package struct StatResponse: WireMessage {
  package var view: FileView
  package var file: FileInfo

  package init(view: FileView, file: FileInfo) {
    self.view = view
    self.file = file
  }

  package init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__stat_response__unpack) { message throws(WireError) in
      Self(view: try FileView(message.view), file: try FileInfo(message.file))
    }
  }

  package func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(into: &buffer, Streamdiff__V1__StatResponse(), streamdiff__v1__stat_response__init) {
      $0.view = $1.message(streamdiff__v1__file_view__init, view.fill)
      $0.file = $1.message(streamdiff__v1__file_info__init, file.fill)
    }
  }
}

package struct ListRequest: FileRequest {
  package var keyspace: String
  package var path: [UInt8]
  package var isLocal = false
  package var isRecursive = false
  /// The path after which the listing continues; empty for its start.
  package var after: [UInt8] = []
  /// The maximum number of entries; 0 means no limit.
  package var limit: UInt64 = 0
  package var wantsRoot = false

  package init(keyspace: String, path: [UInt8]) {
    self.keyspace = keyspace
    self.path = path
  }

  package init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__list_request__unpack) { message throws(WireError) in
      var request = Self(
        keyspace: try ProtoCoding.string(message.keyspace, "keyspace"), path: [UInt8](message.path))
      request.isLocal = message.local != 0
      request.isRecursive = message.recursive != 0
      request.after = [UInt8](message.after)
      request.limit = message.limit
      request.wantsRoot = message.with_root != 0
      return request
    }
  }

  package func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(into: &buffer, Streamdiff__V1__ListRequest(), streamdiff__v1__list_request__init) {
      $0.keyspace = $1.string(keyspace)
      $0.path = $1.bytes(path)
      $0.local = isLocal ? 1 : 0
      $0.recursive = isRecursive ? 1 : 0
      $0.after = $1.bytes(after)
      $0.limit = limit
      $0.with_root = wantsRoot ? 1 : 0
    }
  }
}

package struct ListResponse: WireMessage {
  package var view: FileView
  package var files: [FileInfo]

  package init(view: FileView, files: [FileInfo]) {
    self.view = view
    self.files = files
  }

  /// Allows more memory than other messages, because an entry can be as small as 10 bytes.
  package init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, amplification: 32, streamdiff__v1__list_response__unpack) {
      message throws(WireError) in
      let files = try Array(message.files, count: message.n_files).map { file throws(WireError) in
        try FileInfo(file)
      }
      return Self(view: try FileView(message.view), files: files)
    }
  }

  package func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(into: &buffer, Streamdiff__V1__ListResponse(), streamdiff__v1__list_response__init) {
      $0.view = $1.message(streamdiff__v1__file_view__init, view.fill)
      $0.n_files = files.count
      $0.files = $1.messages(files, streamdiff__v1__file_info__init) { $1.fill(&$0, &$2) }
    }
  }
}

package struct ReadRequest: FileRequest {
  package var keyspace: String
  package var path: [UInt8]
  package var isLocal = false
  package var offset: UInt64 = 0
  /// 0 reads to the end of the file.
  package var length: UInt64 = 0
  /// The `FileInfo.digest` that the file must have.
  package var ifDigest: Digest?

  package init(keyspace: String, path: [UInt8]) {
    self.keyspace = keyspace
    self.path = path
  }

  package init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__read_request__unpack) { message throws(WireError) in
      var request = Self(
        keyspace: try ProtoCoding.string(message.keyspace, "keyspace"), path: [UInt8](message.path))
      request.isLocal = message.local != 0
      request.offset = message.offset
      request.length = message.length
      request.ifDigest = try ProtoCoding.digest(message.if_digest, "if_digest")
      return request
    }
  }

  package func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(into: &buffer, Streamdiff__V1__ReadRequest(), streamdiff__v1__read_request__init) {
      $0.keyspace = $1.string(keyspace)
      $0.path = $1.bytes(path)
      $0.local = isLocal ? 1 : 0
      $0.offset = offset
      $0.length = length
      $0.if_digest = $1.bytes(ifDigest?.bytes ?? [])
    }
  }
}

package struct ReadResponse: WireMessage {
  /// Only the first response has it.
  package var head: StatResponse?
  package var data: [UInt8]

  package init(head: StatResponse?, data: [UInt8]) {
    self.head = head
    self.data = data
  }

  package init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__read_response__unpack) { message throws(WireError) in
      let head =
        message.file == nil
        ? nil : StatResponse(view: try FileView(message.view), file: try FileInfo(message.file))
      return Self(head: head, data: [UInt8](message.data))
    }
  }

  package func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.lend(data) { data in
      ProtoCoding.encode(into: &buffer, Streamdiff__V1__ReadResponse(), streamdiff__v1__read_response__init) {
        message, arena in
        message.data = data
        guard let head else { return }
        message.view = arena.message(streamdiff__v1__file_view__init, head.view.fill)
        message.file = arena.message(streamdiff__v1__file_info__init, head.file.fill)
      }
    }
  }
}

extension FileView {
  fileprivate init(_ field: UnsafeMutablePointer<Streamdiff__V1__FileView>?) throws(WireError) {
    guard let message = field?.pointee else { throw WireError(.malformed, "view is missing") }
    self.init()
    index = LogIndex(message.index)
    if message.group_id.len > 0 {
      history = HistoryID(group: try ProtoCoding.randomID(message.group_id, "group_id"))
    }
    if message.epoch.len > 0 { history?.epoch = try ProtoCoding.randomID(message.epoch, "epoch") as EpochID }
    version = message.version == 0 ? nil : message.version
    root = try ProtoCoding.digest(message.root, "root")
    pushState = UInt8(exactly: message.push_state.rawValue).flatMap(PushState.init) ?? .unknown
  }

  fileprivate func fill(_ message: inout Streamdiff__V1__FileView, _ arena: inout MessageArena) {
    message.index = index.rawValue
    message.group_id = arena.bytes(history?.group.bytes ?? [])
    message.epoch = arena.bytes(history?.epoch?.bytes ?? [])
    message.version = version ?? 0
    message.root = arena.bytes(root?.bytes ?? [])
    message.push_state = .init(rawValue: UInt32(pushState.rawValue))
  }
}

extension FileInfo {
  fileprivate init(_ field: UnsafeMutablePointer<Streamdiff__V1__FileInfo>?) throws(WireError) {
    guard let message = field?.pointee else { throw WireError(.malformed, "file is missing") }
    guard let kind = Kind(rawValue: message.type.rawValue), message.mode <= 0o7777 else {
      throw WireError(.malformed, "a file has type \(message.type.rawValue) and mode \(message.mode)")
    }
    self.init(path: [UInt8](message.path), kind: kind)
    mode = UInt16(message.mode)
    size = message.size
    target = [UInt8](message.target)
    digest = try ProtoCoding.digest(message.digest, "digest")
    isIncomplete = message.incomplete != 0
    guard let attributes = message.archive?.pointee else { return }
    var archive = Archive()
    archive.seconds = attributes.mtime_seconds
    archive.nanoseconds = attributes.mtime_nanos
    archive.owner = attributes.uid
    archive.group = attributes.gid
    archive.device = attributes.device
    archive.hardLink = [UInt8](attributes.hard_link)
    self.archive = archive
  }

  fileprivate func fill(_ message: inout Streamdiff__V1__FileInfo, _ arena: inout MessageArena) {
    message.path = arena.bytes(path)
    message.type = .init(rawValue: kind.rawValue)
    message.mode = UInt32(mode)
    message.size = size
    message.target = arena.bytes(target)
    message.digest = arena.bytes(digest?.bytes ?? [])
    message.incomplete = isIncomplete ? 1 : 0
    guard let archive else { return }
    message.archive = arena.message(streamdiff__v1__archive_info__init) { message, arena in
      message.mtime_seconds = archive.seconds
      message.mtime_nanos = archive.nanoseconds
      message.uid = archive.owner
      message.gid = archive.group
      message.device = archive.device
      message.hard_link = arena.bytes(archive.hardLink)
    }
  }
}
