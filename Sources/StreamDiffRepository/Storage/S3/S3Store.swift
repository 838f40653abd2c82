import StreamDiffCore

/// Keeps a repository under a prefix of an S3 bucket.
struct S3Store: ObjectStore {
  private let dialect: S3Dialect
  private let objects: HTTPObjects

  init(address: RepositoryAddress, dialect: S3Dialect, sender: any HTTPSender) {
    self.dialect = dialect
    objects = HTTPObjects(address: address, dialect: dialect, sender: sender)
  }

  var address: RepositoryAddress { objects.address }
  var endpoint: String? { dialect.customEndpoint }
  var meter: StorageMeter { objects.meter }

  func get(_ name: String, limit: Int, unless tag: EntityTag?) async throws -> StoredObject? {
    try await objects.get(name, limit: limit, unless: tag)
  }

  func get(_ name: String, range: Range<Int>) async throws -> [UInt8] {
    try await objects.get(name, range: range)
  }

  func put(_ name: String, _ bytes: [UInt8], if condition: PutCondition) async throws -> EntityTag? {
    var request = try objects.request(.put, name)
    request.body = bytes
    // This saves a pass over the bytes, and makes the server check them against their name.
    request.bodyDigest = ObjectName.digest(in: name)
    request.isRepeatable = condition == .none
    request.headers["Content-Type"] = "application/octet-stream"
    // S3 stores this header, and sends it to the caches that read the object.
    request.headers["Cache-Control"] = ObjectName.isMutable(name) ? "no-cache" : "max-age=31536000, immutable"
    switch condition {
    case .none: break
    case .absent: request.headers["If-None-Match"] = "*"
    // A proxy that compresses weakens the tag, and S3 compares only strong ones.
    case .matching(let tag):
      request.headers["If-Match"] = String(tag.text.dropFirst(tag.text.hasPrefix("W/") ? 2 : 0))
    }
    return try await objects.send(request, subject: address.describe(name)) { (200..<300).contains($0) }.tag
  }

  func list(prefix: String, after cursor: ListingCursor?) async throws -> ListingPage {
    var request = HTTPRequest(url: dialect.listingURL(prefix: prefix, after: cursor))
    request.responseLimit = StorageLimits.listingPageBytes
    let response = try await objects.send(request, subject: address.description) { $0 == 200 }
    guard !response.exceedsLimit, let page = ListingPage(xml: response.body, keyPrefix: dialect.keyPrefix)
    else {
      throw ObjectStoreError(
        .failed,
        "\(address): the server's listing is malformed or too large; is \(dialect.endpoint) an S3 server?")
    }
    return page
  }

  func delete(_ name: String) async throws {
    do {
      _ = try await objects.send(objects.request(.delete, name), subject: address.describe(name)) {
        (200..<300).contains($0)
      }
    } catch let error as ObjectStoreError where error.code == .missing {
      return
    }
  }
}
