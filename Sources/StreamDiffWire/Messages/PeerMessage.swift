import CStreamDiffProtos
public import NIOCore
public import StreamDiffCore

/// Two replicas have a connection for each: votes, heartbeats and their answers must not wait behind entries.
public enum PeerLane: UInt8, Hashable, Sendable, CaseIterable {
  case control = 1
  /// Appends and their answers.
  case bulk = 2

  public init(of message: Message) { self = message.isBulk ? .bulk : .control }
}

/// A message between the replicas of a group.
public enum PeerMessage: WireMessage {
  /// The first message of both sides.
  case hello(PeerHello, PeerLane)
  /// The last message.
  case refusal(PeerRefusal)
  case promise(Promise)
  /// What the sender has found at a mark, to the leader.
  case root(RootReport)
  case raft(Message)
  /// A part of another message, cut by a `MessageChunkWriter`.
  case chunk(Chunk)
  case patchedAppend(PatchedAppend)
  /// The sender could not rebuild the patched append that ends with this entry.
  case patchMissed(LogIndex)
  /// A number that the receiver echoes at once, to measure the round trip.
  case probe(UInt64)
  case probeEcho(UInt64)
  case weight(WeightReport)

  /// - Throws: `.unsupported` for what a newer version may say.
  public init(decoding bytes: ByteBuffer) throws(WireError) {
    if let (head, rest) = bytes.splitAppend(), case .raft(.append(var append)) = try Self(unpacking: head),
      let entries = rest.entries(after: append.previous)
    {
      append.entries = entries
      self = .raft(.append(append))
    } else {
      try self.init(unpacking: bytes)
    }
  }

  private init(unpacking bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__peer_message__unpack) {
      message throws(WireError) in
      switch message.message_case {
      case STREAMDIFF__V1__PEER_MESSAGE__MESSAGE_HELLO:
        let hello = message.hello.pointee
        guard let number = UInt8(exactly: hello.lane.rawValue), let lane = PeerLane(rawValue: number) else {
          throw WireError(.malformed, "hello has an unknown lane: \(hello.lane.rawValue)")
        }
        return .hello(try PeerHello(hello), lane)
      case STREAMDIFF__V1__PEER_MESSAGE__MESSAGE_REFUSAL:
        return .refusal(try PeerRefusal(message.refusal.pointee))
      case STREAMDIFF__V1__PEER_MESSAGE__MESSAGE_PROMISE:
        return .promise(try Promise(message.promise.pointee))
      case STREAMDIFF__V1__PEER_MESSAGE__MESSAGE_ROOT:
        return .root(try RootReport(message.root.pointee))
      case STREAMDIFF__V1__PEER_MESSAGE__MESSAGE_CHUNK:
        // Never `.unsupported`, which a receiver skips: later chunks depend on this one.
        guard case .chunk(let chunk)? = try? SyncMessage(decoding: ByteBuffer(bytes: [UInt8](message.chunk)))
        else {
          throw WireError(.malformed, "the \(message.chunk.len) bytes of field chunk are not a valid chunk")
        }
        return .chunk(chunk)
      case STREAMDIFF__V1__PEER_MESSAGE__MESSAGE_PATCHED_APPEND:
        return .patchedAppend(try PatchedAppend(message.patched_append.pointee))
      case STREAMDIFF__V1__PEER_MESSAGE__MESSAGE_PATCH_MISSED:
        return .patchMissed(try ProtoCoding.index(message.patch_missed, "patch_missed"))
      case STREAMDIFF__V1__PEER_MESSAGE__MESSAGE_PROBE: return .probe(message.probe)
      case STREAMDIFF__V1__PEER_MESSAGE__MESSAGE_PROBE_ECHO: return .probeEcho(message.probe_echo)
      case STREAMDIFF__V1__PEER_MESSAGE__MESSAGE_WEIGHT:
        return .weight(try WeightReport(message.weight.pointee))
      default: return .raft(try Message(message))
      }
    }
  }

  public func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(into: &buffer, Streamdiff__V1__PeerMessage(), streamdiff__v1__peer_message__init) {
      message, arena in
      switch self {
      case .hello(let hello, let lane):
        message.message_case = STREAMDIFF__V1__PEER_MESSAGE__MESSAGE_HELLO
        message.hello = arena.message(streamdiff__v1__peer_hello__init) { message, arena in
          message.lane = .init(rawValue: UInt32(lane.rawValue))
          hello.fill(&message, &arena)
        }
      case .refusal(let refusal):
        message.message_case = STREAMDIFF__V1__PEER_MESSAGE__MESSAGE_REFUSAL
        message.refusal = arena.message(streamdiff__v1__peer_refusal__init) { refusal.fill(&$0, &$1) }
      case .promise(let promise):
        message.message_case = STREAMDIFF__V1__PEER_MESSAGE__MESSAGE_PROMISE
        message.promise = arena.message(streamdiff__v1__peer_promise__init) { message, _ in
          promise.fill(&message)
        }
      case .root(let root):
        message.message_case = STREAMDIFF__V1__PEER_MESSAGE__MESSAGE_ROOT
        message.root = arena.message(streamdiff__v1__peer_root__init) { root.fill(&$0, &$1) }
      case .chunk(let chunk):
        message.message_case = STREAMDIFF__V1__PEER_MESSAGE__MESSAGE_CHUNK
        message.chunk = arena.bytes(Array(buffer: SyncMessage.chunk(chunk).encode()))
      case .patchedAppend(let patched):
        message.message_case = STREAMDIFF__V1__PEER_MESSAGE__MESSAGE_PATCHED_APPEND
        message.patched_append = arena.message(streamdiff__v1__patched_append__init) {
          patched.fill(&$0, &$1)
        }
      case .patchMissed(let last):
        message.message_case = STREAMDIFF__V1__PEER_MESSAGE__MESSAGE_PATCH_MISSED
        message.patch_missed = last.rawValue
      case .probe(let number):
        message.message_case = STREAMDIFF__V1__PEER_MESSAGE__MESSAGE_PROBE
        message.probe = number
      case .probeEcho(let number):
        message.message_case = STREAMDIFF__V1__PEER_MESSAGE__MESSAGE_PROBE_ECHO
        message.probe_echo = number
      case .weight(let report):
        message.message_case = STREAMDIFF__V1__PEER_MESSAGE__MESSAGE_WEIGHT
        message.weight = arena.message(streamdiff__v1__weight_report__init) { report.fill(&$0, &$1) }
      case .raft(let raft): raft.fill(&message, &arena)
      }
    }
    if case .raft(.append(let append)) = self { buffer.write(append.entries) }
  }
}
