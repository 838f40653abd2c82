import StreamDiffCore
import Synchronization

/// What differs between S3, STS and a plain web server.
protocol HTTPDialect: Sendable {
  func url(of name: String) -> String
  /// Adds what every request to this server needs.
  func prepare(_ request: inout HTTPRequest) async throws
  /// Recognizes a response that the server cannot have sent, such as the page of a firewall or a captive portal.
  /// - Returns: the error to report, or `nil` if the response may be the server's own.
  func interception(in response: HTTPResponse, to request: HTTPRequest, subject: String) -> ObjectStoreError?
  /// The server's own name for an error.
  func errorCode(in response: HTTPResponse) -> String?
  /// Looks for newer credentials after a refusal.
  /// - Returns: whether the request is worth sending again.
  func renewCredentials(after response: HTTPResponse, to request: HTTPRequest) async throws -> Bool
  /// Explains a final response that is not the expected one.
  func error(for response: HTTPResponse, to request: HTTPRequest, subject: String) -> ObjectStoreError
  /// The variable that names other certificate authorities.
  var authoritiesVariable: String { get }
}

/// Reads objects over HTTP, and repeats requests as `RetryPolicy` allows.
final class HTTPObjects: Sendable {
  let address: RepositoryAddress
  let meter = StorageMeter()
  let caching: HeadCaching
  /// Whether the head had a lifetime when it was last fetched.
  let isHeadCacheable: Mutex<Bool> = Mutex(false)
  private let dialect: any HTTPDialect
  private let sender: any HTTPSender
  private let hasResponded = Atomic(false)

  init(
    address: RepositoryAddress, dialect: any HTTPDialect, sender: any HTTPSender,
    caching: HeadCaching = HeadCaching()
  ) {
    self.caching = caching
    (self.address, self.dialect, self.sender) = (address, dialect, sender)
  }

  func get(_ name: String, limit: Int, unless tag: EntityTag?) async throws -> StoredObject? {
    var request = try request(.get, name)
    request.responseLimit = limit
    request.headers["If-None-Match"] = tag?.text
    let response = try await send(request, subject: address.describe(name)) {
      $0 == 200 || $0 == 304 && tag != nil
    }
    if response.status == 304 { return nil }
    if name == ObjectName.head {
      isHeadCacheable.withLock { $0 = response.headers[.cacheControl]?.hasPrefix("max-age=") == true }
    }
    guard !response.exceedsLimit else { throw address.tooLarge(name, limit: limit) }
    return StoredObject(bytes: response.body, tag: response.tag)
  }

  func get(_ name: String, range: Range<Int>) async throws -> [UInt8] {
    if range.isEmpty { return [] }
    let download = Download(name, range: range)
    try await advance(download, to: range.upperBound)
    return download.bytes
  }

  /// Asks for the rest for as long as each response brings more. An object never changes, so it needs no `If-Range`.
  func advance(_ download: Download, to end: Int) async throws {
    while true {
      let part = RangeRequest(for: download, upTo: end)
      do {
        let response = try await send(part)
        if part.isServed { return }
        guard response.isCloseDelimited, part.hasProgressed else {
          // The caller's check reports an object that is too short.
          if part.header == nil { return }
          throw address.truncated(download.name, range: download.range)
        }
      } catch let error as ObjectStoreError where error.code == .transient {
        if part.isServed { return }
        guard part.hasProgressed else { throw part.explain(error) }
      }
      try await Task.sleep(for: StorageLimits.continuationPause)
    }
  }

  private func send(_ part: RangeRequest) async throws -> HTTPResponse {
    let name = part.download.name
    let subject = address.describe(name)
    var request = try request(.get, name)
    // A server may ignore the header, and send the object from its start.
    request.responseLimit = part.range.upperBound
    request.headers["Range"] = part.header
    request.consume = { [self, request] response in
      guard interception(in: response, to: request, subject: subject) == nil, part.take(response) else {
        return false
      }
      hasResponded.store(true, ordering: .relaxed)
      meter.countRead(of: response.body.count)
      return true
    }
    var policy = RetryPolicy(isRepeatable: true)
    let response = try await send(
      request, subject: subject, expecting: part.statuses.contains, following: &policy,
      isOutdated: { part.hasProgressed || part.isServed })
    guard response.status != 416 else { throw address.truncated(name, range: part.download.range) }
    if part.header == nil, response.exceedsLimit { throw address.tooLarge(name, limit: part.range.count) }
    guard part.take(response) else {
      throw ObjectStoreError(.failed, "\(subject): the server sent another range than requested")
    }
    return response
  }

