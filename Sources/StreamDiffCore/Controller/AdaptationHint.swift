/// Receiver to sender, at any time: what it measures of the transfer, and the settings that it requests. Zero and
/// empty fields say nothing; each hint replaces the one before.
public struct AdaptationHint: Hashable, Sendable {
  /// Plain bytes a second while it decodes.
  public var decodeBytesPerSecond: UInt64 = 0
  /// Plain bytes a second while it applies.
  public var applyBytesPerSecond: UInt64 = 0
  /// Replaces `Hello.credit` from now on.
  public var credit: UInt64 = 0
  /// Plain bytes of the smallest chunk.
  public var chunkMinimum: UInt32 = 0
  /// Plain bytes of the largest chunk.
  public var chunkMaximum: UInt32 = 0
  /// Tunables for the sender to use instead of its own.
  public var settings: [Setting] = []
  /// For a sender without a controller: plain bytes of a chunk, and a zstd level. Zero means no recommendation.
  package var recommendedChunk: UInt32 = 0
  package var recommendedLevel: Int32 = 0

  public init() {}
}

/// A tunable by its name, as the command line writes it.
public struct Setting: Hashable, Sendable {
  public var name: String
  public var value: String
  /// In a hint: the receiver has decided this by itself, so it gives way to what the sender's user has set.
  package var isSuggestion: Bool = false

  public init(name: String, value: String) { (self.name, self.value) = (name, value) }
}

/// Sender to receiver: how it sends, for the receiver's `status`.
public struct AdaptationReport: Hashable, Sendable {
  /// Plain bytes of a chunk.
  public var chunk: UInt32 = 0
  public var encoding = ChunkEncoding.plain
  /// Plain bytes that may be unacknowledged.
  public var bytesInFlight: UInt64 = 0
  /// Zero while unknown.
  public var rtt = Duration.zero
  public var minRTT = Duration.zero
  /// The fraction of packets lost, from 0 to 1.
  public var loss = 0.0
  /// Bytes a second that the network took recently.
  public var wireRate: UInt64 = 0
  /// Plain bytes a second that these were before encoding.
  public var plainRate: UInt64 = 0
  /// Bytes a second that the link carries at least; zero while unknown.
  package var linkRate: UInt64 = 0
  /// What limits the speed at present; `nil` while that is unknown.
  package var limit: SpeedLimit.Part?
  /// The settings of the two hosts that have slowed this connection.
  package var advice: Set<LinkAdvice> = []
  public var policy = ""
  public var congestion = ""
  /// Why the sender changed its settings last.
  public var reason = ""
  /// The receiver's requests that the sender rejected; empty where it follows all.
  public var rejectedSettings = ""

  public init() {}
}
