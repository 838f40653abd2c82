import CStreamDiffProtos
public import NIOCore
public import StreamDiffCore

/// Reads the settings for one peer, or for all.
public struct GetTuningRequest: WireMessage {
  /// An IP address; empty for all peers.
  public var peer: String

  public init(peer: String = "") { self.peer = peer }

  public init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__get_tuning_request__unpack) {
      message throws(WireError) in Self(peer: try ProtoCoding.string(message.peer, "peer"))
    }
  }

  public func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(
      into: &buffer, Streamdiff__V1__GetTuningRequest(), streamdiff__v1__get_tuning_request__init
    ) { $0.peer = $1.string(peer) }
  }
}

/// Changes the settings for one peer, or for all.
public struct SetTuningRequest: WireMessage {
  /// An IP address; empty for all peers.
  public var peer: String
  public var settings: [Setting]
  public var reset: [String]
  public var isPersistent: Bool

  public init(peer: String = "", settings: [Setting] = [], reset: [String] = [], isPersistent: Bool = false) {
    (self.peer, self.settings, self.reset, self.isPersistent) = (peer, settings, reset, isPersistent)
  }

  public init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__set_tuning_request__unpack) {
      message throws(WireError) in
      guard message.n_reset <= AdaptationHint.settingsLimit else {
        throw WireError(
          .tooLarge, "\(message.n_reset) names to reset; the limit is \(AdaptationHint.settingsLimit)")
      }
      var request = Self(
        peer: try ProtoCoding.string(message.peer, "peer"),
        settings: try [Setting](message.settings, message.n_settings), isPersistent: message.persist != 0)
      for index in 0..<message.n_reset {
        request.reset.append(try ProtoCoding.string(message.reset[index], "reset"))
      }
      return request
    }
  }

  public func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(
      into: &buffer, Streamdiff__V1__SetTuningRequest(), streamdiff__v1__set_tuning_request__init
    ) { message, arena in
      message.peer = arena.string(peer)
      message.n_settings = settings.count
      message.settings = arena.messages(settings, streamdiff__v1__setting__init) { $1.fill(&$0, &$2) }
      message.n_reset = reset.count
      message.reset = arena.array(copying: reset.map { Optional(arena.string($0)) })
      message.persist = isPersistent ? 1 : 0
    }
  }
}

public struct TuningResponse: WireMessage {
  public struct Peer: Hashable, Sendable {
    public var peer: String
    public var settings: [Setting]

    public init(peer: String, settings: [Setting]) { (self.peer, self.settings) = (peer, settings) }
  }

  /// The effective value of every tunable.
  public var settings: [Setting]
  /// The settings of individual peers.
  public var peers: [Peer]
  /// How many open sessions a change affected.
  public var sessions: UInt32
  /// The member that answers.
  package var nodeID: UInt64 = 0

  public init(settings: [Setting] = [], peers: [Peer] = [], sessions: UInt32 = 0) {
    (self.settings, self.peers, self.sessions) = (settings, peers, sessions)
  }

  public init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__tuning_response__unpack) {
      message throws(WireError) in
      guard message.n_peers <= TuningTable.peersLimit else {
        throw WireError(.tooLarge, "\(message.n_peers) peers; the limit is \(TuningTable.peersLimit)")
      }
      var response = Self(
        settings: try [Setting](message.settings, message.n_settings), sessions: message.sessions)
      response.nodeID = message.node_id
      for index in 0..<message.n_peers {
        let peer = message.peers[index]!.pointee
        response.peers.append(
          Peer(
            peer: try ProtoCoding.string(peer.peer, "peer"),
            settings: try [Setting](peer.settings, peer.n_settings)))
      }
      return response
    }
  }

  public func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(
      into: &buffer, Streamdiff__V1__TuningResponse(), streamdiff__v1__tuning_response__init
    ) { message, arena in
      message.n_settings = settings.count
      message.settings = arena.messages(settings, streamdiff__v1__setting__init) { $1.fill(&$0, &$2) }
      message.n_peers = peers.count
      message.peers = arena.messages(peers, streamdiff__v1__peer_tuning__init) { message, peer, arena in
        message.peer = arena.string(peer.peer)
        message.n_settings = peer.settings.count
        message.settings = arena.messages(peer.settings, streamdiff__v1__setting__init) { $1.fill(&$0, &$2) }
      }
      message.sessions = sessions
      message.node_id = nodeID
    }
  }
}
