import StreamDiffCore

/// The header and trailer sections of a server's response (gRPC over HTTP/2, "Responses").
public enum GRPCResponse {
  private static let headFields = [
    HeaderField(":status", "200"), HeaderField("content-type", GRPCContentType.value),
    HeaderField("grpc-accept-encoding", "identity"),
  ]

  /// The header section, sent before the first message.
  public static func head(_ metadata: Metadata = Metadata()) -> [HeaderField] {
    metadata.isEmpty ? headFields : headFields + metadata.fields
  }

  /// The trailer section, sent after the last message.
  public static func trailers(_ status: GRPCStatus, _ metadata: Metadata = Metadata()) -> [HeaderField] {
    metadata.isEmpty ? statusFields(status) : statusFields(status) + metadata.fields
  }

  /// The complete response when there are no messages.
  public static func trailersOnly(_ status: GRPCStatus, _ metadata: Metadata = Metadata()) -> [HeaderField] {
    headFields + statusFields(status) + metadata.fields
  }

  static func statusFields(_ status: GRPCStatus) -> [HeaderField] {
    let code = HeaderField("grpc-status", String(status.code.rawValue))
    guard !status.message.isEmpty else { return [code] }
    let reason = status.reason.map { [HeaderField(StatusReason.field, $0.text)] } ?? []
    return [code, HeaderField("grpc-message", PercentEncoding.encode(status.message))] + reason
  }
}

/// The header section of a response, as a client reads it.
public enum GRPCResponseHead: Hashable, Sendable {
  /// Messages and trailers follow.
  case head(Metadata)
  /// The call has ended: the response has trailers only, or is not gRPC.
  case ended(GRPCEnd)

  public init(_ headers: [HeaderField]) {
    let status = headers[first: ":status"] ?? ""
    if headers[first: "grpc-status"] != nil {
      self = .ended(GRPCEnd(trailers: headers))
    } else if status != "200" {
      self = .ended(GRPCEnd(httpStatus: status))
    } else if let type = headers[first: "content-type"], !GRPCContentType.isAccepted(type) {
      let reason = "the server does not speak gRPC: content-type \"\(type)\" is not application/grpc"
      self = .ended(.refused(GRPCStatus(.unknown, reason)))
    } else if let encoding = headers[first: "grpc-encoding"], encoding != "identity" {
      let reason = "grpc-encoding \(encoding) was not accepted"
      self = .ended(.answered(GRPCStatus(.internal, reason), Metadata()))
    } else {
      self = .head(Metadata(fields: headers))
    }
  }
}

/// The trailer section of a response, as a client reads it.
public struct GRPCTrailers: Hashable, Sendable {
  public var status: GRPCStatus
  public var metadata: Metadata

  public init(_ fields: [HeaderField]) {
    metadata = Metadata(fields: fields)
    guard let text = fields[first: "grpc-status"], let number = Int(text) else {
      status = GRPCStatus(.unknown, "the trailers have no grpc-status")
      return
    }
    let message = fields[first: "grpc-message"].map(PercentEncoding.decode) ?? ""
    guard let code = GRPCStatusCode(rawValue: number) else {
      status = GRPCStatus(.unknown, "grpc-status \(number): \(message)")
      return
    }
    status = GRPCStatus(code, message)
    guard code != .ok else { return }
    status.reason = fields[first: StatusReason.field].flatMap { StatusReason($0) }
    // A member that forwards the status would otherwise send the field twice.
    metadata = Metadata(fields: fields.filter { $0.name != StatusReason.field })
  }
}

/// How a call ended, as its client sees it. Only a grpc-status comes from the server. Without one, something between
/// client and server ended the call, usually a proxy, and the client does not know what the server did.
public enum GRPCEnd: Hashable, Sendable {
  /// The server sent a status.
  case answered(GRPCStatus, Metadata)
  /// The request was refused before it reached the server. A retry would be refused too.
  case refused(GRPCStatus)
  /// The outcome is unknown: the server may have processed the request.
  case lost(String)
  /// The server has not processed the request.
  case unprocessed(String)

