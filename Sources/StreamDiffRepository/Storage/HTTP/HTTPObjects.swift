import Glibc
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
  /// The lifetime that the head had when it was last fetched; `nil` before that.
  let headLifetime: Mutex<Duration?> = Mutex(nil)
  let headDate: Mutex<HeadDate> = Mutex(HeadDate())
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
    let isHead = name == ObjectName.head
    let hasReadHead = headLifetime.withLock { $0 != nil }
    let isSentOnce = isHead && !caching.repeatsRequestForHead(hasReadHead: hasReadHead)
    var policy = RetryPolicy(isRepeatable: true)
    let response = try await send(
      request, subject: address.describe(name), expecting: { $0 == 200 || $0 == 304 && tag != nil },
      following: &policy, isOutdated: { isSentOnce })
    if isHead { note(head: response) }
    if response.status == 304 { return nil }
    guard !response.exceedsLimit else { throw address.tooLarge(name, limit: limit) }
    return StoredObject(bytes: response.body, tag: response.tag)
  }

  private func note(head response: HTTPResponse) {
    let (modified, date) = (response.time(in: .lastModified), response.time(in: .date))
    headDate.withLock { $0.read(modified: modified, date: date, now: .now) }
    guard response.status == 200 else { return }
    headLifetime.withLock { $0 = HeadCaching.lifetime(in: response.headers[.cacheControl]) }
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
        // A server may send less than the range (RFC 9110 §15.3.7).
        if download.position > part.range.lowerBound, response.hasBytes(after: download.position) { continue }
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
    if part.download.bypassesCaches { bypassCaches(&request) }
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

  /// Many caches ignore the header, but keep a copy for each query. All readers send the same query for a minute, so that
  /// a fleet costs the origin few requests.
  private func bypassCaches(_ request: inout HTTPRequest) {
    request.headers["Cache-Control"] = "no-cache"
    if address.isWeb { request.url += "?fresh=\(time(nil) / 60)" }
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

  /// - Parameter isOutdated: whether the request is not worth repeating, because its bytes have arrived meanwhile or the
  ///   next poll replaces it.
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
      var error: ObjectStoreError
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
        error.requestedDelay = response.requestedDelay(now: time(nil))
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
