package import StreamDiffCore

extension StateView {
  /// Whether the content that this view shows of a keyspace is the result of a completed push.
  package func pushState(of name: KeyspaceName) -> PushState {
    do {
      guard let version = try version(of: name) else {
        return writers.pushState(
          of: keyspace(named: name), controls: controls, MarkingLeaders(epochs, term: term))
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

  package var markingLeaders: MarkingLeaders {
    let (epochs, applied) = history
    return MarkingLeaders(epochs, term: applied.term)
  }

  /// The commands that mark a keyspace whose writer began under a leader that sets no marks; otherwise none. A leader
  /// proposes them before that writer's record is removed or replaced.
  package func markingInheritedPush(to name: KeyspaceName, session: @autoclosure () -> SessionID) -> [Command]
  {
    let leaders = markingLeaders
    guard leaders.includeCurrent, writers.hasUnmarkedPush(to: name, leaders), canMark(name),
      !isVersioned(name)
    else { return [] }
    return PushMark.setting(on: name, known: nil, fresh: session())
  }

  /// Whether a push or a mirror holds a keyspace that it has left half changed.
  package var hasRunningPush: Bool {
    let writers = writers
    return writers.marks.contains {
      writers.pushState(of: keyspace(named: $0.keyspace), controls: controls, markingLeaders) == .running
    }
  }
}
