package import StreamDiffCore

extension StreamDiffClient {
  private static let viewAttempts = 5

  /// Runs `body` with a client for pulls and comparisons, and the deadlines of the very content that those find.
  ///
  /// It first assumes that the keyspace has no deadlines, which costs nothing. If the server's hello shows some, that session
  /// fails before it has delivered anything, and `body` runs again with a leased view. If the view is lost with its
  /// connection or its leader, all of this is repeated, and the first session waits for the group as any other does.
  package func withDeadlines<Value>(
    of keyspace: KeyspaceName, _ body: (StreamDiffClient, DeadlineTable) async throws -> Value
  ) async throws -> Value {
    var backoff = Backoff.resume
    var attempts = 0
    while true {
      let check = DeadlineCheck(refuses: true)
      do {
        return try await check.run { try await body(self, DeadlineTable()) }
      } catch {
        guard check.count > 0 else { throw error }
      }
      guard connection.snapshot == nil else {
        return try await body(self, try await pullDeadlines(of: keyspace))
      }
      do {
        return try await withLeasedDeadlines(of: keyspace, body)
      } catch let failure as ClientFailure where failure.isResumable {
        attempts += 1
        guard attempts < Self.viewAttempts else { throw failure }
        try await backoff.wait()
      }
    }
  }

  private func withLeasedDeadlines<Value>(
    of keyspace: KeyspaceName, _ body: (StreamDiffClient, DeadlineTable) async throws -> Value
  ) async throws -> Value {
    let views = try ViewClient(beside: self)
    defer { connection.addTraffic(of: views.connection) }
    do {
      let value = try await views.withView { view in
        // A view serves no watch, so a continuous pull checks the server's history here, once the view is fixed.
        if let history = FollowedHistory.current {
          try await connection.run { try await history.check(on: $0) }
        }
        return try await FollowedHistory.$current.withValue(nil) {
          try await body(view.client, try await view.deadlines(of: keyspace))
        }
      }
      await views.close()
      return value
    } catch {
      await views.close()
      throw error
    }
  }

  fileprivate func pullDeadlines(of keyspace: KeyspaceName) async throws(ClientFailure) -> DeadlineTable {
    let sink = DeadlineTableSink()
    let options = SyncOptions(keyspace: keyspace.deadlines, kind: .plain, session: .random())
    if case .differs = try await pull(into: sink, options: options).outcome {
      throw ClientFailure(.verification, "the fetched deadlines differ from those of \(keyspace)")
    }
    return await sink.table()
  }
}

extension ViewReader {
  package func deadlines(of keyspace: KeyspaceName) async throws(ClientFailure) -> DeadlineTable {
    try await client.pullDeadlines(of: keyspace)
  }
}
