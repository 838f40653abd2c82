package import StreamDiffCore

extension StateView {
  /// Whether the content that this view shows of a keyspace is the result of a completed push.
  package func pushState(of name: KeyspaceName) -> PushState {
    do {
      guard let version = try version(of: name) else {
        return writers.pushState(of: keyspace(named: name), controls: controls)
      }
      return version.hasUnfinishedPush ? .unfinished : .finished
    } catch {
      // Reading the version's entries fails with the same error.
      return .unknown
    }
  }
}

extension StateStore {
  /// Whether a keyspace exists and can have a `PushMark`.
  package func canMark(_ name: KeyspaceName) -> Bool { keyspace(named: name)?.kind == .directory }

  /// Whether a push or a mirror holds a keyspace that it has left half changed.
  package var hasRunningPush: Bool {
    let writers = writers
    return writers.marks.contains {
      writers.pushState(of: keyspace(named: $0.keyspace), controls: controls) == .running
    }
  }
}
