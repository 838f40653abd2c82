package import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire

/// What one replica has healed.
package struct HealResult: Sendable {
  package let nodeID: UInt64
  /// Damaged values that were replaced, and those that the source does not have.
  package let healed: Int
  package let remaining: Int
  /// The first files or keys that are still damaged.
  package let remainingNames: [[UInt8]]
}

extension StreamDiffClient {
  typealias HealSupply = @Sendable (HealResponse) async throws -> [HealRequest.Value]

  /// Calls `Group/Heal`, and answers each list of damaged entries.
  func heal(_ request: HealRequest, supply: @escaping HealSupply) async throws(ClientFailure) -> HealResult {
    do {
      return try await connection.run { rpc in
        try await Self.heal(request, on: rpc.open(Self.path("Group/Heal")), supply)
      }
    } catch {
      throw ClientFailure(error)
    }
  }

  package func healKnownDamage(in keyspace: KeyspaceName, from source: any SyncSource)
    async throws(ClientFailure)
    -> HealResult
  {
    var request = HealRequest(keyspace: keyspace.description)
    request.isKnownOnly = true
    return try await heal(request) { response in
      try await FileThreads.run { () throws in try source.intactValues(for: response) }
    }
  }

  private static func heal(_ request: HealRequest, on stream: ClientStream, _ supply: @escaping HealSupply)
    async throws -> HealResult
  {
    defer { stream.cancel() }
    let (asked, answered) = (Count(), Count())
    return try await IdleTimeout.run(
      on: stream, progress: { asked.value }, isBusy: { asked.value > answered.value }
    ) {
      try await stream.send(request.encode())
      var last = HealResponse()
      while let bytes = try await stream.next() {
        asked.add(1)
        last = try HealResponse(decoding: bytes)
        let answer = last.damaged.isEmpty ? nil : HealRequest(values: try await supply(last))
        answered.add(1)
        if let answer { try await stream.send(answer.encode()) }
      }
      guard last.isComplete else {
        throw ClientFailure(.failed, "the server ended the call without a result")
      }
      return HealResult(
        nodeID: last.nodeID.rawValue, healed: last.healed, remaining: last.remaining,
        remainingNames: last.remainingNames)
    }
  }
}

extension SyncSource {
  /// The values of the damaged entries that this source has, with the same key and digest. Blocks.
  func intactValues(for response: HealResponse) throws -> [HealRequest.Value] {
    var values: [HealRequest.Value] = []
    for (position, entry) in response.damaged.enumerated() {
      var records: [DigestRecord] = []
      try readRecords(from: entry.key, to: entry.key + [0], limit: 1, into: &records)
      guard records.first?.digest == entry.digest else { continue }
      try readValues(of: [entry.key]) { _, value in
        values.append(
          HealRequest.Value(position: UInt32(position), bytes: value.withUnsafeBytes { [UInt8]($0) }))
      }
    }
    return values
  }
}
