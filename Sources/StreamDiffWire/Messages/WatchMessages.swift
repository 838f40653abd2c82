import CStreamDiffProtos
public import NIOCore
public import StreamDiffCore

/// Starts or resumes a watch.
public struct WatchRequest: WireMessage {
  /// "" stands for "default".
  public var keyspace: String
  public var prefix: [UInt8]
  /// Zero starts at the member's applied index.
  public var after: LogIndex
  public var keysOnly: Bool
  /// The group that `after` refers to; `nil` accepts any.
  public var group: GroupID?
  /// The member must have applied this entry, so that the watcher never sees an older value after a newer one.
  public var minimumIndex = LogIndex.zero
  /// The epoch of `reachedIndex`; `nil` accepts any.
  package var epoch: EpochID?
  /// Watches this tag instead of keys.
  package var tag: VersionTag?
  /// Asks for progress messages only this often.
  package var interval: Duration?

  /// The highest index that the watcher has seen.
  package var reachedIndex: LogIndex { max(after, minimumIndex) }

  public init(keyspace: String = "", prefix: [UInt8] = [], after: LogIndex = .zero, keysOnly: Bool = false) {
    self.keyspace = keyspace
    self.prefix = prefix
    self.after = after
    self.keysOnly = keysOnly
  }

  /// Makes the request resume after an update.
  package mutating func advance(past update: WatchUpdate) {
    // A resumed watch starts below the events that it has already reported, possibly in an earlier epoch.
    if update.reachedIndex >= reachedIndex { epoch = update.epoch }
    group = update.group ?? group
    after = update.index
    minimumIndex = max(minimumIndex, update.reachedIndex)
  }

  public init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__watch_request__unpack) { message throws(WireError) in
      var request = Self(
        keyspace: try ProtoCoding.string(message.keyspace, "keyspace"), prefix: [UInt8](message.prefix),
        after: try ProtoCoding.index(message.after_index, "after_index"), keysOnly: message.keys_only != 0)
      request.minimumIndex = try ProtoCoding.index(message.min_index, "min_index")
      if message.group_id.len > 0 { request.group = try ProtoCoding.randomID(message.group_id, "group_id") }
      if message.epoch.len > 0 { request.epoch = try ProtoCoding.randomID(message.epoch, "epoch") }
      request.tag = try ProtoCoding.tag(message.tag)
      request.interval = ProtoCoding.interval(message.interval_ms)
      return request
    }
  }

  public func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(into: &buffer, Streamdiff__V1__WatchRequest(), streamdiff__v1__watch_request__init) {
      $0.keyspace = $1.string(keyspace)
      $0.prefix = $1.bytes(prefix)
      $0.after_index = after.rawValue
      $0.keys_only = keysOnly ? 1 : 0
      $0.group_id = $1.bytes(group?.bytes ?? [])
      $0.interval_ms = ProtoCoding.milliseconds(interval)
      $0.min_index = minimumIndex.rawValue
      $0.tag = $1.string(tag?.description ?? "")
      $0.epoch = $1.bytes(epoch?.bytes ?? [])
    }
  }
}

/// `WatchResponse` on the wire.
extension WatchUpdate: WireMessage {
  /// Allows as much memory as a `ScanResponse`, because events can be very small.
  public init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, amplification: 32, streamdiff__v1__watch_response__unpack) {
      message throws(WireError) in
      var update = WatchUpdate(
        index: try ProtoCoding.index(message.index, "index"), isCollapsed: message.collapsed != 0,
        hasMore: message.more != 0)
      for position in 0..<message.n_events {
        let event = message.events[position]!.pointee
        update.events.append(
          WatchEvent(
            key: [UInt8](event.key), value: event.deleted != 0 ? nil : [UInt8](event.value),
            index: try ProtoCoding.index(event.index, "index")))
      }
      update.kind = KeyspaceKind(message.kind)
      if message.group_id.len > 0 { update.group = try ProtoCoding.randomID(message.group_id, "group_id") }
      if message.epoch.len > 0 { update.epoch = try ProtoCoding.randomID(message.epoch, "epoch") }
      update.interval = ProtoCoding.interval(message.interval_ms)
      if let tagged = message.tagged?.pointee {
        update.tagged =
          try ProtoCoding.digest(tagged.root, "root").map { .version(tagged.version, root: $0) } ?? .missing
        update.rollout = try BatchRollout(tagged.rollout)
      }
      return update
    }
  }

  public func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(into: &buffer, Streamdiff__V1__WatchResponse(), streamdiff__v1__watch_response__init) {
      $0.index = index.rawValue
      $0.n_events = events.count
      $0.events = $1.messages(events, streamdiff__v1__watch_event__init) {
        $0.deleted = $1.value == nil ? 1 : 0
        $0.key = $2.bytes($1.key)
        $0.value = $2.bytes($1.value ?? [])
        $0.index = $1.index.rawValue
      }
      $0.collapsed = isCollapsed ? 1 : 0
      $0.more = hasMore ? 1 : 0
      $0.kind = .init(kind)
      $0.interval_ms = ProtoCoding.milliseconds(interval)
      if let tagged {
        $0.tagged = $1.message(streamdiff__v1__tagged_version__init) { message, arena in
          message.rollout = rollout?.encoded(in: &arena)
          guard case .version(let number, let root) = tagged else { return }
          message.version = number
          message.root = arena.bytes(root.bytes)
        }
      }
      $0.epoch = $1.bytes(epoch?.bytes ?? [])
      $0.group_id = $1.bytes(group?.bytes ?? [])
    }
  }
}
