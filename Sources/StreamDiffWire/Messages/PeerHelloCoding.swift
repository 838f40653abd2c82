import CStreamDiffProtos
import StreamDiffCore

// Who replicas are. What a hello claims is for the replica to judge; here are only limits, and what Swift's types require.

/// HOST:PORT; a host name has at most 253 bytes.
private let addressBytes = 300
/// A refusal names members with their ids and addresses.
private let refusalBytes = 16 << 10

extension PeerHello {
  init(_ message: Streamdiff__V1__PeerHello) throws(WireError) {
    guard message.n_peers <= GroupMembers.maximumCount else {
      throw WireError(.tooLarge, "\(message.n_peers) peers; the limit is \(GroupMembers.maximumCount)")
    }
    var peers: [PeerAddress] = []
    for index in 0..<message.n_peers {
      let peer = message.peers[index]!.pointee
      peers.append(
        PeerAddress(
          node: try ProtoCoding.node(peer.node_id, "node_id of a peer"),
          address: try ProtoCoding.string(peer.address, "address", limit: addressBytes)))
    }
    try checkOrder(peers.map(\.node), "peers")
    self.init(
      node: try ProtoCoding.node(message.node_id, "node_id"),
      directory: try ProtoCoding.randomID(message.directory, "directory"), process: message.process,
      group: try Self.members(message.members),
      peers: peers,
      held: try message.held.map { held throws(WireError) in try Promise(held.pointee) } ?? .none)
    newestKind = UInt8(clamping: message.newest_kind)
    callee = NodeID(message.callee)
    release = ReleaseNumber(try ProtoCoding.string(message.release, "release"))
    zone = ZoneName(try ProtoCoding.string(message.zone, "zone"))
    address = try ProtoCoding.string(message.address, "address", limit: addressBytes)
    guard message.n_heard <= GroupMembers.maximumCount else {
      throw WireError(.tooLarge, "\(message.n_heard) promises; the limit is \(GroupMembers.maximumCount)")
    }
    for index in 0..<message.n_heard {
      let promise = message.heard[index]!.pointee
      heard.append(
        HeardPromise(
          directory: try ProtoCoding.randomID(promise.directory, "directory of a promise"),
          process: promise.process,
          promise: try promise.promise.map { promise throws(WireError) in try Promise(promise.pointee) }
            ?? .none
        ))
    }
  }

  private static func members(_ field: ProtobufCBinaryData) throws(WireError) -> GroupMembers? {
    guard field.len > 0 else { return nil }
    let bytes = Array(UnsafeBufferPointer(start: field.data, count: field.len))
    guard let members = GroupMembers(decoding: bytes) else {
      throw WireError(.malformed, "members of \(field.len) bytes are no list")
    }
    return members
  }

  func fill(_ message: inout Streamdiff__V1__PeerHello, _ arena: inout MessageArena) {
    message.node_id = node.rawValue
    message.directory = arena.bytes(directory.bytes)
    message.process = process
    if let group { message.members = arena.bytes(group.encode()) }
    message.newest_kind = UInt32(newestKind)
    message.callee = callee.rawValue
    message.release = arena.string(release?.description ?? "")
    message.zone = arena.string(zone?.description ?? "")
    message.address = arena.string(address)
    message.n_heard = heard.count
    message.heard = arena.messages(heard, streamdiff__v1__heard_promise__init) { message, heard, arena in
      message.directory = arena.bytes(heard.directory.bytes)
      message.process = heard.process
      message.promise = arena.message(streamdiff__v1__peer_promise__init) { message, _ in
        heard.promise.fill(&message)
      }
    }
    message.n_peers = peers.count
    message.peers = arena.messages(peers, streamdiff__v1__peer_address__init) { message, peer, arena in
      message.node_id = peer.node.rawValue
      message.address = arena.string(peer.address)
    }
    message.held = arena.message(streamdiff__v1__peer_promise__init) { message, _ in held.fill(&message) }
  }
}

private func checkOrder(_ nodes: [NodeID], _ field: StaticString) throws(WireError) {
  guard zip(nodes, nodes.dropFirst()).allSatisfy({ $0 < $1 }) else {
    throw WireError(.malformed, "\(field) are not in ascending order, each once")
  }
}

extension Promise {
  init(_ message: Streamdiff__V1__PeerPromise) throws(WireError) {
    self.init(
      term: try ProtoCoding.term(message.term, "term"),
      through: try ProtoCoding.index(message.through, "through"))
  }

  func fill(_ message: inout Streamdiff__V1__PeerPromise) {
    (message.term, message.through) = (term.rawValue, through.rawValue)
  }
}

extension PeerRefusal {
  init(_ message: Streamdiff__V1__PeerRefusal) throws(WireError) {
    guard let number = UInt8(exactly: message.code.rawValue), let code = Code(rawValue: number) else {
      throw WireError(.unsupported, "refusal code \(message.code.rawValue)")
    }
    self.init(code, try ProtoCoding.string(message.detail, "detail", limit: refusalBytes))
  }

  func fill(_ message: inout Streamdiff__V1__PeerRefusal, _ arena: inout MessageArena) {
    message.code = .init(rawValue: UInt32(code.rawValue))
    message.detail = arena.string(detail)
  }
}
