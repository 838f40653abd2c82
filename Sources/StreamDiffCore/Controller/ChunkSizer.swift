/// Chooses the size of chunks: what the network carries in 50 ms, or more than 64 KiB where it carries that in 10 ms.
///
/// A message behind a chunk arrives after all of it, and a connection that breaks loses the chunk. But each chunk costs both
/// ends some work, and large ones shrink more: with 1 MiB a fast link carries a fifth more than with 64 KiB. Each size is half of
/// the next larger one, and a size stays while it takes 0.7 to 2.8 times as long, so that it does not follow every small
/// change of the rate.
///
/// If a host limits the transfer, its rate says little about the network, and small chunks would slow it further: a starved
/// host needs twice the processor time for 64 KiB as for 1 MiB. A chunk then has what the transfer moves in 200 ms.
struct ChunkSizer: Sendable {
  /// Plain bytes of the first chunks, and of all for a peer that does not answer: what waits for it takes memory.
  static let usual = 64 << 10
  /// Seconds that one chunk of up to `usual` bytes may take on the wire, and a larger one.
  private static let (wireTime, wireTimeOfLarge) = (0.05, 0.01)
  /// Seconds of the transfer that one chunk may hold while the network has room.
  private static let hostTime: Double = 0.2

  private(set) var bytes: Int?

  /// - Parameters:
  ///   - rate: bytes per second that the network takes when it is full; `nil` while unknown.
  ///   - moving: bytes per second that it takes for certain; 0 before the receiver has acknowledged anything.
  ///   - ratio: plain bytes over payload.
  ///   - hasRoom: the network has not held the sender back lately.
  /// - Returns: plain bytes of a chunk.
  mutating func update(
    full rate: Double?, moving: Double, ratio: Double, hasRoom: Bool = false, _ bounds: AdaptationBounds
  ) -> Int {
    let largest = Double(bounds.chunk.upperBound)
    var next = min(largest, Double(bytes ?? Self.usual))
    let time = hasRoom ? Self.hostTime : Self.wireTimeOfLarge
    var target = max(Double(Self.usual), moving * ratio * time)
    if let rate {
      target = min(target, rate * ratio * Self.wireTime)
    } else if next < Double(Self.usual) {
      // It was the network's choice, which is not known to have changed.
      target = next
    }
    target = min(largest, target)
    while next > 2.8 * target, next > 1 { next /= 2 }
    while next < target / 1.4, next < largest { next *= 2 }
    let chosen = bounds.clamped(chunk: Int(next))
    bytes = chosen
    return chosen
  }
}

/// Limits the size of chunks where connections end before one gets through.
///
/// A connection on which chunks were sent, and none was acknowledged, halves the limit. Once `chunksUntilGrowth`
/// chunks got through on one connection, the limit doubles.
public struct ChunkSizeBackoff: Hashable, Sendable {
  /// Minimum of the limit, in plain bytes. A smaller chunk is mostly framing and headers.
  public static let minimum = 512
  /// Chunks on one connection after which twice the size is tried: what cuts the connections does so later than that.
  public static let chunksUntilGrowth = 64

  /// Maximum plain bytes of a chunk; `nil` without a limit.
  public private(set) var limit: Int?
  /// The session's progress when the present connection began.
  private var progress: UInt64?
  /// Largest chunk on the present connection.
  private var largest = 0
  /// Bytes that got through on the present connection since the limit last changed.
  private var gotThrough = 0

  public init() {}

  /// A connection is ready for chunks.
  /// - Parameter progress: of all earlier connections, as both ends know it now.
  public mutating func begin(progress: UInt64) {
    if progress == self.progress, largest > 0 {
      limit = max(Self.minimum, min(limit ?? .max, largest) / 2)
    }
    (self.progress, largest, gotThrough) = (progress, 0, 0)
  }

  /// - Parameter bytes: of a chunk that is sent, or that the receiver waits for.
  public mutating func sends(_ bytes: Int) { largest = max(largest, bytes) }

  public mutating func gotThrough(_ bytes: Int) {
    guard let limit else { return }
    gotThrough += bytes
    guard gotThrough >= limit * Self.chunksUntilGrowth else { return }
    gotThrough = 0
    self.limit = limit * 2 < Limits.chunkBytes ? limit * 2 : nil
  }
}

extension AdaptationSettings {
  /// Lowers `chunkMax` to `limit` plain bytes, but not below `chunkMin`.
  public func limited(toChunks limit: Int?) -> AdaptationSettings {
    guard let limit, limit < chunkMax else { return self }
    var limited = self
    limited.chunkMax = max(chunkMin, limit)
    limited.chunk = min(chunk, limited.chunkMax)
    return limited
  }
}
