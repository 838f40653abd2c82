/// The memory that all codec contexts of a node share, and how much of it one compressor gets.
///
/// The smallest context is reserved for each of `contexts`; memory beyond that goes to whoever asks first. So level 1
/// is always possible, and higher levels while few sessions use them.
public struct CodecBudget: Hashable, Sendable {
  /// The contexts in use.
  public struct Use: Hashable, Sendable {
    public var bytes: Int
    public var contexts: Int

    public init(bytes: Int = 0, contexts: Int = 0) { (self.bytes, self.contexts) = (bytes, contexts) }
  }

  /// 64 MiB for 64 sessions, the limit of a server, with one context each. All at level 1 take 61 MiB; 10 can use
  /// level 12 beside 54 with the smallest context.
  public static let node = CodecBudget(bytes: 64 << 20, contexts: 64)

  /// Plain bytes after which a frame may end so that the next one uses a higher level that now has room. Indexing its
  /// prefix then costs a few percent of compressing them.
  public static let upgradeBytes = 4 << 20

  /// The bound for all contexts, in use or idle.
  public let bytes: Int
  /// How many contexts always get at least the smallest size.
  public let contexts: Int

  public init(bytes: Int, contexts: Int) { (self.bytes, self.contexts) = (bytes, contexts) }

  /// Chooses parameters for a compressor that requests `level`: those of that level, or of the highest lower level that
  /// there is room for (levels below 1 save nothing), or the smallest, which are always granted.
  /// - Parameter others: contexts in use by others.
  public func grant(_ level: Int32, beside others: Use) -> FrameParameters {
    let reserved = max(0, contexts - others.contexts - 1)
    let room = bytes - others.bytes - reserved * FrameParameters.leastBytes
    var parameters = FrameParameters(level: level)
    while parameters.contextBytes > room {
      guard parameters.level > 1 else { return .least(level: level) }
      parameters = FrameParameters(level: parameters.level - 1)
    }
    return parameters
  }

  /// Whether a frame should end so that the next one gets another context: a larger one, if this frame has had
  /// `upgradeBytes`, or a smaller one, if the budget is exceeded.
  public func shouldEndFrame(
    _ parameters: FrameParameters, requested level: Int32, plainBytes: Int, beside others: Use
  ) -> Bool {
    let now = grant(level, beside: others)
    return now.contextBytes > parameters.contextBytes
      ? plainBytes >= Self.upgradeBytes
      : now.contextBytes < parameters.contextBytes && others.bytes + parameters.contextBytes > bytes
  }
}
