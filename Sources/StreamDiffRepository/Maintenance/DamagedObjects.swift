extension RepositoryError {
  /// - Returns: `nil` unless `error` says that stored bytes are missing or wrong.
  init?(damageIn error: any Error) {
    guard let error = error as? RepositoryError, [.damaged, .untrusted].contains(error.code) else {
      return nil
    }
    self = error
  }

  /// The detail without the advice that is meant for readers.
  var symptom: String {
    let advice = ["; `streamdiff repo verify`", ", because it was lost", ": choose another version"]
    let end = advice.compactMap { detail.firstRange(of: $0)?.lowerBound }.min()
    return String(detail[..<(end ?? detail.endIndex)])
  }
}

extension Catalog {
  /// - Returns: the manifest of each version, or `nil` where it is damaged.
  package func manifests(of versions: [RepositoryHead.Version]) async throws -> [RepositoryManifest?] {
    try await CodecThreads.map(versions) { version -> RepositoryManifest? in
      do { return try await manifest(of: version) } catch {
        guard RepositoryError(damageIn: error) != nil else { throw error }
        return nil
      }
    }
  }
}
