/// Reads a repository that a web server or a CDN publishes. It sends only GET requests, without credentials.
struct WebStore: ObjectStore {
  private let objects: HTTPObjects

  init(address: RepositoryAddress, url: String, sender: any HTTPSender) {
    objects = HTTPObjects(address: address, dialect: WebDialect(base: url), sender: sender)
  }

  var address: RepositoryAddress { objects.address }
  var meter: StorageMeter { objects.meter }

  func get(_ name: String, limit: Int, unless tag: EntityTag?) async throws -> StoredObject? {
    try await objects.get(name, limit: limit, unless: tag)
  }

  func get(_ name: String, range: Range<Int>) async throws -> [UInt8] {
    try await objects.get(name, range: range)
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

private struct WebDialect: HTTPDialect {
  let base: String
  let authoritiesVariable = "SSL_CERT_FILE"

  func url(of name: String) -> String { "\(base)/\(PercentEncoding.encode(name, keeping: "/"))" }
  func prepare(_ request: inout HTTPRequest) { request.followsRedirects = true }
  func errorCode(in response: HTTPResponse) -> String? { nil }
  func renewCredentials(after response: HTTPResponse, to request: HTTPRequest) -> Bool { false }

  func error(for response: HTTPResponse, to request: HTTPRequest, subject: String) -> ObjectStoreError {
    let detail = "\(subject): HTTP status \(response.status)"
    switch response.status {
    case 404, 410: return ObjectStoreError(.missing, "\(subject) does not exist")
    case 403:
      return ObjectStoreError(.denied, "\(detail); the object is missing or not public", mayBeMissing: true)
    case 401: return ObjectStoreError(.denied, "\(detail); the server must allow reads without a password")
    case 407:
      return ObjectStoreError(.denied, "\(detail); the proxy's address needs a user name and password")
    default:
      let isTransient = RetryPolicy.setback(status: response.status, code: nil) != nil
      return ObjectStoreError(isTransient ? .transient : .failed, detail)
    }
  }
}
