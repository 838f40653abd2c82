import CZstd

/// How the payload of a chunk is encoded.
public enum Codec: UInt8, Hashable, Sendable {
  case none = 0
  case zstd = 1
  case snappy = 2
}

/// The codec and level of a chunk.
public struct ChunkEncoding: Hashable, Sendable {
  public var codec: Codec
  /// zstd's compression level, −7 to 19. Other codecs ignore it.
  public var level: Int32

  public init(codec: Codec, level: Int32) { (self.codec, self.level) = (codec, level) }

  public static let plain = ChunkEncoding(codec: .none, level: 0)
  public static let snappy = ChunkEncoding(codec: .snappy, level: 0)
}

/// How a chunk's payload relates to a zstd frame, as its header states it.
public struct EncodedFrame: Hashable, Sendable {
  /// The payload starts a zstd frame; otherwise it continues the frame of the chunk before.
  public let isNewFrame: Bool
  /// How many of the plain bytes before this chunk the new frame may refer to; 0 within a frame.
  public let prefixLength: Int

  public init(isNewFrame: Bool, prefixLength: Int) {
    (self.isNewFrame, self.prefixLength) = (isNewFrame, prefixLength)
  }
}

public struct CodecError: Error, Hashable, Sendable {
  public enum Code: Hashable, Sendable {
    case outOfMemory
    /// The pool has no room for a trial at this level now.
    case noRoom
    /// The payload is damaged, or contradicts its header.
    case malformed
    /// Over `Limits.chunkBytes`, or compressed with a window over 1 MiB.
    case tooLarge
  }

  public var code: Code
  public var detail: String

  public init(_ code: Code, _ detail: String) { (self.code, self.detail) = (code, detail) }
}

/// Error handling for zstd's functions.
enum Zstd {
  /// - Returns: `result` unless it is an error code.
  @discardableResult
  static func check(_ result: Int, _ action: @autoclosure () -> String) throws(CodecError) -> Int {
    guard ZSTD_isError(result) != 0 else { return result }
    let name = unsafe String(cString: ZSTD_getErrorName(result))
    throw CodecError(code(of: result), "zstd could not \(action()): \(name)")
  }

  /// Maps the numbers of zstd_errors.h, which are stable.
  private static func code(of result: Int) -> CodecError.Code {
    switch 0 &- result {
    case 64: .outOfMemory
    case 16: .tooLarge
    default: .malformed
    }
  }
}