  /// Only the start of a body can reveal a web page.
  private func interception(in response: HTTPResponse, to request: HTTPRequest, subject: String)
    -> ObjectStoreError?
  {
    response.consumedBytes > 0 ? nil : dialect.interception(in: response, to: request, subject: subject)
  }

  func request(_ method: HTTPRequest.Method, _ name: String) throws(ObjectStoreError) -> HTTPRequest {
    try address.validate(name)
    var request = HTTPRequest(method: method, url: dialect.url(of: name))
    if method == .get { request.headers["Cache-Control"] = caching.requestHeader(for: name) }
    return request
  }

  /// Sends a request until its status is an expected one, or the policy gives up.
  /// - Parameter subject: what the request is about, for error messages.
  func send(_ request: HTTPRequest, subject: String, expecting: (Int) -> Bool) async throws -> HTTPResponse {
    var policy = RetryPolicy(isRepeatable: request.isRepeatable)
    do {
      return try await send(request, subject: subject, expecting: expecting, following: &policy)
    } catch let error as ObjectStoreError where policy.mayHaveApplied {
      throw ObjectStoreError(.outcomeUnknown, "\(error.detail); the write may have taken effect")
    }
  }

  /// - Parameter isOutdated: whether the request asks for bytes that have arrived meanwhile. It is then not repeated.
  private func send(
    _ request: HTTPRequest, subject: String, expecting: (Int) -> Bool, following policy: inout RetryPolicy,
    isOutdated: () -> Bool = { false }
  ) async throws -> HTTPResponse {
    var random = SystemRandomNumberGenerator()
    var mayRenew = true
    while true {
      try Task.checkCancellation()
      var attempt = request
      attempt.meter = meter
      try await dialect.prepare(&attempt)
      let delay: Duration?
      let error: ObjectStoreError
      switch try await sendOnce(attempt) {
      case .success(let response):
        if let interception = interception(in: response, to: attempt, subject: subject) {
          (error, delay) = (interception, policy.delayAfterForeignReply(using: &random))
          break
        }
        if expecting(response.status) { return response }
        if mayRenew, try await dialect.renewCredentials(after: response, to: attempt) {
          mayRenew = false
          continue
        }
        error = dialect.error(for: response, to: attempt, subject: subject)
        let code = dialect.errorCode(in: response)
        delay = error.isFull ? nil : policy.delay(after: response, code: code, using: &random)
      case .failure(let failure):
        delay = policy.delay(
          after: failure, hasResponded: hasResponded.load(ordering: .relaxed), using: &random)
        error = explain(failure, of: attempt, subject: subject)
      }
      guard let delay, !isOutdated() else { throw error }
      try await Task.sleep(for: delay)
    }
  }

  private func sendOnce(_ request: HTTPRequest) async throws -> Result<HTTPResponse, HTTPFailure> {
    do {
      let response = try await sender.send(request)
      hasResponded.store(true, ordering: .relaxed)
      meter.countRequest(read: response.body.count, written: request.body.count)
      return .success(response)
    } catch let failure as HTTPFailure {
      if failure.wasSent { meter.countRequest(written: request.body.count) }
      return .failure(failure)
    }
  }

  private func explain(_ failure: HTTPFailure, of request: HTTPRequest, subject: String) -> ObjectStoreError {
    var detail = "\(subject): \(failure.detail)"
    if failure.isInHandshake, request.url.hasPrefix("https://") {
      let server = request.url.dropFirst("https://".count).prefix { $0 != "/" }
      detail +=
        "; the TLS handshake with https://\(server) failed: if that server has no TLS, use http://\(server)"
    }
    return switch failure.cause {
    case .network, .timeout: ObjectStoreError(.transient, detail)
    case .permanent: ObjectStoreError(.failed, detail)
    case .certificate:
      ObjectStoreError(.denied, "\(detail); \(dialect.authoritiesVariable) names the certificates to trust")
    }
  }
}
