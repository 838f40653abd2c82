import Synchronization

/// Reads a repository that a web server or a CDN publishes. It sends only GET requests, and no AWS credentials.
struct WebStore: ObjectStore {
  private let objects: HTTPObjects

  init(address: RepositoryAddress, url: String, sender: any HTTPSender, caching: HeadCaching) {
    objects = HTTPObjects(
      address: address, dialect: WebDialect(base: url, hasHeaders: sender is PrivateHeaderSender),
      sender: sender, caching: caching)
  }

  var address: RepositoryAddress { objects.address }
  var meter: StorageMeter { objects.meter }

  func get(_ name: String, limit: Int, unless tag: EntityTag?) async throws -> StoredObject? {
    try await confirmingLoss(of: name) { try await objects.get(name, limit: limit, unless: tag) }
  }

  func get(_ name: String, range: Range<Int>) async throws -> [UInt8] {
    try await confirmingLoss(of: name) { try await objects.get(name, range: range) }
  }

  func advance(_ download: Download, to end: Int) async throws {
    try await confirmingLoss(of: download.name) { try await objects.advance(download, to: end) }
  }

  /// Nothing tells a web server's 404 or 416 from a firewall's. It counts only if the same server still delivers the head.
  private func confirmingLoss<Value>(of name: String, _ read: () async throws -> Value) async throws -> Value
  {
    do { return try await read() } catch let loss as ObjectStoreError
      where [.missing, .truncated].contains(loss.code) && name != ObjectName.head
    {
      do { _ = try await objects.get(ObjectName.head, range: 0..<1) } catch let error as ObjectStoreError
        where error.code == .missing
      {
        throw ObjectStoreError(
          .intercepted,
          "\(address) has stopped serving the repository, including its head: check the server, and any firewall or proxy"
        )
      }
      throw loss
    }
  }

  func put(_ name: String, _ bytes: [UInt8], if condition: PutCondition) async throws -> EntityTag? {
    throw address.unsupportedOverHTTP("written")
  }

  func list(prefix: String, after cursor: ListingCursor?) async throws -> ListingPage {
    throw address.unsupportedOverHTTP("listed")
  }

  func delete(_ name: String) async throws { throw address.unsupportedOverHTTP("written") }
}

extension RepositoryAddress {
  package func unsupportedOverHTTP(_ action: String) -> ObjectStoreError {
    ObjectStoreError(
      .unsupported,
      "\(self) cannot be \(action) over HTTP; use the s3:// address or the directory behind it")
  }
}

private final class WebDialect: HTTPDialect {
  let authoritiesVariable = "SSL_CERT_FILE"
  private let base: String
  private let hasHeaders: Bool
  /// Some servers label every file of an unknown type as HTML. The head, which is read first, reveals that.
  private let labelsDataAsHTML = Atomic(false)

  init(base: String, hasHeaders: Bool) { (self.base, self.hasHeaders) = (base, hasHeaders) }

  func url(of name: String) -> String { "\(base)/\(PercentEncoding.encode(name, keeping: "/"))" }
  func prepare(_ request: inout HTTPRequest) { request.followsRedirects = true }
  func errorCode(in response: HTTPResponse) -> String? { nil }
  func renewCredentials(after response: HTTPResponse, to request: HTTPRequest) -> Bool { false }

  func interception(in response: HTTPResponse, to request: HTTPRequest, subject: String) -> ObjectStoreError?
  {
    guard response.isSuccess else { return nil }
    if response.isLabeledHTML, !response.isText { labelsDataAsHTML.store(true, ordering: .relaxed) }
    guard response.isMarkup || response.isLabeledHTML && !labelsDataAsHTML.load(ordering: .relaxed) else {
      return nil
    }
    return ObjectStoreError(
      .intercepted,
      "check the address: \(subject) is a web page, not a part of a repository. If the address is right, "
        + "a firewall, a captive portal or a login page has answered in the server's place")
  }

  func error(for response: HTTPResponse, to request: HTTPRequest, subject: String) -> ObjectStoreError {
    let detail = "\(subject): HTTP status \(response.status)"
    let remedy =
      hasHeaders
      ? "check --header-file, whose headers follow no redirect to another scheme, host or port"
      : "if the server is private, give its header with --header-file"
    switch response.status {
    case 404, 410: return ObjectStoreError(.missing, "\(subject) does not exist")
    case 403:
      // A CDN passes on the errors of S3, which denies a missing object to those who may not list it.
      let fault = S3Fault(xml: response.body)
      if let advice = fault?.adviceIfWithheld {
        return ObjectStoreError(.unavailable, "\(detail); \(advice)")
      }
      guard fault != nil else {
        return ObjectStoreError(.unavailable, "\(detail); the object is not public: \(remedy)")
      }
      return ObjectStoreError(
        .denied, "\(detail); the object is missing or not public: \(remedy)", mayBeMissing: true)
    case 401: return ObjectStoreError(.denied, "\(detail); \(remedy)")
    case 407:
      return ObjectStoreError(.denied, "\(detail); the proxy's address needs a user name and password")
    default:
      let isTransient = RetryPolicy.setback(status: response.status, code: nil) != nil
      return ObjectStoreError(isTransient ? .transient : .failed, detail)
    }
  }
}
