import Glibc
import StreamDiffCore
import StreamDiffFiles
import StreamDiffTransport

/// Keeps each object in a file, so that any web server can publish the directory. Modes follow the umask.
///
/// A put writes and syncs a file in `tmp`, then renames it. Puts of the same mutable object exclude each other with a lock,
/// which the kernel releases when its holder dies.
struct DirectoryStore: ObjectStore {
  /// Not `FileThreads`, since a reader may block one of those while it waits for the store.
  private static let threads = ReadPool(threads: StorageLimits.parallelUploads, queued: 0)

  let address: RepositoryAddress
  let meter = StorageMeter()
  private let files: ObjectFiles

  init(address: RepositoryAddress, path: String) {
    self.address = address
    files = ObjectFiles(address: address, root: path)
  }

  func get(_ name: String, limit: Int, unless tag: EntityTag?) async throws -> StoredObject? {
    let object = try await run(on: name) {
      let bytes = try files.read(name, limit: limit)
      return StoredObject(bytes: bytes, tag: Self.tag(of: bytes, named: name))
    }
    let isUnchanged = tag != nil && object.tag == tag
    meter.countRequest(read: isUnchanged ? 0 : object.bytes.count)
    if !isUnchanged { try await meter.throttle.wait(for: object.bytes.count) }
    return isUnchanged ? nil : object
  }

  func get(_ name: String, range: Range<Int>) async throws -> [UInt8] {
    if range.isEmpty { return [] }
    let bytes = try await run(on: name) { try files.read(name, range: range) }
    meter.countRequest(read: bytes.count)
    try await meter.throttle.wait(for: bytes.count)
    return bytes
  }

  func put(_ name: String, _ bytes: [UInt8], if condition: PutCondition) async throws -> EntityTag? {
    try await meter.throttle.wait(for: bytes.count)
    let upload = try await run(on: name) { try files.stage(bytes, for: name) }
    defer { files.discard(upload) }
    let lock = condition == .none && !ObjectName.isMutable(name) ? nil : try await lock()
    defer { if let lock { flock(lock.descriptor, LOCK_UN) } }
    try await run(on: name) {
      guard try holds(condition, for: name) else { throw address.changed(name) }
      try files.publish(upload, as: name)
    }
    meter.countRequest(written: bytes.count)
    return Self.tag(of: bytes, named: name)
  }

  func list(prefix: String, after cursor: ListingCursor?) async throws -> ListingPage {
    let objects = try await run { try files.list(prefix: prefix) }
    meter.countRequest()
    return ListingPage(objects: objects, next: nil)
  }

  func delete(_ name: String) async throws {
    try await run(on: name) { try files.delete(name) }
    meter.countRequest()
  }

  /// Only mutable objects have tags, which spares hashing the others.
  private static func tag(of bytes: [UInt8], named name: String) -> EntityTag? {
    ObjectName.isMutable(name) ? EntityTag(SHA256.digest(bytes).description) : nil
  }

  private func holds(_ condition: PutCondition, for name: String) throws -> Bool {
    switch condition {
    case .none: return true
    case .absent: return try files.status(of: name) == nil
    case .matching(let tag):
      guard let status = try files.status(of: name), status.st_size <= StorageLimits.comparedBytes else {
        return false
      }
      return Self.tag(of: try files.read(name, limit: status.st_size), named: name) == tag
    }
  }

  /// Polls, because a blocked `flock` would hold a shared thread and could not be cancelled.
  private func lock() async throws -> OpenFile {
    let deadline = ContinuousClock.now + StorageLimits.lockTimeout
    var backoff = Backoff(from: .milliseconds(1), to: .milliseconds(100))
    while .now < deadline {
      if let lock = try await run({ try files.tryLock() }) { return lock }
      try await backoff.wait()
    }
    throw ObjectStoreError(
      .transient, "\(address) stays locked by another writer; is that process suspended?")
  }

  private func run<Value: Sendable>(
    on name: String? = nil, _ body: @escaping @Sendable () throws -> Value
  ) async throws -> Value {
    try Task.checkCancellation()
    if let name { try address.validate(name) }
    do {
      return try await Self.threads.run(body)
    } catch let error as FileError {
      throw error.code == .noSpace ? .full(error.description) : ObjectStoreError(.failed, error.description)
    }
  }
}
