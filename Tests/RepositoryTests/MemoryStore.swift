import StreamDiffCore
import StreamDiffRepository
import Synchronization

/// An object store in memory, with faults. `client` returns another connection to the same objects.
final class MemoryStore: ObjectStore {
  /// Requests are numbered from 1 for each client.
  enum Fault: Equatable {
    /// This request and all later ones fail without an effect.
    case killBefore(Int)
    /// This request takes effect and fails. All later ones fail without an effect.
    case killAfter(Int)
    /// This request takes effect, and its reply is lost. A conditional put reports `.outcomeUnknown`; any other request is
    /// repeated, as a real store does.
    case lostReply(Int)
    /// This request is lost on its way. A conditional put reports `.outcomeUnknown`; any other request is repeated.
    case lostRequest(Int)
  }

  struct Request: Equatable {
    enum Method { case get, put, list, delete }
    var number: Int
    var method: Method
    var name: String
  }

  /// The error of every request of a killed client.
  struct Killed: Error {}

  typealias Hook = @Sendable (Request) async throws -> Void

  private final class Bucket: Sendable {
    let objects = Mutex<[String: [UInt8]]>([:])
  }

  /// Small, so that every listing has several pages.
  private static let pageSize = 3

  let address = try! RepositoryAddress("s3://memory/repository")
  let meter = StorageMeter()
  private let bucket: Bucket
  private let ignoresConditions: Bool
  private let fault: Fault?
  private let hook: Hook?
  private let log = Mutex<(requests: [Request], faultHappened: Bool)>(([], false))

  convenience init(ignoresConditions: Bool = false) {
    self.init(Bucket(), ignoresConditions: ignoresConditions, fault: nil, hook: nil)
  }

  private init(_ bucket: Bucket, ignoresConditions: Bool, fault: Fault?, hook: Hook?) {
    (self.bucket, self.ignoresConditions, self.fault, self.hook) = (bucket, ignoresConditions, fault, hook)
  }

  /// - Parameter hook: runs before each request, which fails if the hook throws.
  func client(fault: Fault? = nil, before hook: Hook? = nil) -> MemoryStore {
    MemoryStore(bucket, ignoresConditions: ignoresConditions, fault: fault, hook: hook)
  }

  /// Returns an independent store with the same objects.
  func copy() -> MemoryStore {
    let copy = MemoryStore(ignoresConditions: ignoresConditions)
    copy.objects = objects
    return copy
  }

  var objects: [String: [UInt8]] {
    get { bucket.objects.withLock { $0 } }
    set { bucket.objects.withLock { $0 = newValue } }
  }

  var requests: [Request] { log.withLock { $0.requests } }
  var faultHappened: Bool { log.withLock { $0.faultHappened } }

  func get(_ name: String, limit: Int, unless tag: EntityTag?) async throws -> StoredObject? {
    let object: StoredObject? = try await perform(.get, name) { objects in
      guard let bytes = objects[name] else { throw address.missing(name) }
      if Self.tag(bytes) == tag { return nil }
      guard bytes.count <= limit else { throw address.tooLarge(name, limit: limit) }
      return StoredObject(bytes: bytes, tag: Self.tag(bytes))
    }
    meter.countRequest(read: object?.bytes.count ?? 0)
    return object
  }

  func get(_ name: String, range: Range<Int>) async throws -> [UInt8] {
    if range.isEmpty { return [] }
    meter.countRequest(read: range.count)
    return try await perform(.get, name) { objects in
      guard let bytes = objects[name] else { throw address.missing(name) }
      guard range.upperBound <= bytes.count else { throw address.truncated(name, range: range) }
      return Array(bytes[range])
    }
  }

  func put(_ name: String, _ bytes: [UInt8], if condition: PutCondition) async throws -> EntityTag? {
    meter.countRequest(written: bytes.count)
    return try await perform(.put, name, isRepeatable: condition == .none) { objects in
      let holds =
        switch condition {
        case .none: true
        case .absent: objects[name] == nil
        case .matching(let tag): objects[name].map(Self.tag) == tag
        }
      guard holds || ignoresConditions else { throw address.changed(name) }
      objects[name] = bytes
      return Self.tag(bytes)
    }
  }

  func list(prefix: String, after cursor: ListingCursor?) async throws -> ListingPage {
    meter.countRequest()
    return try await perform(.list, prefix) { objects in
      let names = objects.keys.filter { $0.hasPrefix(prefix) && $0 > cursor?.text ?? "" }.sorted()
      return ListingPage(
        objects: names.prefix(Self.pageSize).map { ListedObject(name: $0, size: objects[$0]!.count) },
        next: names.count > Self.pageSize ? ListingCursor(names[Self.pageSize - 1]) : nil)
    }
  }

  func delete(_ name: String) async throws {
    meter.countRequest()
    try await perform(.delete, name) { $0[name] = nil }
  }

  private static func tag(_ bytes: [UInt8]) -> EntityTag { EntityTag(SHA256.digest(bytes).description) }

  private func perform<Value: Sendable>(
    _ method: Request.Method, _ name: String, isRepeatable: Bool = true,
    _ body: (inout [String: [UInt8]]) throws -> Value
  ) async throws -> Value {
    try Task.checkCancellation()
    if method != .list { try address.validate(name) }
    let request = log.withLock { log in
      log.requests.append(Request(number: log.requests.count + 1, method: method, name: name))
      return log.requests[log.requests.count - 1]
    }
    try await hook?(request)
    func apply() throws -> Value { try bucket.objects.withLock { try body(&$0) } }
    switch fault {
    case .killBefore(let number) where request.number >= number,
      .killAfter(let number) where request.number >= number:
      log.withLock { $0.faultHappened = true }
      if fault == .killAfter(request.number) { _ = try? apply() }
      throw Killed()
    case .lostReply(request.number), .lostRequest(request.number):
      log.withLock { $0.faultHappened = true }
      if fault == .lostReply(request.number) { _ = try? apply() }
      guard isRepeatable else { throw ObjectStoreError(.outcomeUnknown, "no reply for \(name)") }
      return try apply()
    default: return try apply()
    }
  }
}
