import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffTransport
import StreamDiffWire

/// `streamdiff.v1.Group/Scrub`: reads everything that this replica has, as fast as its disk and one thread can.
struct ScrubService: Sendable {
  static let path = "/streamdiff.v1.Group/Scrub"
  /// Bytes read at once, on a thread that others wait for.
  private static let partBytes = 4 << 20
  private static let reportPeriod = Duration.seconds(1)
  /// How many damages are named: keys of the greatest length still fit a message.
  private static let listed = 100

  let replica: Replica
  let pool: ReadPool

  var router: RPCRouter { RPCRouter([Self.path: .stream(scrub)]) }

  @Sendable private func scrub(_ stream: ServerStream) async throws {
    do {
      let bytes = try await stream.request()
      _ = try ScrubRequest(decoding: bytes)
      try await race(
        { try await run(stream) },
        { try await stream.failWhenDraining() })
    } catch {
      throw RPCError(mapping: error)
    }
  }

  private func run(_ stream: ServerStream) async throws {
    if let reason = replica.health.readRefusal { throw reason }
    var response = ScrubResponse()
    response.nodeID = replica.raft.id
    try await stream.send(response.encode())
    // Entries that vanish from a leaf are missed only while that is up to date. Where the trees are damaged, the pass names it.
    let size = await withCheckedContinuation { continuation in
      replica.refreshedView(of: nil) { continuation.resume(returning: (try? $0.get()).map(StateScrub.size)) }
    }
    let start = ContinuousClock.now
    var (pass, reported) = (StateScrub(), start)
    while !pass.isComplete {
      try Task.checkCancellation()
      do {
        pass = try await pool.run { [pass] in
          var next = pass
          next.read(try replica.view(), maximumBytes: Self.partBytes)
          return next
        }
      } catch {
        // A copy has taken the place of a state that was found to be damaged: what was found is the result.
        guard pass.findings.damageCount > 0 else { throw error }
        break
      }
      replica.counters.scrubbedBytes.add(pass.bytes - response.bytes)
      (response.entries, response.bytes) = (pass.entries, pass.bytes)
      response.totalBytes = max(size ?? 0, pass.bytes)
      (response.elapsed, response.damageCount) = (start.duration(to: .now), pass.findings.damageCount)
      if !pass.isComplete, reported.duration(to: .now) >= Self.reportPeriod {
        try await stream.send(response.encode())
        reported = .now
      }
    }
    replica.take(pass)
    // A bad block of a table or a blob file names no key.
    let isUnnamed = pass.findings.damages.contains { $0.keyspace == nil && $0.file == nil }
    let values = isUnnamed && replica.isLastCopy ? try await unreadableValues(stream, progress: response) : []
    let patches = try await damagedPatches(stream, progress: response)
    response.damageCount += patches.count
    response.isComplete = pass.isComplete
    response.damages = try await pool.run { [findings = pass.findings] in
      // So that no alarm outlasts a pass that has found nothing.
      _ = try? replica.store.recheckDamage()
      return (findings.damages + values).prefix(Self.listed).map(describe)
    }
    response.damages += patches.prefix(Self.listed - response.damages.count)
    try await stream.send(response.encode())
  }

  private func damagedPatches(_ stream: ServerStream, progress: ScrubResponse) async throws -> [ScrubResponse
    .Damage]
  {
    var (pass, reported) = (PatchScrub(of: replica.patches), ContinuousClock.now)
    while !pass.isComplete {
      try Task.checkCancellation()
      pass = try await pool.run { [pass] in
        var next = pass
        next.read(replica.patches)
        return next
      }
      guard reported.duration(to: .now) >= Self.reportPeriod else { continue }
      try await stream.send(progress.encode())
      reported = .now
    }
    return pass.damages.map { ScrubResponse.Damage(keyspace: "", key: [], detail: $0) }
  }

  /// Reads each value by its key, and lists one finding for each file or key that fails.
  private func unreadableValues(_ stream: ServerStream, progress: ScrubResponse) async throws -> [Finding] {
    var (findings, reported): ([Finding], ContinuousClock.Instant) = ([], .now)
    for keyspace in replica.store.keyspaces where !keyspace.name.isHidden {
      var search = DamageSearch(in: keyspace.name)
      while !search.isComplete, findings.count < Self.listed {
        let part = try await pool.run { [search] () -> (DamageSearch, [DamagedValue])? in
          var next = search
          // Without its digest records, a keyspace cannot list its values.
          return (try? next.read(replica.view())).map { (next, $0) }
        }
        guard let (next, values) = part else { break }
        search = next
        for value in values {
          var finding = Finding(value.error)
          (finding.keyspace, finding.key) = (keyspace.name.description, finding.file?.path ?? value.entry.key)
          if !findings.contains(where: { ($0.keyspace, $0.key) == (finding.keyspace, finding.key) }) {
            findings.append(finding)
          }
        }
        guard reported.duration(to: .now) >= Self.reportPeriod else { continue }
        try await stream.send(progress.encode())
        reported = .now
      }
    }
    return findings
  }

  /// Blocks.
  private func describe(_ found: Finding) -> ScrubResponse.Damage {
    var finding = found
    finding.file = found.file.map(replica.store.namingVersions(of:))
    return ScrubResponse.Damage(
      keyspace: finding.keyspace ?? "", key: finding.key ?? [],
      detail: finding.keyspace == nil ? finding.error.description : finding.advice)
  }
}
