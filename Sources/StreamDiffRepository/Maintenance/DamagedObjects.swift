extension RepositoryError {
  /// - Returns: `nil` unless `error` says that stored bytes are missing or wrong.
  init?(damageIn error: any Error) {
    guard let error = error as? RepositoryError, [.damaged, .untrusted].contains(error.code) else {
      return nil
    }
    self = error
  }

  /// - Returns: `nil` unless `error` says that an object is damaged or withheld.
  static func symptom(ofUnreadableObjectIn error: any Error) -> String? {
    RepositoryError(damageIn: error)?.symptom ?? ObjectStoreError(unavailabilityIn: error)?.detail
  }
}

extension ObjectStoreError {
  /// - Returns: `nil` unless `error` says that the storage withholds an object.
  init?(unavailabilityIn error: any Error) {
    guard let error = error as? ObjectStoreError, error.code == .unavailable else { return nil }
    self = error
  }
}

/// The outcome of reading the manifest of one version.
package enum ManifestState: Sendable {
  case intact(RepositoryManifest)
  case damaged
  case unavailable(ObjectStoreError)

  package var manifest: RepositoryManifest? {
    if case .intact(let manifest) = self { manifest } else { nil }
  }
}

extension Catalog {
  package func manifestStates(of versions: [RepositoryHead.Version]) async throws -> [ManifestState] {
    try await CodecThreads.map(versions) { version -> ManifestState in
      do { return .intact(try await manifest(of: version)) } catch {
        if let error = ObjectStoreError(unavailabilityIn: error) { return .unavailable(error) }
        guard RepositoryError(damageIn: error) != nil else { throw error }
        return .damaged
      }
    }
  }
}