  /// - Parameter trailers: a trailer section, or the header section of a trailers-only response.
  public init(trailers: [HeaderField]) {
    guard trailers[first: "grpc-status"] != nil else {
      self = .lost("the response ended without the server's status")
      return
    }
    let trailers = GRPCTrailers(trailers)
    self = .answered(trailers.status, trailers.metadata)
  }

  /// The stream was closed before a status arrived.
  public init(streamClosed code: HTTP2ErrorCode) {
    switch code {
    case .refusedStream: self = .unprocessed("the peer refused the call")
    case .noError: self.init(trailers: [])
    default: self = .lost("the call was reset without the server's status (\(code))")
    }
  }

  /// The response is HTTP without gRPC.
  public init(httpStatus: String) {
    let source = "HTTP status \(httpStatus) from a proxy before the server"
    switch httpStatus {
    // Temporary errors: the server is down, slow or overloaded (RFC 9110 §15.5 and §15.6, RFC 6585 §4).
    case "408", "421", "425", "429", "500", "502", "503", "504": self = .lost(source)
    default:
      self = .refused(
        GRPCStatus(GRPCStatus(httpStatus: httpStatus).code, "\(source): \(Self.advice(httpStatus))"))
    }
  }

  /// Tells the user what to do about a refusal.
  private static func advice(_ httpStatus: String) -> String {
    switch httpStatus {
    case "401", "407": "it requires credentials, and none are sent"
    case "403": "it does not admit this client"
    case "404": "it has no gRPC server under this path; it must forward all of /streamdiff.v1."
    case "413":
      "it limits the size of requests, and a push is a single request: remove that limit (nginx: client_max_body_size 0)"
    case "414", "431":
      "it limits the size of request headers: raise that limit (nginx: large_client_header_buffers)"
    default: "it does not accept gRPC here; it must forward HTTP/2 requests unchanged (nginx: grpc_pass)"
    }
  }
}

/// The encoding of `grpc-message`: printable ASCII is unchanged; `%` and all other UTF-8 bytes become `%XX`.
enum PercentEncoding {
  /// The maximum length of an encoded message, in bytes. Other implementations limit the complete header list to 8 KiB.
  static let limit = 4 << 10

  private static let digits = Array("0123456789ABCDEF".utf8)

  /// Truncates a message that would exceed `limit`, between two characters.
  static func encode(_ text: String) -> String {
    if text.utf8.count <= limit, text.utf8.allSatisfy({ $0 > 0x20 && $0 < 0x7F && $0 != UInt8(ascii: "%") }) {
      return text
    }
    var encoded: [UInt8] = []
    let last = text.unicodeScalars.indices.last
    for index in text.unicodeScalars.indices {
      let scalar = text.unicodeScalars[index]
      // A space may not be the first or last byte of a field value (RFC 9113 §8.2.1).
      let isEdge = encoded.isEmpty || index == last
      let isPlain = scalar.value > 0x20 && scalar.value < 0x7F && scalar != "%" || scalar == " " && !isEdge
      let start = encoded.count
      for byte in UTF8.encode(scalar)! {
        if isPlain {
          encoded.append(byte)
        } else {
          encoded += [UInt8(ascii: "%"), digits[Int(byte >> 4)], digits[Int(byte & 15)]]
        }
      }
      guard encoded.count <= limit else {
        encoded.removeSubrange(start...)
        while encoded.last == UInt8(ascii: " ") { encoded.removeLast() }
        break
      }
    }
    return String(decoding: encoded, as: UTF8.self)
  }

  /// Keeps malformed `%XX` sequences unchanged, as gRPC requires.
  static func decode(_ text: String) -> String {
    guard text.utf8.contains(UInt8(ascii: "%")) else { return text }
    let bytes = Array(text.utf8)
    var decoded: [UInt8] = []
    var index = 0
    while index < bytes.count {
      if bytes[index] == UInt8(ascii: "%"), index + 2 < bytes.count,
        let high = bytes[index + 1].hexDigitValue,
        let low = bytes[index + 2].hexDigitValue
      {
        decoded.append(high << 4 | low)
        index += 3
      } else {
        decoded.append(bytes[index])
        index += 1
      }
    }
    return String(decoding: decoded, as: UTF8.self)
  }
}
