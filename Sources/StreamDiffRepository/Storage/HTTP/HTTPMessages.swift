import StreamDiffCore

package struct HTTPRequest: Sendable {
  package enum Method: String {
    case get = "GET"
    case put = "PUT"
    case post = "POST"
    case delete = "DELETE"
  }

  package var method = Method.get
  /// Percent-encoded, with its query in the order that a signature needs.
  package var url: String
  package var headers: [String: String] = [:]
  package var body: [UInt8] = []
  /// The SHA-256 of `body` in hexadecimal, if the caller knows it.
  var bodyDigest: String?
  /// The transfer stops when the body of a successful response exceeds this many bytes.
  package var responseLimit = StorageLimits.errorBodyBytes
  /// Whether a second delivery is harmless. A conditional put would fail its own condition.
  var isRepeatable = true
  package var followsRedirects = false
  /// Signs the request with AWS Signature Version 4.
  package var signer: (credentials: AWSCredentials, region: String)?
  /// For an agent beside this machine: the request uses no proxy, and takes at most this long.
  package var agentTimeout: Duration?
  /// The URL of the proxy, which may hold a password; `nil` for a direct connection.
  package var proxy: String?
  /// Counts the bytes of the response as they arrive.
  var meter: StorageMeter?
  /// Is offered a successful response while its body arrives. If it returns `true`, the sender drops that part of the body.
  package var consume: (@Sendable (HTTPResponse) -> Bool)?
}

package struct HTTPResponse: Sendable {
  /// The only headers that are kept.
  package enum Header: String, CaseIterable {
    case etag
    case date
    case lastModified = "last-modified"
    case cacheControl = "cache-control"
    case contentRange = "content-range"
    case contentType = "content-type"
    case retryAfter = "retry-after"
    case bucketRegion = "x-amz-bucket-region"
    case requestID = "x-amz-request-id"
    /// An absolute URL, also if the server has sent a relative one.
    case location
  }

  var status: Int
  var headers: [Header: String] = [:]
  package var body: [UInt8] = []
  /// Whether the body went on beyond the request's limit.
  package var exceedsLimit = false
  /// The bytes before `body`, which `HTTPRequest.consume` has taken.
  var consumedBytes = 0
  /// Whether only the end of the connection ends the body, so that a cut looks like success (RFC 9112 §6.3).
  package var isCloseDelimited = false

  package init(status: Int, headers: [Header: String] = [:], body: [UInt8] = [], exceedsLimit: Bool = false) {
    (self.status, self.headers, self.body, self.exceedsLimit) = (status, headers, body, exceedsLimit)
  }

  var isSuccess: Bool { (200..<300).contains(status) }

  /// The delay that `Retry-After` asks for, in seconds or as a date (RFC 9110 §10.2.3). A date counts from the server's
  /// clock, if the response shows that.
  /// - Parameter now: in Unix seconds.
  package func requestedDelay(now: Int) -> Duration {
    guard let text = headers[.retryAfter], !text.isEmpty else { return .zero }
    if text.utf8.allSatisfy({ 0x30...0x39 ~= $0 }) { return .seconds(UInt32(text) ?? .max) }
    guard let end = time(in: .retryAfter) else { return .zero }
    return .seconds(max(0, end - (time(in: .date) ?? now)))
  }

  /// Whether the object goes on after the range that this response has.
  func hasBytes(after position: Int) -> Bool {
    guard let total = headers[.contentRange]?.split(separator: "/").last else { return false }
    return total == "*" || Int(total) ?? 0 > position
  }

  /// A tag goes back into a header, so one that is long or not plain text is dropped.
  var tag: EntityTag? {
    headers[.etag].flatMap { $0.isVisibleASCII && $0.utf8.count <= 256 ? EntityTag($0) : nil }
  }
}

/// The signs of a web page. Objects are binary, but a short range of one may look like anything.
extension HTTPResponse {
  /// Whether the body is a range of the object. rclone sends one with status 200.
  var isPartial: Bool { status == 206 || headers[.contentRange] != nil }

  var isLabeledHTML: Bool { headers[.contentType]?.lowercased().hasPrefix("text/html") == true }

  /// Whether the start of the body is free of control characters.
  var isText: Bool { body.prefix(512).allSatisfy { $0 >= 0x20 || $0.isASCIISpace } }

  /// Whether the body starts like an HTML or XML document.
  var isMarkup: Bool {
    let start = body.withoutByteOrderMark.drop(while: \.isASCIISpace)
    return !isPartial && isText && start.first == UInt8(ascii: "<") && start.count >= 12
      && start.prefix(12).allSatisfy { $0 < 0x7f }
  }
}

/// A request that ended without a complete response.
package struct HTTPFailure: Error, Equatable {
  package enum Cause {
    /// The name did not resolve, or the connection failed or broke.
    case network
    case timeout
    /// The server's certificate is not trusted, or the authorities cannot be read.
    case certificate
    /// Another attempt would fail in the same way.
    case permanent
  }

  var cause: Cause
  /// Whether the server may have received the request.
  var wasSent: Bool
  var detail: String
  var isInHandshake = false

  package init(cause: Cause, wasSent: Bool, detail: String, isInHandshake: Bool = false) {
    (self.cause, self.wasSent, self.detail, self.isInHandshake) = (cause, wasSent, detail, isInHandshake)
  }
}

/// Delivers one request once.
package protocol HTTPSender: Sendable {
  /// - Throws: `HTTPFailure` or `CancellationError`.
  func send(_ request: HTTPRequest) async throws -> HTTPResponse
}

extension String {
  /// Whether the text is not empty and is safe as the value of a header.
  var isVisibleASCII: Bool { !isEmpty && utf8.allSatisfy { (0x21...0x7e).contains($0) } }
}
