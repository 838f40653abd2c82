public import NIOCore

/// An event on a connection. Events are in order; `streamClosed` is the last one of a stream.
public enum HTTP2Event: Sendable {
  /// For a server, a request. For a client, the header section of the final response (interim 1xx ones are skipped).
  case headers(StreamID, [HeaderField])
  /// A header or trailer section of `bytes`, over `HTTP2Settings.headerListBytes`. Its other fields were dropped. The
  /// receiver of this event ends the stream.
  case headersTooLong(StreamID, contentType: String?, bytes: Int)
  /// Payload. Call `HTTP2Session.consumed` to return its flow-control credit.
  case data(StreamID, ByteBuffer)
  /// The peer's trailer section; `remoteEnded` follows.
  case trailers(StreamID, [HeaderField])
  /// The peer sends no more on the stream (END_STREAM).
  case remoteEnded(StreamID)
  /// The stream's queue was full and has room again.
  case writable(StreamID)
  case streamClosed(StreamID, HTTP2ErrorCode)
  /// The peer's SETTINGS; the first one opens the connection.
  case settings
  case pingAcknowledged(UInt64)
  /// The peer accepts no streams above `lastStream`; those up to it continue.
  case goAway(lastStream: StreamID, HTTP2ErrorCode, debug: String)
  /// The peer violated the protocol. GOAWAY is queued; the session ends once the remaining output is sent.
  case failed(HTTP2ErrorCode, String)
}

/// Bytes to write to the socket, in order.
public struct HTTP2Output: Sendable {
  public var buffers: [ByteBuffer]
  public var byteCount: Int
  /// Whether the limit ended this output: call `takeOutput` again.
  public var hasMore: Bool
}

/// An HTTP/2 stream (RFC 9113 §5.1.1): odd when the client opened it; 0 is the connection itself.
public struct StreamID: Hashable, Comparable, Sendable, CustomStringConvertible {
  public let rawValue: Int32

  public init(_ rawValue: Int32) { self.rawValue = rawValue }

  public static func < (lhs: Self, rhs: Self) -> Bool { lhs.rawValue < rhs.rawValue }

  public var description: String { "stream \(rawValue)" }
}

/// Why a stream or a connection ended (RFC 9113 §7). Unknown codes are kept as they are.
public struct HTTP2ErrorCode: RawRepresentable, Hashable, Sendable, CustomStringConvertible {
  public let rawValue: UInt32

  public init(rawValue: UInt32) { self.rawValue = rawValue }

  public static let noError = Self(rawValue: 0x0)
  public static let protocolError = Self(rawValue: 0x1)
  public static let internalError = Self(rawValue: 0x2)
  public static let streamClosed = Self(rawValue: 0x5)
  /// The stream was not processed: the request may be sent again (RFC 9113 §8.7).
  public static let refusedStream = Self(rawValue: 0x7)
  public static let cancel = Self(rawValue: 0x8)
  public static let enhanceYourCalm = Self(rawValue: 0xb)

  private static let names = [
    "NO_ERROR", "PROTOCOL_ERROR", "INTERNAL_ERROR", "FLOW_CONTROL_ERROR", "SETTINGS_TIMEOUT",
    "STREAM_CLOSED", "FRAME_SIZE_ERROR", "REFUSED_STREAM", "CANCEL", "COMPRESSION_ERROR",
    "CONNECT_ERROR", "ENHANCE_YOUR_CALM", "INADEQUATE_SECURITY", "HTTP_1_1_REQUIRED",
  ]

  public var description: String {
    rawValue < UInt32(Self.names.count) ? Self.names[Int(rawValue)] : "error \(rawValue)"
  }
}

/// Frames of a peer that cost work without progress, and the frames of ours that explain them. The caller, who knows
/// the time, decides when they are too many (RFC 9113 §10.5).
public struct FrameCounts: Hashable, Sendable {
  /// RST_STREAM: each undoes a request that we had begun to serve.
  public var resets = 0
  /// SETTINGS, PING, PRIORITY, WINDOW_UPDATE, and DATA without a byte or an end.
  public var idle = 0
  /// DATA frames that we sent. An honest peer responds to each with up to two WINDOW_UPDATE frames.
  public var sentData = 0

  public init() {}
}
