import StreamDiffCore
package import StreamDiffFiles

/// A failed request to an object store.
package struct ObjectStoreError: ClientFailureConvertible, Equatable, CustomStringConvertible {
  package enum Code: Sendable {
    case missing
    /// The object exceeds the caller's limit.
    case tooLarge
    /// The object ends before the requested range does.
    case truncated
    /// The condition of a put did not hold, and nothing was written.
    case preconditionFailed
    /// Credentials, rights or certificates were not accepted.
    case denied
    /// The storage withholds an object, for example in an archive or beyond a download cap. That is not damage.
    case unavailable
    /// Something other than the storage has answered, such as a firewall. That says nothing about the object.
    case intercepted
    /// A quota or a disk is full, and nothing was written.
    case full
    /// This store cannot do it, such as a web server that is asked to list.
    case unsupported
    /// The store is unreachable or overloaded. A conditional put had no effect.
    case transient
    /// A conditional put may have taken effect. Read the object to find out.
    case outcomeUnknown
    case failed
  }

  package let code: Code
  /// Names the object, the cause and, where one is known, the remedy. It is printable and holds no secret.
  package let detail: String
  /// Whether the object is missing, or a read was denied in the way that S3 reports a missing object to a caller who may
  /// not list the bucket.
  package let mayBeMissing: Bool
  /// How long the server has asked its clients to wait.
  var requestedDelay: Duration = .zero

  package init(_ code: Code, _ detail: String, mayBeMissing: Bool = false) {
    (self.code, self.detail, self.mayBeMissing) = (code, detail, mayBeMissing || code == .missing)
  }

  /// - Parameter cause: names the object, and quotes the storage.
  package static func full(_ cause: String) -> Self {
    Self(.full, "\(cause); the storage has no space left: free some, or raise its quota")
  }

  package var description: String { detail }

  /// Whether a write failed for lack of space. The store does not repeat such a request.
  package var isFull: Bool { code == .full }

  package var clientFailure: ClientFailure {
    switch code {
    case .missing, .tooLarge, .truncated: ClientFailure(.verification, detail)
    case .preconditionFailed: ClientFailure(.refused, detail, reason: .conflict)
    case .unavailable: ClientFailure(mayBeMissing ? .verification : .refused, detail, isTransient: true)
    case .intercepted: ClientFailure(.failed, detail, isTransient: true)
    case .denied: ClientFailure(.refused, detail).caused(by: .storageDenied)
    case .unsupported: ClientFailure(.refused, detail).caused(by: .storageUnsupported)
    case .transient: ClientFailure(.unreachable, detail, isTransient: true)
    case .outcomeUnknown: ClientFailure(.unknown, detail, isTransient: true)
    case .full, .failed: ClientFailure(.failed, detail).caused(by: .storageFailed)
    }
  }
}

extension RepositoryAddress {
  package func missing(_ name: String) -> ObjectStoreError {
    ObjectStoreError(.missing, "\(describe(name)) does not exist")
  }

  package func tooLarge(_ name: String, limit: Int) -> ObjectStoreError {
    ObjectStoreError(.tooLarge, "\(describe(name)) is larger than the expected \(limit) bytes")
  }

  package func truncated(_ name: String, range: Range<Int>) -> ObjectStoreError {
    ObjectStoreError(.truncated, "\(describe(name)) is shorter than the expected \(range.upperBound) bytes")
  }

  package func changed(_ name: String) -> ObjectStoreError {
    ObjectStoreError(.preconditionFailed, "\(describe(name)) was changed by another writer")
  }

  package func validate(_ name: String) throws(ObjectStoreError) {
    guard ObjectName.isValid(name) else {
      throw ObjectStoreError(.failed, "\(self): '\(printable(name.utf8))' is not a valid object name")
    }
  }
}
