import NIOCore
package import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire

/// What the pulls of a keyspace have reported.
package struct KeyspaceRollout: Sendable {
  /// The end of a wait.
  package struct Outcome: Sendable {
    package enum Verdict: String, Sendable { case done, failed, timeout }

    package let verdict: Verdict
    package let version: VersionLog.Version
    /// The channel whose machines were counted; `nil` for all.
    package let channel: String?
    /// The last one that a member gave. Its machines are those that have failed at the version.
    package let status: RolloutStatus
    /// Why no later status is known.
    package let outage: ClientFailure?
  }

  private static let pauses: ClosedRange<Duration> = .milliseconds(200) ... .seconds(2)
  /// A wait pauses this many times as long as its last call took, so that it keeps no member busy in a large fleet.
  private static let pauseFactor: Int = 5
  private static let listedFailures: Int = 20

  let client: StreamDiffClient
  let keyspace: KeyspaceName

  package func status(_ query: RolloutQuery) async throws(ClientFailure) -> RolloutStatus {
    let request: RolloutRequest = RolloutRequest(keyspace: keyspace.description, query)
    // Another member may run a newer release.
    var alternatives: Int = client.connection.servers.count - 1
    func classify(_ error: any Error) -> ServerFailure? {
      guard (error as? RPCError)?.status.code == .unimplemented else { return ServerFailure(error) }
      alternatives -= 1
      return alternatives >= 0 ? .unavailable : nil
    }
    do {
      return try await client.connection.run(classify: classify) { try await Self.call(request, on: $0) }
    } catch {
      throw StreamDiffClient.failure(error, of: "rollout reports")
    }
  }

  /// Returns when `count` machines run a version, one has failed at it, or `timeout` has passed. It outlasts outages.
  /// - Parameters:
  ///   - name: a tag is resolved once, and is also the default for `channel`.
  ///   - onProgress: takes the version and each status that does not end the wait.
  package func wait(
    for name: VersionSelector, count: Int, channel: String?, timeout: Duration,
    onProgress: (VersionLog.Version, RolloutStatus) -> Void
  ) async throws(ClientFailure) -> Outcome {
    let end: ContinuousClock.Instant = .now + timeout
    let version: VersionLog.Version = try await client.versions(of: keyspace).resolve(name.description)
    var query: RolloutQuery = RolloutQuery()
    query.channel = channel
    if channel == nil, case .tag(let tag) = name { query.channel = tag.description }
    query.awaited = MachineReport.Content(version)
    query.limit = Self.listedFailures
    var start: ContinuousClock.Instant = .now
    var status: RolloutStatus = try await status(query)
    var outage: ClientFailure?
    while status.awaitedFailed == 0, status.awaitedRunning < count, .now < end {
      onProgress(version, status)
      let pause: Duration = min(
        max(start.duration(to: .now) * Self.pauseFactor, Self.pauses.lowerBound), Self.pauses.upperBound)
      do {
        try await Task.sleep(until: min(.now + pause, end))
        start = .now
        // The last call begins at the end, and needs some time.
        let next: RolloutStatus? = try await withDeadline(max(end, start + Self.pauses.upperBound)) {
          [query] in
          try await self.status(query)
        }
        status = next ?? status
        outage = next == nil ? ClientFailure(.unreachable, "no member has answered in time") : nil
      } catch {
        let failure: ClientFailure = ClientFailure(error)
        guard failure.isResumable, !Task.isCancelled else { throw failure }
        outage = failure
      }
    }
    let verdict: Outcome.Verdict =
      status.awaitedFailed > 0 ? .failed : status.awaitedRunning >= count ? .done : .timeout
    return Outcome(verdict: verdict, version: version, channel: query.channel, status: status, outage: outage)
  }

  private static func call(_ request: RolloutRequest, on rpc: RPCClient) async throws -> RolloutStatus {
    let stream: ClientStream = try await rpc.open(StreamDiffClient.path("Rollout/Status"))
    let pages: Count = Count()
    return try await IdleTimeout.run(on: stream, progress: { pages.value }) {
      // If the call has already ended, `next` throws the reason.
      try? await stream.sendLast(request.encode())
      guard let first = try await stream.next(), var status = try RolloutResponse(decoding: first).summary
      else {
        throw ClientFailure(.failed, "the server ended the call without a status")
      }
      while let bytes = try await stream.next() {
        pages.add(1)
        status.machines += try RolloutResponse(decoding: bytes).machines
      }
      return status
    }
  }
}

extension StreamDiffClient {
  package func rollout(of keyspace: KeyspaceName) -> KeyspaceRollout {
    KeyspaceRollout(client: self, keyspace: keyspace)
  }
}
