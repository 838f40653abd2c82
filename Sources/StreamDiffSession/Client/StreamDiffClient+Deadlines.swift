package import StreamDiffCore

extension StreamDiffClient {
  private static let viewAttempts = 5

  /// Runs `body` with a client and a handshake for its sessions, and the deadlines of the very content that those find.
  ///
  /// It first assumes that the keyspace has no deadlines, which costs nothing. If the server's hello shows some, that session
  /// fails before it has delivered anything, and `body` runs again with a leased view. If the view is lost with its
  /// connection or its leader, all of this is repeated, and the first session waits for the group as any other does.
  package func withDeadlines<Value>(
    of keyspace: KeyspaceName, _ handshake: Handshake,
    _ body: (StreamDiffClient, Handshake, DeadlineTable) async throws -> Value
  ) async throws -> Value {
    var backoff = Backoff.resume
    var attempts = 0
    while true {
      let plain = try await handshake.refusing(where: { $0.deadlines != nil }) {
        try await body(self, $0, DeadlineTable())
      }
      if case .success(let value) = plain { return value }
      guard connection.snapshot == nil else {
        return try await body(self, handshake, try await pullDeadlines(of: keyspace))
      }
      do {
        return try await withLeasedDeadlines(of: keyspace, handshake, body)
      } catch let failure as ClientFailure where failure.isResumable {
        attempts += 1
        guard attempts < Self.viewAttempts else { throw failure }
        try await backoff.wait()
      }
    }
  }

  private func withLeasedDeadlines<Value>(
    of keyspace: KeyspaceName, _ handshake: Handshake,
    _ body: (StreamDiffClient, Handshake, DeadlineTable) async throws -> Value
  ) async throws -> Value {
    let views = try ViewClient(beside: self)
    defer { connection.addTraffic(of: views.connection) }
    do {
      let value = try await views.withView { view in
        // A view serves no watch, so a continuous pull checks the server's history here, once the view is fixed.
        var handshake = handshake
        if let check = handshake.checkConnection.take() { try await connection.run(check) }
        return try await body(view.client, handshake, try await view.deadlines(of: keyspace))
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
    let options = ReceiverOptions(keyspace: keyspace.deadlines, kind: .plain)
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
