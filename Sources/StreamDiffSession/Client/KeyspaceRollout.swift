import NIOCore
package import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire

/// What the pulls of a keyspace have reported.
package struct KeyspaceRollout: Sendable {
  /// The state of a wait.
  package struct Outcome: Sendable {
    package let version: VersionLog.Version
    /// The channel whose machines are counted; `nil` for all.
    package let channel: String?
    /// For the last status that a member gave.
    package fileprivate(set) var gate: RolloutGate
    /// The version that the wait's tag names instead of `version`; 0 if the tag is missing.
    package fileprivate(set) var movedTag: (name: String, version: UInt64)?
    /// Why no later status is known.
    package fileprivate(set) var outage: ClientFailure?
  }

  let client: StreamDiffClient
  let keyspace: KeyspaceName

  package func status(_ query: RolloutQuery) async throws(ClientFailure) -> RolloutStatus {
    let request: RolloutRequest = RolloutRequest(keyspace: keyspace.description, query)
    return try await run { try await Self.call(request, on: $0) }
  }

  package func forget(_ selection: ReportSelection) async throws(ClientFailure) -> ReportSelection.Outcome {
    let request = ForgetRequest(keyspace: keyspace.description, selection).encode()
    return try await run { rpc in
      let bytes = try await rpc.unary(
        StreamDiffClient.path("Rollout/Forget"), request, timeout: StreamDiffClient.readTimeout)
      return try ForgetResponse(decoding: bytes).outcome
    }
  }

  package func retry(_ selection: RetrySelection) async throws(ClientFailure) -> RetrySelection.Outcome {
    let request = RetryRequest(keyspace: keyspace.description, selection, id: .random(in: 1 ... .max))
      .encode()
    return try await run { rpc in
      let bytes = try await rpc.unary(
        StreamDiffClient.path("Rollout/Retry"), request, timeout: StreamDiffClient.readTimeout)
      return try RetryResponse(decoding: bytes).outcome
    }
  }

  /// Returns when enough machines run a version, one has failed at it, or `timeout` has passed. It outlasts outages.
  /// - Parameters:
  ///   - name: a tag is resolved once, and is also the default for `channel`.
  ///   - onProgress: takes each state that does not end the wait.
  package func wait(
    for name: VersionSelector, _ goal: RolloutGate.Goal, channel: String?, timeout: Duration,
    onProgress: (Outcome) -> Void
  ) async throws(ClientFailure) -> Outcome {
    let end: ContinuousClock.Instant = .now + timeout
    let version: VersionLog.Version = try await client.versions(of: keyspace).resolve(name.description)
    let tag: String? = if case .tag(let tag) = name { tag.description } else { nil }
    return try await wait(
      for: version, named: tag, goal, channel: channel, until: end, onProgress: onProgress)
  }

  /// Waits for a version that the caller has resolved.
  package func wait(
    for version: VersionLog.Version, named tag: String? = nil, _ goal: RolloutGate.Goal, channel: String?,
    rules: RolloutGate.Rules = RolloutGate.Rules(), until end: ContinuousClock.Instant,
    onProgress: (Outcome) -> Void
  ) async throws(ClientFailure) -> Outcome {
    let awaited = MachineReport.Content(version)
    var query = RolloutGate.query(for: goal, awaiting: awaited, on: channel ?? tag)
    var start: ContinuousClock.Instant = .now
    var outcome = Outcome(
      version: version, channel: query.channel,
      gate: RolloutGate(goal, awaiting: awaited, try await status(query)))
    var isWithheld = false
    while true {
      if outcome.outage == nil, let tag = tag ?? channel, let named = await target(of: tag, in: outcome) {
        outcome.movedTag = named.version == version.number ? nil : (tag, named.version)
        isWithheld = tag == query.channel && named.version < version.number && !named.hasSameRoot(as: awaited)
      }
      let isLast = .now >= end
      if isLast {
        outcome.gate = RolloutGate(
          goal, awaiting: awaited, outcome.gate.status, after: outcome.gate, isLast: true)
      }
      outcome.gate.isWithheld = isWithheld
      outcome.gate.rules = rules
      guard outcome.gate.verdict == .timeout, !isLast else { return outcome }
      if goal.endsWithChannel, outcome.movedTag != nil { return outcome }
      onProgress(outcome)
      let answer = outcome.outage == nil ? outcome.gate.status : nil
      let pause = RolloutPace.pause(after: answer, callTime: start.duration(to: .now))
      do {
        try await Task.sleep(until: min(.now + pause, end))
        start = .now
        query.afterRevision = answer?.revision
        query.holdTime = min(RolloutPace.longestHold, max(.zero, start.duration(to: end)))
        // The last call begins at the end, and needs some time.
        let deadline = max(end, start + query.holdTime + RolloutPace.pauses.upperBound)
        let next: RolloutStatus? = try await withDeadline(deadline) { [query] in
          try await self.status(query)
        }
        if let next { outcome.gate = RolloutGate(goal, awaiting: awaited, next, after: outcome.gate) }
        outcome.outage = next == nil ? ClientFailure(.unreachable, "no member has answered in time") : nil
      } catch {
        let failure: ClientFailure = ClientFailure(error)
        guard failure.isResumable, !Task.isCancelled else { throw failure }
        outcome.outage = failure
      }
    }
  }

  /// - Returns: version 0 for a missing tag; `nil` if the group cannot tell now. Only an older version needs its root.
  private func target(of tag: String, in outcome: Outcome) async -> MachineReport.Content? {
    let status = outcome.gate.status
    guard !tag.isEmpty, !status.hasStaleVersions else { return nil }
    let listed = status.groups.first { $0.position.channel == tag }.map {
      MachineReport.Content(version: $0.position.target, root: nil)
    }
    if let listed, listed.version >= outcome.version.number { return listed }
    let log = try? await withDeadline(.now + RolloutPace.pauses.upperBound) {
      // Only the whole log tells that the tag is missing.
      let versions: KeyspaceVersions = client.versions(of: keyspace)
      if let log = try? await versions.log(of: tag) { return log }
      return try await versions.log()
    }
    guard let log else { return listed }
    return log.versions.first { $0.tags.contains(tag) }.map(MachineReport.Content.init)
      ?? .init(version: 0, root: nil)
  }

  private func run<Value>(_ body: (RPCClient) async throws -> Value) async throws(ClientFailure) -> Value {
    do { return try await client.connection.run(body) } catch { throw ClientFailure(error) }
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
