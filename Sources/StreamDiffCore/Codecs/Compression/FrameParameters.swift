import CZstd

/// The parameters with which zstd compresses a frame at a given level, and the memory that they need.
///
/// zstd's defaults are tuned for files. A frame here refers back 1 MiB at most, so that tables with millions of
/// entries only cost memory and time: level 12 took 52 MB per stream, and runs twice as fast with 3.5 MB, for at most
/// 2 % of the ratio.
public struct FrameParameters: Hashable, Sendable {
  public let level: Int32
  /// How far back a frame can refer, as a power of two. Doubling it costs 512 KiB on both sides, and gains 4 to 6 % on
  /// trees of similar files (botocore at levels 2 to 12), 0 to 2 % elsewhere. Level 1 and those below keep the smaller
  /// window, because every stream must be able to have them at once.
  public let windowLog: Int32
  /// The size of a block. zstd buffers two blocks and the matches of one. Chunks are rarely longer than a block.
  public let blockBytes: Int32

  /// The parameters of a level while there is enough memory.
  /// - Parameter level: clamped to `levels`; 0 counts as 3, as in zstd.
  public init(level: Int32) {
    self.init(level: level, windowLog: level == 0 || level > 1 ? 20 : 19, blockBytes: 64 << 10)
  }

  /// The smallest parameters: half the memory of level 1, and a ratio that is about 4 % lower.
  public static func least(level: Int32) -> FrameParameters {
    FrameParameters(level: level < 0 ? level : 1, windowLog: 18, blockBytes: 32 << 10)
  }

  private init(level: Int32, windowLog: Int32, blockBytes: Int32) {
    self.level = level == 0 ? 3 : min(max(level, Self.levels.lowerBound), Self.levels.upperBound)
    (self.windowLog, self.blockBytes) = (windowLog, blockBytes)
  }

  public static let levels: ClosedRange<Int32> = -7...19

  /// The sizes of zstd's tables, in powers of two; `nil` uses the defaults of the level, which are small below 4.
  /// Doubling them gains 0.5 % and takes 0.8 MB, which suits levels from 9 on. From 13 on zstd keeps positions in a
  /// binary tree, with two numbers for each.
  private var tables: (hashLog: Int32, chainLog: Int32)? {
    switch level {
    case ...3: nil
    case ...8: (17, 17)
    case ...12: (18, 18)
    default: (18, 19)
    }
  }

  /// The parameters by zstd's names. The size hint has two effects: the table sizes do not depend on the length of the
  /// prefix (zstd would take the prefix for all there is), and no table exceeds the window.
  private var values: [(ZSTD_cParameter, Int32)] {
    var values: [(ZSTD_cParameter, Int32)] = [
      (ZSTD_c_compressionLevel, level), (ZSTD_c_windowLog, windowLog),
      (ZSTD_c_experimentalParam7, .max),  // ZSTD_c_srcSizeHint
      (ZSTD_c_experimentalParam18, blockBytes),  // ZSTD_c_maxBlockSize
    ]
    if let tables {
      values += [(ZSTD_c_hashLog, tables.hashLog), (ZSTD_c_chainLog, tables.chainLog)]
    }
    return values
  }

  /// Applies the parameters to a context that has just been reset.
  func set(_ context: OpaquePointer) throws(CodecError) {
    for (parameter, value) in values {
      try Zstd.check(
        unsafe ZSTD_CCtx_setParameter(context, parameter, value), "set parameter \(parameter) to \(value)")
    }
  }

  /// The maximum size of a context that compresses with these parameters. That of the smallest parameters is the same
  /// at all levels.
  public var contextBytes: Int {
    self == .least(level: level) ? Self.leastBytes : Self.sizes[Int(level - Self.levels.lowerBound)]
  }

  public static let leastBytes = FrameParameters.least(level: 1).measuredBytes
  private static let sizes = levels.map { FrameParameters(level: $0).measuredBytes }

  private var measuredBytes: Int {
    guard let parameters = unsafe ZSTD_createCCtxParams() else {
      preconditionFailure("no memory for zstd's parameters")
    }
    defer { unsafe ZSTD_freeCCtxParams(parameters) }
    for (parameter, value) in values {
      let result = unsafe ZSTD_CCtxParams_setParameter(parameters, parameter, value)
      precondition(ZSTD_isError(result) == 0, "zstd knows no parameter \(parameter) of \(value)")
    }
    let size = unsafe ZSTD_estimateCStreamSize_usingCCtxParams(parameters)
    precondition(ZSTD_isError(size) == 0, "zstd cannot tell what level \(level) takes")
    return size
  }
}
