import Synchronization

/// Reads without credentials if those of the container fail or are denied. The platform supplies them unasked, and the role of a
/// task need not cover a public bucket.
final class AnonymousFallback: HTTPSender {
  /// How long reads go on without asking an issuer that has failed, unless they are denied.
  private static let pause: Duration = .seconds(60)
  private static let denials: Set<Int> = [400, 401, 403]

  private let sender: any HTTPSender
  private let warn: @Sendable (String) -> Void
  private let failure: Mutex<(error: ObjectStoreError, retry: ContinuousClock.Instant)?> = Mutex(nil)
  private let prefersAnonymous: Atomic<Bool> = Atomic(false)

  init(_ sender: any HTTPSender, warn: @escaping @Sendable (String) -> Void) {
    (self.sender, self.warn) = (sender, warn)
  }

  /// Why reads have no credentials at present.
  var obstacle: ObjectStoreError? { failure.withLock { $0?.error } }

  func credentialsForRead(from cache: CredentialCache) async throws -> AWSCredentials? {
    if let retry = failure.withLock({ $0?.retry }), .now < retry { return nil }
    do {
      let credentials = try await cache.current()
      failure.withLock { $0 = nil }
      return credentials
    } catch let error as ObjectStoreError {
      let isNew = failure.withLock { exchange(&$0, with: (error, .now + Self.pause)) == nil }
      if isNew { warn("reading anonymously, because \(error.detail)") }
      return nil
    }
  }

  /// If both ways are denied, the response to the signed request counts.
  func send(_ request: HTTPRequest) async throws -> HTTPResponse {
    guard request.method == .get, request.signer != nil else {
      let response = try await sender.send(request)
      if Self.denials.contains(response.status) { failure.withLock { $0?.retry = .now } }
      return response
    }
    if prefersAnonymous.load(ordering: .relaxed) {
      if let response = try await sendAnonymously(request) { return response }
      return try await sender.send(request)
    }
    let signed = try await sender.send(request)
    return Self.denials.contains(signed.status) ? try await sendAnonymously(request) ?? signed : signed
  }

  /// - Returns: `nil` if the request is denied, or sent elsewhere.
  private func sendAnonymously(_ signed: HTTPRequest) async throws -> HTTPResponse? {
    var request = signed
    request.signer = nil
    request.headers = request.headers.filter { !$0.key.hasPrefix("x-amz-") }
    let response = try await sender.send(request)
    let isServed = !Self.denials.contains(response.status) && response.status != 301
    prefersAnonymous.store(isServed, ordering: .relaxed)
    return isServed ? response : nil
  }
}
