package struct HTTPRequest: Sendable {
  package enum Method: String {
    case get = "GET"
    case put = "PUT"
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
  /// Counts the bytes of the response as they arrive.
  var meter: StorageMeter?
}

package struct HTTPResponse: Sendable {
  /// The only headers that are kept.
  package enum Header: String, CaseIterable {
    case etag
    case contentRange = "content-range"
    case retryAfter = "retry-after"
    case bucketRegion = "x-amz-bucket-region"
  }

  var status: Int
  var headers: [Header: String] = [:]
  package var body: [UInt8] = []
  /// Whether the body went on beyond the request's limit.
  package var exceedsLimit = false

  package init(status: Int, headers: [Header: String] = [:], body: [UInt8] = [], exceedsLimit: Bool = false) {
    (self.status, self.headers, self.body, self.exceedsLimit) = (status, headers, body, exceedsLimit)
  }

  var isSuccess: Bool { (200..<300).contains(status) }

  /// A tag goes back into a header, so one that is long or not plain text is dropped.
  var tag: EntityTag? {
    headers[.etag].flatMap { $0.isVisibleASCII && $0.utf8.count <= 256 ? EntityTag($0) : nil }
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
