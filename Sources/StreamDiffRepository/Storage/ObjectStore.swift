import Synchronization

/// Named objects that appear complete or not at all: a bucket, a directory, or a web server that publishes either.
///
/// Methods throw `ObjectStoreError`, or `CancellationError`. A store repeats requests that are safe to repeat, so an error is
/// final for a single command. Nothing that a store returns is authenticated.
package protocol ObjectStore: Sendable {
  var address: RepositoryAddress { get }
  /// The server that the settings have chosen for an S3 address; `nil` for AWS itself and for other addresses.
  var endpoint: String? { get }
  var meter: StorageMeter { get }

  /// Reads a whole object of at most `limit` bytes.
  /// - Returns: `nil` if the object still has `tag`.
  func get(_ name: String, limit: Int, unless tag: EntityTag?) async throws -> StoredObject?

  /// Reads exactly the bytes in `range`, or throws `.truncated`.
  func get(_ name: String, range: Range<Int>) async throws -> [UInt8]

  /// Reads an immutable object from the position of `download` up to `end`, and continues a response that breaks off.
  /// After an error, `download` keeps what has arrived.
  func advance(_ download: Download, to end: Int) async throws

  /// Creates or replaces an object, which is durable on return.
  /// - Returns: the tag of the new content, if the store reports one.
  /// - Throws: `.preconditionFailed` only if the put had no effect; `.outcomeUnknown` if a conditional put may have had one.
  @discardableResult
  func put(_ name: String, _ bytes: [UInt8], if condition: PutCondition) async throws -> EntityTag?

  /// Returns once a new head would get a later date than the one that this store has last read or written.
  func waitForLaterHeadDate() async throws

  /// Lists the objects whose names start with `prefix`, at any depth.
  func list(prefix: String, after cursor: ListingCursor?) async throws -> ListingPage

  /// Removes an object. A missing object is not an error.
  func delete(_ name: String) async throws
}

extension ObjectStore {
  package var endpoint: String? { nil }

  /// A directory sets the date itself.
  package func waitForLaterHeadDate() async throws {}
}

/// Identifies the content of an object (RFC 9110 §8.8.3). Only the store that issued a tag can interpret it.
package struct EntityTag: Hashable, Sendable {
  package let text: String
  package init(_ text: String) { self.text = text }
}

package struct StoredObject: Equatable, Sendable {
  package var bytes: [UInt8]
  /// A store may omit the tag of an immutable object, and a web server may omit any.
  package var tag: EntityTag?
  package init(bytes: [UInt8], tag: EntityTag?) { (self.bytes, self.tag) = (bytes, tag) }
}

package enum PutCondition: Equatable, Sendable {
  case none
  case absent
  /// Some MinIO releases accept this condition for a missing object.
  case matching(EntityTag)
}

package struct ListedObject: Hashable, Sendable {
  /// Relative to the repository. The storage chooses it, so make it printable before showing it.
  package var name: String
  package var size: Int
  package init(name: String, size: Int) { (self.name, self.size) = (name, size) }
}

package struct ListingCursor: Hashable, Sendable {
  package let text: String
  package init(_ text: String) { self.text = text }
}

package struct ListingPage: Equatable, Sendable {
  package var objects: [ListedObject]
  /// `nil` on the last page.
  package var next: ListingCursor?
  package init(objects: [ListedObject], next: ListingCursor?) { (self.objects, self.next) = (objects, next) }
}

/// The traffic of a store, including repeated requests. Bytes are those of bodies, without headers.
package struct StorageCounts: Equatable, Sendable {
  package var requests = 0
  package var bytesRead = 0
  package var bytesWritten = 0

  package init() {}

  package static func - (later: Self, earlier: Self) -> Self {
    var difference = later
    difference.requests -= earlier.requests
    difference.bytesRead -= earlier.bytesRead
    difference.bytesWritten -= earlier.bytesWritten
    return difference
  }
}

package final class StorageMeter: Sendable {
  private let state = Mutex(StorageCounts())
  private let arrived = Atomic<UInt64>(0)
  package let throttle = Throttle()

  package init() {}

  package var counts: StorageCounts { state.withLock { $0 } }

  /// The bytes that have come over the network, including those of unfinished responses.
  package var bytesArrived: UInt64 { arrived.load(ordering: .relaxed) }

  func countArrival(of bytes: Int) { arrived.add(UInt64(bytes), ordering: .relaxed) }

  func countRead(of bytes: Int) { state.withLock { $0.bytesRead += bytes } }

  package func countRequest(read: Int = 0, written: Int = 0) {
    state.withLock { counts in
      counts.requests += 1
      counts.bytesRead += read
      counts.bytesWritten += written
    }
  }
}
