import StreamDiffCore
import Synchronization

/// Keeps a repository under a prefix of an S3 bucket.
///
/// A bucket with Object Lock keeps what a prune deletes, and so needs a lifecycle rule that expires noncurrent objects.
final class S3Store: ObjectStore {
  /// How the server wants a tag in `If-Match`. Ceph RGW and DigitalOcean Spaces send quotes, but match only without them.
  private enum TagForm: CaseIterable {
    case asSent, unquoted
  }

  private let dialect: S3Dialect
  private let objects: HTTPObjects
  private let warn: @Sendable (String) -> Void
  /// `nil` until the server has refused a true condition.
  private let tagForm = Mutex<TagForm?>(nil)

  init(
    address: RepositoryAddress, dialect: S3Dialect, sender: any HTTPSender, caching: HeadCaching,
    warn: @escaping @Sendable (String) -> Void
  ) {
    self.warn = warn
    self.dialect = dialect
    objects = HTTPObjects(address: address, dialect: dialect, sender: sender, caching: caching)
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

  func advance(_ download: Download, to end: Int) async throws {
    try await objects.advance(download, to: end)
  }

  func put(_ name: String, _ bytes: [UInt8], if condition: PutCondition) async throws -> EntityTag? {
    if name == ObjectName.head { warnOfLostLifetime() }
    let known = tagForm.withLock { $0 }
    do {
      return try await put(name, bytes, if: condition, as: known ?? .asSent)
    } catch let error as ObjectStoreError where error.code == .preconditionFailed && known == nil {
      // If the object still has the tag, no other writer is to blame.
      guard case .matching(let tag) = condition, try await self.tag(of: name)?.unquoted == tag.unquoted else {
        throw error
      }
    }
    let form = try await probeTagForm()
    tagForm.withLock { $0 = form }
    return try await put(name, bytes, if: condition, as: form)
  }

  private func put(_ name: String, _ bytes: [UInt8], if condition: PutCondition, as form: TagForm)
    async throws
    -> EntityTag?
  {
    var request = try objects.request(.put, name)
    request.body = bytes
    // This saves a pass over the bytes, and makes the server check them against their name.
    request.bodyDigest = ObjectName.digest(in: name)
    request.addChecksum()
    request.isRepeatable = condition == .none
    request.headers["Content-Type"] = "application/octet-stream"
    let lifetime = objects.headLifetime.withLock { $0 } ?? .zero
    request.headers["Cache-Control"] = objects.caching.storedHeader(for: name, present: lifetime)
    switch condition {
    case .none: break
    case .absent: request.headers["If-None-Match"] = "*"
    case .matching(let tag): request.headers["If-Match"] = form == .asSent ? tag.strong : tag.unquoted
    }
    let response = try await objects.send(request, subject: address.describe(name)) {
      (200..<300).contains($0)
    }
    if name == ObjectName.head {
      objects.headDate.withLock { $0.wrote(date: response.time(in: .date), now: .now) }
    }
    return response.tag
  }

  func waitForLaterHeadDate() async throws {
    guard let time = objects.headDate.withLock(\.passedAt), time > .now else { return }
    try await Task.sleep(until: time)
  }

  private func warnOfLostLifetime() {
    guard objects.caching.lifetime == .zero else { return }
    let lost = objects.headLifetime.withLock { exchange(&$0, with: .zero) }
    guard let lost, lost > .zero else { return }
    warn(
      "warning: this command stores the head of \(address) with no-cache, so every poll will reach the bucket: "
        + "use the verbs, or give --head-max-age 5s")
  }

  /// Reads only the start of the object.
  /// - Returns: `nil` if the object is missing.
  private func tag(of name: String) async throws -> EntityTag? {
    do {
      return try await objects.send(objects.request(.get, name), subject: address.describe(name)) {
        $0 == 200
      }.tag
    } catch let error as ObjectStoreError where error.code == .missing {
      return nil
    }
  }

  /// Finds the form in which a true condition holds and a false one fails. Merely dropping the quotes would be unsafe,
  /// since a server may ignore a header that it takes for malformed.
  private func probeTagForm() async throws -> TagForm {
    for form in TagForm.allCases {
      let probe = ConditionProbe(store: self) { bytes, condition in
        _ = try await self.put(ObjectName.probe, bytes, if: condition, as: form)
      }
      try await probe.prepare()
      if try await probe.acceptsTrueMatch(), try await probe.refuses(ConditionProbe.falseMatch) {
        return form
      }
    }
    throw ObjectStoreError(
      .unsupported,
      "\(address) refuses a conditional write although its condition holds, so writers cannot exclude each other. "
        + "If only one backup, push or prune ever runs at a time, pass --single-writer to `repo init`; "
        + "for an existing repository, move its head away and run `repo rebuild --single-writer`")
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
    let subject = address.describe(name)
    do {
      let response = try await objects.send(objects.request(.delete, name), subject: subject) {
        (200..<300).contains($0)
      }
      if response.status == 204 || response.headers[.requestID] != nil { return }
      // A few servers answer with a bare 200, as a firewall may. Then the object must be gone.
      _ = try await objects.send(objects.request(.get, name), subject: subject) { $0 == 200 }
      throw dialect.foreignReply(status: response.status, subject: subject)
    } catch let error as ObjectStoreError where error.code == .missing {
      return
    }
  }
}
