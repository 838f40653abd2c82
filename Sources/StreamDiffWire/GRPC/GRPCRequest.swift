/// The header section of a gRPC request (gRPC over HTTP/2, "Requests").
public struct GRPCRequestHead: Hashable, Sendable {
  /// `/package.Service/Method`.
  public var path: String
  public var authority: String
  public var scheme: String
  public var timeout: Duration?
  public var metadata: Metadata

  public init(
    path: String, authority: String, scheme: String = "http", timeout: Duration? = nil,
    metadata: Metadata = Metadata()
  ) {
    self.path = path
    self.authority = authority
    self.scheme = scheme
    self.timeout = timeout
    self.metadata = metadata
  }

  /// Reads a request's header section. `te: trailers` is not required: proxies drop it, and nothing here needs it.
  ///
  /// - Throws: the response to send instead of starting a call.
  public init(_ headers: [HeaderField]) throws(GRPCRejection) {
    var (method, contentType, encoding, timeout) = ("", "", "identity", String?.none)
    self.init(path: "", authority: "", scheme: "")
    for field in headers {
      // The length comes first, because comparing unequal strings is slow.
      switch (field.name.utf8.count, field.name) {
      case (5, ":path"): path = field.value
      case (7, ":method"): method = field.value
      case (7, ":scheme"): scheme = field.value
      case (10, ":authority"): authority = field.value
      case (12, "content-type"): contentType = field.value
      case (12, "grpc-timeout"): timeout = field.value
      case (13, "grpc-encoding"): encoding = field.value
      default: break
      }
    }
    guard method == "POST" else { throw .http(status: 405, "\(method) is not POST") }
    guard GRPCContentType.isAccepted(contentType) else {
      throw .http(status: 415, "content-type \"\(contentType)\" is not application/grpc")
    }
    guard encoding == "identity" else {
      throw .grpc(GRPCStatus(.unimplemented, "grpc-encoding \(encoding): only identity is supported"))
    }
    if let timeout {
      guard let parsed = GRPCTimeout.parse(timeout) else {
        throw .grpc(GRPCStatus(.internal, "grpc-timeout \"\(timeout)\" is malformed"))
      }
      self.timeout = parsed
    }
    metadata = Metadata(fields: headers)
  }

  /// The header section of a client's request.
  public var fields: [HeaderField] {
    var fields = [
      HeaderField(":method", "POST"), HeaderField(":scheme", scheme), HeaderField(":path", path),
      HeaderField(":authority", authority), HeaderField("te", "trailers"),
      HeaderField("content-type", GRPCContentType.value),
    ]
    if let timeout { fields.append(HeaderField("grpc-timeout", GRPCTimeout.format(timeout))) }
    fields += metadata.fields
    return fields
  }
}

/// The complete response to a request that does not start a call (`endStream: true`).
public enum GRPCRejection: Error, Hashable, Sendable {
  /// A plain HTTP response, since the request is not gRPC.
  case http(status: Int, String)
  case grpc(GRPCStatus)

  /// Rejects a request whose header fields exceed a limit. Only its content type is known.
  public init(contentType: String?, headersTooLong reason: String) {
    self =
      GRPCContentType.isAccepted(contentType ?? "")
      ? .grpc(GRPCStatus(.resourceExhausted, reason)) : .http(status: 431, reason)
  }

  public var fields: [HeaderField] {
    switch self {
    case .http(let status, let detail):
      var fields = [HeaderField(":status", String(status))]
      if status == 405 { fields.append(HeaderField("allow", "POST")) }
      return fields
        + GRPCResponse.statusFields(GRPCStatus(GRPCStatus(httpStatus: String(status)).code, detail))
    case .grpc(let status): return GRPCResponse.trailersOnly(status)
    }
  }
}

enum GRPCContentType {
  static let value = "application/grpc"

  /// Accepts `application/grpc`, also with a suffix such as `+proto` or with parameters. `application/grpc-web` is
  /// another protocol.
  static func isAccepted(_ type: String) -> Bool {
    guard type.utf8.count > value.utf8.count else { return type == value }
    return type.hasPrefix(value)
      && (type.utf8.dropFirst(value.utf8.count).first.map { "+;".utf8.contains($0) } ?? false)
  }
}

/// The format of `grpc-timeout`: one to eight digits and a unit, H M S m u or n.
public enum GRPCTimeout {
  private static let units: [(symbol: Character, nanoseconds: Int64)] = [
    ("n", 1), ("u", 1_000), ("m", 1_000_000), ("S", 1_000_000_000), ("M", 60_000_000_000),
    ("H", 3_600_000_000_000),
  ]

  /// - Returns: `nil` when `text` is malformed.
  public static func parse(_ text: String) -> Duration? {
    let digits = text.dropLast()
    guard (1...8).contains(digits.utf8.count), digits.utf8.allSatisfy({ (0x30...0x39).contains($0) }),
      let count = Int64(digits), let unit = units.first(where: { $0.symbol == text.last })
    else { return nil }
    return .nanoseconds(unit.nanoseconds) * count
  }

  /// Uses the smallest unit in which `timeout` has at most eight digits, and rounds up. Clamps to the range from 1n to
  /// 99999999H.
  public static func format(_ timeout: Duration) -> String {
    for unit in units {
      // Checking the seconds first keeps all products within 64 bits.
      let (seconds, attoseconds) = timeout.components
      guard seconds < 100_000_000 * 3_600 else { break }
      if unit.nanoseconds < 1_000_000_000, seconds >= 100_000_000 { continue }
      let count =
        unit.nanoseconds < 1_000_000_000
        ? seconds * (1_000_000_000 / unit.nanoseconds)
          + roundedUp(attoseconds, unit.nanoseconds * 1_000_000_000)
        : roundedUp(seconds + (attoseconds > 0 ? 1 : 0), unit.nanoseconds / 1_000_000_000)
      if count < 1 { return "1n" }
      if count < 100_000_000 { return "\(count)\(unit.symbol)" }
    }
    return "99999999H"
  }

  private static func roundedUp(_ value: Int64, _ unit: Int64) -> Int64 {
    value > 0 ? (value + unit - 1) / unit : 0
  }
}
